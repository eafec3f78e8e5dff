//! Real directories of `example.com`: OpenLDAP, and Samba as Active Directory.
//!
//! In both, `ann` is in `pay-devs`, which is in `Team-Pay`, and `bob` is in `team-web`. `flotilla` is the account that searches.

use crate::{
    authority::Authority,
    netns::Network,
    ports,
    process::{Process, run},
    wait_for,
};
use anyhow::Result;
use std::{
    collections::HashMap, fmt::Write as _, fs, os::unix::fs::PermissionsExt as _, process::Command, time::Duration,
};
use tempfile::TempDir;
use tokio::net::TcpStream;

/// The domain.
pub const BASE: &str = "dc=example,dc=com";
/// Number of further users of OpenLDAP, from `u0` on. Each is in one of the groups `team-0` to `team-299`.
pub const USERS: usize = 5_000;
const LIMIT: Duration = Duration::from_secs(300);

/// The password of a user.
pub fn password(user: &str) -> String {
    format!("Pass-wörd:7-of-{user}")
}

/// A running directory.
pub struct Directory {
    /// Host and port without TLS, or with StartTLS.
    pub plain: String,
    /// Host and port with TLS.
    pub secure: String,
    /// Issuer of its certificate.
    pub authority: Authority,
    /// The server.
    pub process: Process,
    dir: TempDir,
    network: Option<Network>,
}

fn person(user: &str) -> String {
    format!("uid={user},ou=people,{BASE}")
}

/// The entry of a user of OpenLDAP.
pub fn user_entry(user: &str) -> String {
    let (dn, password) = (person(user), password(user));
    format!(
        "dn: {dn}\nobjectClass: inetOrgPerson\nuid: {user}\ncn: {user}\nsn: {user}\nmail: {user}@example.com\nuserPassword: {password}\n\n"
    )
}

fn entries() -> String {
    let mut text = format!("dn: {BASE}\nobjectClass: dcObject\nobjectClass: organization\ndc: example\no: example\n\n");
    for unit in ["people", "groups", "lists"] {
        let _ = write!(text, "dn: ou={unit},{BASE}\nobjectClass: organizationalUnit\nou: {unit}\n\n");
    }
    let _ = write!(
        text,
        "dn: cn=flotilla,{BASE}\nobjectClass: person\ncn: flotilla\nsn: x\nuserPassword: {}\n\n",
        password("flotilla")
    );
    let _ = write!(
        text,
        "dn: cn=rules,{BASE}\nobjectClass: device\nobjectClass: pwdPolicy\ncn: rules\npwdAttribute: userPassword\npwdMaxAge: 99999999\n\n"
    );
    let (groups, mut member_of) = (groups(), HashMap::<String, String>::new());
    for (dn, members) in &groups {
        members.iter().for_each(|member| *member_of.entry(member.clone()).or_default() += &format!("memberOf: {dn}\n"));
    }
    // `slapadd` runs no overlay, so the entries bring their `memberOf`.
    let mut add = |entry: &str, dn: &str| {
        let _ = writeln!(text, "{}\n{}", entry.trim_end(), member_of.get(dn).map_or("", String::as_str));
    };
    let named = ["ann", "bob", "root", "busy", "crowded"].map(str::to_owned);
    named
        .into_iter()
        .chain((0..USERS).map(|n| format!("u{n}")))
        .for_each(|user| add(&user_entry(&user), &person(&user)));
    for (dn, members) in &groups {
        let members: String = members.iter().map(|member| format!("member: {member}\n")).collect();
        add(&format!("dn: {dn}\nobjectClass: groupOfNames\n{members}"), dn);
    }
    text
}

/// Each group with its members.
fn groups() -> Vec<(String, Vec<String>)> {
    let group = |name: &str| format!("cn={name},ou=groups,{BASE}");
    let mut all = vec![
        // These two contain each other.
        (group("pay-devs"), vec![person("ann"), group("Team-Pay")]),
        (group("Team-Pay"), vec![group("pay-devs"), person("busy")]),
        (group("team-web"), vec![person("bob")]),
        (format!("cn=team-pay,ou=lists,{BASE}"), vec![person("bob")]),
    ];
    for n in 0..300 {
        all.push((group(&format!("team-{n}")), (n..USERS).step_by(300).map(|n| person(&format!("u{n}"))).collect()));
    }
    // The server lists at most 500 entries.
    for n in 0..510 {
        let members = ["crowded"].into_iter().chain((n < 480).then_some("busy"));
        all.push((group(&format!("the project with the rather long name {n}")), members.map(person).collect()));
    }
    all
}

impl Directory {
    /// Starts OpenLDAP. It has `memberOf` without nested groups, and accepts an empty password for any user.
    pub async fn open_ldap() -> Result<Self> {
        let (dir, authority) = (TempDir::new()?, Authority::new()?);
        let schemas =
            ["core", "cosine", "inetorgperson"].map(|name| format!("include /etc/ldap/schema/{name}.schema\n"));
        let settings = format!(
            "{}modulepath /usr/lib/ldap\nmoduleload back_mdb.so\nmoduleload memberof.so\nmoduleload ppolicy.so\n\
             TLSCertificateFile {}\nTLSCertificateKeyFile {}\nallow bind_anon_dn\n\
             database mdb\nmaxsize 100000000\nsuffix {BASE}\ndirectory .\nrootdn cn=admin,{BASE}\nrootpw admin\n\
             index objectClass,uid,mail,member,uniqueMember eq\n\
             access to attrs=userPassword by * auth\naccess to * by users read by * auth\n\
             overlay ppolicy\nppolicy_default cn=rules,{BASE}\n\
             overlay memberof\n",
            schemas.concat(),
            authority.file("tls.crt"),
            authority.file("tls.key"),
        );
        fs::write(dir.path().join("slapd.conf"), settings)?;
        fs::write(dir.path().join("all.ldif"), entries())?;
        run(tool("slapadd").args(["-q", "-f", "slapd.conf", "-l", "all.ldif"]).current_dir(&dir), LIMIT).await?;
        let (plain, secure) = (ports::address(), ports::address());
        let process = slapd(&dir, &plain, &secure).await?;
        Ok(Self { plain, secure, authority, process, dir, network: None })
    }

