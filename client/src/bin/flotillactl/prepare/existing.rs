//! `--add`, `--remove` and `--renew`: updates the folder of a cluster that exists.
//!
//! The folders of the hosts are the only record of the cluster, and the operator may have edited them. So a new host gets a copy of
//! another host's files, and only single lines of a configuration are replaced.

use super::{Arguments, MODE_PUBLIC, Machine, NodeFile, PKI, haproxy, input, issue_certificate, write_folder};
use crate::{output, pki};
use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
};

const CONFIG: &str = "config.yml";
/// The folder in `pki` that keeps the files of removed hosts.
const REMOVED: &str = "removed";

/// A host in the folder.
struct Host {
    name: String,
    zone: Option<String>,
    folder: PathBuf,
    config: String,
}

impl Host {
    fn read(folder: PathBuf) -> anyhow::Result<Self> {
        let path = folder.join(CONFIG);
        let config = pki::read(&path)?;
        let settings: Value =
            serde_yaml_ng::from_str(&config).with_context(|| format!("cannot parse {}", path.display()))?;

        let address = settings["cluster"]["advertise"].as_str().and_then(|address| address.rsplit_once(':'));
        let (name, port) = address.with_context(|| format!("{} has no cluster.advertise", path.display()))?;
        ensure!(
            port.parse() == Ok(super::CLUSTER_PORT),
            "{} has another cluster port: edit the files by hand",
            path.display()
        );

        let zone = settings["cluster"]["zone"].as_str().map(str::to_owned);
        Ok(Self { name: name.trim_matches(['[', ']']).to_owned(), zone, folder, config })
    }

    fn machine(&self) -> Machine<'_> {
        Machine { host: &self.name, zone: self.zone.as_deref() }
    }
}

pub(super) fn update(arguments: &Arguments) -> anyhow::Result<()> {
    let dir = &arguments.dir;
    let mut hosts = read_hosts(dir)?;
    let removed = arguments.remove.as_deref().map(|name| take_host(&mut hosts, name)).transpose()?;

    let mut added = Vec::from_iter(arguments.add.iter().map(|argument| Machine::parse(argument)));
    if let (Some(removed), Some(successor)) = (&removed, added.first_mut()) {
        successor.zone = successor.zone.or(removed.zone.as_deref());
    }
    let mut machines = Vec::from_iter(hosts.iter().map(Host::machine));
    machines.extend(added.iter().copied());
    ensure!(!machines.is_empty(), "the last host cannot be removed");
    input::check_machines(&machines)?;
    for machine in &added {
        let same_name = "a new machine with the name of the old one only needs the files that are there";
        ensure!(!dir.join(machine.folder()).exists(), "{} has a folder already: {same_name}", machine.host);
    }

    // A successor gets the settings of the host that it replaces.
    let model = removed.as_ref().or(hosts.first()).context("the folder has no host")?;

    // All configurations are edited before the first file is written, so that an error changes nothing.
    let peers = json!(Vec::from_iter(machines.iter().map(Machine::address)));
    let new_configs =
        added.iter().map(|machine| config_of_new_host(model, machine, &peers)).collect::<Result<Vec<_>, _>>()?;
    let has_new_peers = removed.is_some() || !added.is_empty();
    let changed_hosts = if has_new_peers { hosts.as_slice() } else { &[] };
    let changed_configs = changed_hosts
        .iter()
        .map(|host| set_cluster_key(&host.config, "peers", &peers))
        .collect::<Result<Vec<_>, _>>()?;

    for (machine, config) in added.iter().zip(new_configs) {
        add_host(dir, model, machine, &machines, config)?;
    }
    for (host, config) in changed_hosts.iter().zip(changed_configs) {
        write_files(&host.folder, &[NodeFile { name: CONFIG, text: config, mode: MODE_PUBLIC }])?;
    }
    if let Some(removed) = &removed {
        set_aside(dir, removed)?;
    }
    if has_new_peers {
        update_haproxy(dir, &machines)?;
    }
    if arguments.renew {
        hosts.iter().try_for_each(|host| renew(dir, host, &machines))?;
    }
    Ok(())
}

fn read_hosts(dir: &Path) -> anyhow::Result<Vec<Host>> {
    ensure!(
        dir.join(PKI).join("ca.key").exists(),
        "{} is not a folder of `cluster prepare`: it has no pki/ca.key",
        dir.display()
    );
    let entries = fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))?;
    let mut folders = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<PathBuf>>>()?;
    folders.retain(|folder| folder.join(CONFIG).is_file());
    folders.sort();
    folders.into_iter().map(Host::read).collect()
}

fn take_host(hosts: &mut Vec<Host>, name: &str) -> anyhow::Result<Host> {
    let wanted = Machine::parse(name).folder();
    let position = hosts.iter().position(|host| host.machine().folder().eq_ignore_ascii_case(&wanted));
    let names = Vec::from_iter(hosts.iter().map(|host| host.name.as_str())).join(", ");
    Ok(hosts.remove(position.with_context(|| format!("the folder has no host {name}, only {names}"))?))
}

fn config_of_new_host(model: &Host, machine: &Machine<'_>, peers: &Value) -> anyhow::Result<String> {
    ensure!(model.zone.is_none() || machine.zone.is_some(), "the other hosts have zones: write {}=ZONE", machine.host);
    let mut values = vec![
        ("addr", json!(machine.listen_address())),
        ("advertise", json!(machine.address())),
        ("peers", peers.clone()),
    ];
    values.extend(machine.zone.map(|zone| ("zone", json!(zone))));
    values.iter().try_fold(model.config.clone(), |config, (key, value)| set_cluster_key(&config, key, value))
}

