//! Hosts with addresses of their own on this machine: network namespaces around a switch. This process can reach them too.
//! Packets from one host to another can be lost.

use anyhow::{Context, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::{
    fs,
    os::fd::AsFd as _,
    path::Path,
    process::Command,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// Folder with the names of all network namespaces.
const NAMES: &str = "/run/netns";
/// Life of the hosts' certificate, unless a test sets another one: a hundred years.
pub const LONG_LIFE: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Some hosts, numbered from 0. They are removed when this value is dropped.
pub struct Network {
    hosts: usize,
    authority: CertifiedIssuer<'static, KeyPair>,
    key: KeyPair,
    certificates: TempDir,
    relays: JoinSet<()>,
}

impl Network {
    /// Creates the hosts.
    pub fn new(hosts: usize) -> Result<Self> {
        remove_abandoned();
        let mut authority = CertificateParams::new(Vec::new())?;
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        let key = KeyPair::generate()?;
        // Exists from here on, so that an error removes what was created.
        let network = Self { hosts, authority, key, certificates: TempDir::new()?, relays: JoinSet::new() };
        let owner = std::process::id();
        let (me, subnet) = (prefix(owner), subnet(owner));
        run_all(&[
            // Once the network is removed, this keeps packets to its addresses on this machine.
            format!("ip route replace unreachable {subnet}.0/24 metric 4096"),
            format!("ip netns add {me}-hub"),
            format!("ip -n {me}-hub link add switch type bridge"),
            format!("ip -n {me}-hub link set switch up"),
            format!("ip link add {me} type veth peer name outside netns {me}-hub"),
            format!("ip -n {me}-hub link set outside master switch up"),
            format!("ip addr add {subnet}.1/24 dev {me}"),
            format!("ip link set {me} up"),
        ])?;
        for host in 0..hosts {
            run_all(&[
                format!("ip netns add {me}-{host}"),
                format!("ip -n {me}-hub link add host{host} type veth peer name eth0 netns {me}-{host}"),
                format!("ip -n {me}-hub link set host{host} master switch up"),
                format!("ip -n {me}-{host} addr add {}/24 dev eth0", network.address(host)),
                format!("ip -n {me}-{host} link set eth0 up"),
                format!("ip -n {me}-{host} link set lo up"),
            ])?;
        }
        Ok(network)
    }

    /// Address of a host.
    pub fn address(&self, host: usize) -> String {
        format!("{}.{}", subnet(std::process::id()), 10 + host)
    }

    /// Addresses of all hosts.
    pub fn addresses(&self) -> Vec<String> {
        (0..self.hosts).map(|host| self.address(host)).collect()
    }

    /// Words before a command that make it run on a host. Its process id stays the same.
    pub fn runner(&self, host: usize) -> Vec<String> {
        vec!["nsenter".to_owned(), format!("--net={NAMES}/{}-{host}", prefix(std::process::id()))]
    }

    /// Loses a share of the packets from one host to another.
    pub fn lose(&self, from: usize, to: usize, share: f64) -> Result<()> {
        let from = self.address(from);
        let rule = format!("-s {from} -m statistic --mode random --probability {share} -j DROP");
        self.iptables(to, &format!("-A INPUT {rule}"))
    }

    /// Loses all packets from a host to a server (`address:port`).
    pub fn block(&self, from: usize, server: &str) -> Result<()> {
        let (address, port) = server.split_once(':').context("the server has a port")?;
        self.iptables(from, &format!("-A OUTPUT -p tcp -d {address} --dport {port} -j DROP"))
    }

    /// Loses all packets from and to a host.
    pub fn unplug(&self, host: usize) -> Result<()> {
        self.iptables(host, "-A OUTPUT -o eth0 -j DROP")?;
        self.iptables(host, "-A INPUT -i eth0 -j DROP")
    }

    /// Ends all losses.
    pub fn heal(&self) -> Result<()> {
        (0..self.hosts).try_for_each(|host| self.iptables(host, "-F"))
    }

    fn iptables(&self, host: usize, arguments: &str) -> Result<()> {
        run(&format!("{} iptables -w {arguments}", self.runner(host).join(" ")))
    }

    /// Lets the hosts connect to a server on a loopback address. Returns the address that they must use.
    pub async fn forward(&mut self, to: &str) -> Result<String> {
        let listener = TcpListener::bind((format!("{}.1", subnet(std::process::id())), 0)).await?;
        self.relay(listener, to)
    }

    /// Leaves a host nothing but its loopback interface, and lets it connect to one server there. Returns the address that it must use.
    pub fn isolate(&mut self, host: usize, to: &str) -> Result<String> {
        let name = format!("{}-{host}", prefix(std::process::id()));
        run(&format!("ip -n {name} link del eth0"))?;
        let inside = std::thread::spawn(move || {
            rustix::thread::move_into_link_name_space(fs::File::open(Path::new(NAMES).join(name))?.as_fd(), None)?;
            std::net::TcpListener::bind("127.0.0.1:0")
        });
        let listener = inside.join().expect("the thread does not panic")?;
        listener.set_nonblocking(true)?;
        self.relay(TcpListener::from_std(listener)?, to)
    }

    fn relay(&mut self, listener: TcpListener, to: &str) -> Result<String> {
        let (address, to) = (listener.local_addr()?.to_string(), to.to_owned());
        self.relays.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((mut from, _)) = listener.accept().await {
                let to = to.clone();
                connections.spawn(async move {
                    if let Ok(mut to) = TcpStream::connect(to).await {
                        // Ignore connections closed by either side.
                        let _ = tokio::io::copy_bidirectional(&mut from, &mut to).await;
                    }
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(address)
    }

    /// Creates a certificate for all hosts. Returns the lines of the `cluster` section that use it.
    pub fn section(&self) -> Result<String> {
        fs::write(self.certificates.path().join("ca"), self.authority.pem())?;
        fs::write(self.certificates.path().join("key"), self.key.serialize_pem())?;
        self.certify_for(LONG_LIFE)?;
        let mut section = "  tls:\n".to_owned();
        for name in ["ca", "certificate", "key"] {
            section += &format!("    {name}: {}\n", self.certificates.path().join(name).display());
        }
        Ok(section)
    }

    /// Replaces the certificate of the hosts by one that expires after `life`.
    pub fn certify_for(&self, life: Duration) -> Result<()> {
        let mut parameters = CertificateParams::new(self.addresses())?;
        parameters.not_after = (UNIX_EPOCH + UNIX_EPOCH.elapsed()? + life).into();
        let certificate = parameters.signed_by(&self.key, &self.authority)?;
        Ok(fs::write(self.certificates.path().join("certificate"), certificate.pem())?)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        remove(std::process::id());
    }
}

/// Start of the names that belong to a process; also the name of its own link to the switch.
fn prefix(owner: u32) -> String {
    format!("fl{owner}")
}

/// First three bytes of the addresses: one of the networks that RFC 2544 reserves for tests.
fn subnet(owner: u32) -> String {
    format!("198.{}.{}", 18 + owner / 256 % 2, owner % 256)
}

/// Removes the network of a process.
fn remove(owner: u32) {
    let prefix = format!("{}-", prefix(owner));
    for name in namespaces().filter(|name| name.starts_with(&prefix)) {
        let _ = run(&format!("ip netns del {name}"));
    }
    let _ = run(&format!("ip route del unreachable {}.0/24 metric 4096", subnet(owner)));
}

/// Removes the networks of tests that were killed.
fn remove_abandoned() {
    let owners = namespaces().filter_map(|name| name.strip_prefix("fl")?.strip_suffix("-hub")?.parse::<u32>().ok());
    for owner in owners.filter(|owner| !Path::new("/proc").join(owner.to_string()).exists()) {
        remove(owner);
    }
}

fn namespaces() -> impl Iterator<Item = String> {
    let entries = fs::read_dir(NAMES).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok())
}

fn run_all(lines: &[String]) -> Result<()> {
    lines.iter().try_for_each(|line| run(line))
}

/// Runs a command without a shell.
fn run(line: &str) -> Result<()> {
    let mut words = line.split(' ');
    let output = Command::new(words.next().context("no command")?).args(words).output()?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