    /// Starts OpenLDAP again after its process was killed.
    pub async fn restart(&mut self) -> Result<()> {
        self.process = slapd(&self.dir, &self.plain, &self.secure).await?;
        Ok(())
    }

    /// Applies LDIF to OpenLDAP. Entries without a `changetype` are added.
    pub async fn change(&self, ldif: &str) -> Result<()> {
        fs::write(self.dir.path().join("change.ldif"), ldif)?;
        let (url, admin) = (format!("ldap://{}", self.plain), format!("cn=admin,{BASE}"));
        let arguments = ["-a", "-x", "-H", &url, "-D", &admin, "-w", "admin", "-f", "change.ldif"];
        run(tool("ldapmodify").args(arguments).current_dir(&self.dir), LIMIT).await.map(drop)
    }

    /// Number of times that OpenLDAP was asked for the password of a user.
    pub fn binds(&self, user: &str) -> usize {
        self.process.log_text().matches(&format!("BIND dn=\"{}\" method", person(user))).count()
    }

    /// Runs `samba-tool` on Active Directory, with arguments that are separated by spaces.
    pub async fn samba_tool(&self, arguments: &str) -> Result<()> {
        samba_tool(&self.dir, &arguments.split(' ').collect::<Vec<_>>()).await
    }

    /// Disables a user in the way of this directory.
    pub async fn disable(&self, user: &str) -> Result<()> {
        match self.network {
            Some(_) => samba_tool(&self.dir, &["user", "disable", user]).await,
            None => {
                let change = "changetype: modify\nadd: pwdAccountLockedTime\npwdAccountLockedTime: 000001010000Z";
                self.change(&format!("dn: {}\n{change}\n", person(user))).await
            }
        }
    }

    /// Starts Samba on a host of its own, because its ports are fixed.
    pub async fn active_directory() -> Result<Self> {
        let (dir, network) = (TempDir::new()?, Network::new(1)?);
        let (host, runner, home) = (network.address(0), network.runner(0), dir.path().display());
        let authority = Authority::for_host(&host)?;
        fs::set_permissions(authority.file("tls.key"), fs::Permissions::from_mode(0o600))?;
        let on_host = |program: &str| {
            let mut command = Command::new(&runner[0]);
            command.args(&runner[1..]).arg(crate::program(program));
            command
        };
        let options = [
            "server services=ldap".to_owned(),
            format!("tls keyfile={}", authority.file("tls.key")),
            format!("tls certfile={}", authority.file("tls.crt")),
            format!("tls cafile={}", authority.file("ca.crt")),
            format!("pid directory={home}"),
            format!("ncalrpc dir={home}/rpc"),
            format!("log file={home}/log"),
            // Access lists of files go into a database, so any file system and user will do.
            "vfs objects=dfs_samba4 acl_xattr xattr_tdb".to_owned(),
        ];
        let mut provision = on_host("samba-tool");
        provision.args([
            "domain",
            "provision",
            "--realm=EXAMPLE.COM",
            "--domain=EXAMPLE",
            "--server-role=dc",
            "--host-name=dc1",
        ]);
        provision
            .args(["--dns-backend=NONE", &format!("--targetdir={home}")])
            .args(options.map(|option| format!("--option={option}")));
        run(&mut provision, LIMIT).await?;
        samba_tool(&dir, &["ou", "add", "ou=groups"]).await?;
        for user in ["flotilla", "ann", "bob"] {
            samba_tool(&dir, &["user", "add", user, &password(user)]).await?;
        }
        for (group, member) in [("pay-devs", "ann"), ("Team-Pay", "pay-devs"), ("team-web", "bob")] {
            samba_tool(&dir, &["group", "add", group, "--groupou=ou=groups"]).await?;
            samba_tool(&dir, &["group", "addmembers", group, member]).await?;
        }
        let mut command = on_host("samba");
        command.args([
            "--foreground",
            "--no-process-group",
            "--debug-stdout",
            "--model=single",
            "-s",
            &format!("{home}/etc/smb.conf"),
        ]);
        let process = Process::start("samba", &mut command, &dir.path().join("out"))?;
        let (plain, secure) = (format!("{host}:389"), format!("{host}:636"));
        wait_for("samba", LIMIT, || async { TcpStream::connect(&secure).await.ok() }).await;
        Ok(Self { plain, secure, authority, process, dir, network: Some(network) })
    }
}

fn tool(name: &str) -> Command {
    Command::new(crate::program(name))
}

async fn slapd(dir: &TempDir, plain: &str, secure: &str) -> Result<Process> {
    let mut command = tool("slapd");
    command
        .args(["-d", "stats", "-f", "slapd.conf", "-h", &format!("ldap://{plain} ldaps://{secure}")])
        .current_dir(dir);
    let process = Process::start("slapd", &mut command, &dir.path().join("log"))?;
    wait_for("slapd", LIMIT, || async { TcpStream::connect(secure).await.ok() }).await;
    Ok(process)
}

async fn samba_tool(dir: &TempDir, arguments: &[&str]) -> Result<()> {
    run(tool("samba-tool").args(arguments).arg("-s").arg(dir.path().join("etc/smb.conf")), LIMIT).await.map(drop)
}