/// Sets a key of the section `cluster`, and keeps all other lines and their comments.
fn set_cluster_key(config: &str, key: &str, value: &Value) -> anyhow::Result<String> {
    let mut lines = Vec::from_iter(config.lines().map(str::to_owned));
    let start = lines.iter().position(|line| line.starts_with("cluster:")).map_or(lines.len(), |header| header + 1);
    let mut section = lines[start..].iter().take_while(|line| !line.starts_with(char::is_alphabetic));
    let new_line = format!("  {key}: {value}");
    match section.position(|line| line.starts_with(&format!("  {key}:"))) {
        Some(offset) => lines[start + offset] = new_line,
        None => lines.insert(start, new_line),
    }
    let edited = lines.join("\n") + "\n";

    // That fails for other layouts, such as a list with one line for each item.
    let mut expected: Value = serde_yaml_ng::from_str(config)?;
    expected["cluster"][key] = value.clone();
    let is_exact = serde_yaml_ng::from_str::<Value>(&edited).is_ok_and(|result| result == expected);
    ensure!(is_exact, "cannot change cluster.{key} in {CONFIG}: write it on one line, indented by two spaces");
    Ok(edited)
}

fn add_host(
    dir: &Path,
    model: &Host,
    machine: &Machine<'_>,
    all: &[Machine<'_>],
    config: String,
) -> anyhow::Result<()> {
    // The key of a removed host may have left with its disk, so it is never certified for another one.
    let pki = dir.join(PKI);
    let first_choice = machine.certificate_name(all);
    let names = std::iter::once(first_choice.clone()).chain((2..).map(|number| format!("{first_choice}-{number}")));
    let name = names.into_iter().find(|name| !pki.join(format!("{name}.key")).exists()).unwrap_or_default();

    let mut own = issue_certificate(&pki, &name, machine)?;
    own.push(NodeFile { name: CONFIG, text: config, mode: MODE_PUBLIC });
    let folder = dir.join(machine.folder());
    write_files(&folder, &own)?;

    // A copy keeps the mode of a file with secrets.
    for entry in fs::read_dir(&model.folder)? {
        let entry = entry?;
        let target = folder.join(entry.file_name());
        if entry.path().is_file() && !target.exists() {
            fs::copy(entry.path(), &target).with_context(|| format!("cannot write {}", target.display()))?;
        }
    }
    output::line(&format!(
        "copy the files in {} to /etc/flotilla on {}, and start the node",
        folder.display(),
        machine.host
    ))
}

fn set_aside(dir: &Path, host: &Host) -> anyhow::Result<()> {
    let removed = dir.join(PKI).join(REMOVED);
    let name = host.machine().folder();
    let places = (1..).map(|number| removed.join(format!("{name}.{number}")));
    let place = places.into_iter().find(|place| !place.exists()).unwrap_or_default();

    let moved = fs::create_dir_all(&removed).and_then(|()| fs::rename(&host.folder, &place));
    moved.with_context(|| format!("cannot move {} to {}", host.folder.display(), place.display()))?;
    output::line(&format!(
        "take {} out of the cluster with `flotillactl node replace` or `node remove`",
        host.machine().address()
    ))
}

fn update_haproxy(dir: &Path, machines: &[Machine<'_>]) -> anyhow::Result<()> {
    let path = dir.join(haproxy::FILE);
    let text = match path.exists() {
        true => haproxy::with_servers(&pki::read(&path)?, machines),
        false => haproxy::configuration(machines),
    };
    fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    output::line(&format!("copy {} to the load balancer, and reload HAProxy", path.display()))?;
    output::line(&format!(
        "the {CONFIG} of the other hosts has the new cluster.peers; they work without it, and need no restart"
    ))
}

/// Certifies the key that the host has already, so the node needs no restart.
fn renew(dir: &Path, host: &Host, all: &[Machine<'_>]) -> anyhow::Result<()> {
    let pki = dir.join(PKI);
    let key = pki::read(&host.folder.join("node.key"))?;
    let has_key = |path: &PathBuf| {
        path.extension().is_some_and(|ending| ending == "key") && pki::read(path).is_ok_and(|it| it == key)
    };
    let key_file = fs::read_dir(&pki)?.flatten().map(|entry| entry.path()).find(has_key);

    let name = key_file.as_deref().and_then(Path::file_stem).map(|stem| stem.to_string_lossy().into_owned());
    let machine = host.machine();
    write_files(
        &host.folder,
        &issue_certificate(&pki, &name.clone().unwrap_or_else(|| machine.certificate_name(all)), &machine)?,
    )?;

    let folder = host.folder.display();
    let host = machine.host;
    output::line(&match name {
        Some(_) => format!("copy node.pem and ca.pem from {folder} to /etc/flotilla on {host}; no restart is needed"),
        None => format!("{host} has a new key: copy node.key, node.pem and ca.pem from {folder}, and restart the node"),
    })
}

fn write_files(folder: &Path, files: &[NodeFile]) -> anyhow::Result<()> {
    write_folder(folder, files.iter()).with_context(|| format!("cannot write to {}", folder.display()))
}
