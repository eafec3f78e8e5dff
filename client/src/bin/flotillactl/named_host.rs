//! Names that begin with a host. If no node is chosen, the command goes to the public port of that host. Otherwise it is refused
//! unless the host is the chosen registry. The commands themselves drop a host with a port.

use crate::{Node, endpoint};
use anyhow::{Context as _, bail};
use clap::{ArgMatches, Command};
use flotilla_client::{
    admin,
    http::{Body, Client, host_of, port_of},
};
use flotilla_proto::{
    admin::{
        addresses::{CLUSTER_HEADER, GetAddresses},
        requests::GetStatus,
    },
    oci::ImageName,
};
use http::{Request, Uri};
use std::{collections::BTreeSet, net::IpAddr, time::Duration};
use tokio::time::timeout;

/// The commands that send names of images or repositories to the node.
const COMMANDS: [&str; 13] = [
    "access",
    "delete",
    "history",
    "inspect",
    "pullers",
    "repository",
    "rollback",
    "tag",
    "tags",
    "trash",
    "trust",
    "undelete",
    "why",
];
/// Their arguments that may look like such a name, but are none.
const OTHER_ARGUMENTS: [&str; 5] = ["file", "finding", "groups", "text", "user"];
/// Longest wait for the answer of a host.
const PROBE_LIMIT: Duration = Duration::from_secs(5);

/// Chooses the registry for a command. Returns the start of names that the command would not drop: a host without a port.
pub(crate) async fn connect(
    node: &mut Node,
    program: &Command,
    matches: &ArgMatches,
) -> anyhow::Result<Option<String>> {
    let takes_names = matches.subcommand_name().is_some_and(|name| COMMANDS.contains(&name));
    let names = if takes_names { names(program, matches) } else { Vec::new() };
    let hosts: BTreeSet<&str> = names.iter().copied().filter_map(ImageName::host).collect();
    let registry = match node.registry()? {
        Some(registry) => registry,
        None if names.is_empty() => return Ok(None),
        None if node.is_chosen() => {
            for host in hosts {
                check_host(&node.open()?, host).await?;
            }
            return Ok(None);
        }
        None => {
            // Beside a node, `docker.io/library/nginx` is one of its repositories.
            if let Ok(local) = node.open()
                && are_all_own(&local, &hosts).await
            {
                return Ok(None);
            }
            let named = names.iter().find(|name| name.contains('/') && ImageName::host(name) == hosts.first().copied());
            let Some(Ok((registry, _))) = named.map(|name| endpoint::split(name)) else { return Ok(None) };
            registry
        }
    };
    let without_default_port = |host: &str| host.strip_suffix(":443").unwrap_or(host).to_ascii_lowercase();
    if let Some(other) = hosts.iter().find(|host| without_default_port(host) != without_default_port(&registry.host)) {
        bail!("{other} is not {}; nothing was done. `flotillactl copy` works between registries", registry.host);
    }
    node.use_api(&registry).await?;
    Ok((takes_names && !registry.host.contains(':')).then(|| format!("{}/", registry.host)))
}

async fn are_all_own(node: &admin::Node, hosts: &BTreeSet<&str>) -> bool {
    for host in hosts {
        if check_host(node, host).await.is_err() {
            return false;
        }
    }
    true
}

/// The arguments of the innermost command that can be names.
fn names<'a>(command: &Command, matches: &'a ArgMatches) -> Vec<&'a str> {
    if let Some((name, matches)) = matches.subcommand() {
        return command.find_subcommand(name).map(|command| names(command, matches)).unwrap_or_default();
    }
    let ids = command.get_arguments().map(|argument| argument.get_id().as_str());
    let names = ids.filter(|id| !OTHER_ARGUMENTS.contains(id)).filter_map(|id| matches.get_raw(id)).flatten();
    names.filter_map(|name| name.to_str()).collect()
}

async fn check_host(node: &admin::Node, host: &str) -> anyhow::Result<()> {
    let status = node.ask(GetStatus::default()).await?;
    let addresses = node.ask(GetAddresses::default()).await?;
    let is_configured = addresses.url.is_some_and(|url| is_host_of(&url, host));
    let is_local = matches!(node, admin::Node::Socket(_));
    // An ID counts more than the configuration, which a restored copy shares with its original.
    let finding = match cluster_at(host).await {
        Ok(Some(id)) if Some(&id) == status.cluster_id.as_ref() => return Ok(()),
        Ok(Some(_)) => "belongs to another cluster".to_owned(),
        Ok(None) | Err(_) if is_configured => return Ok(()),
        Ok(None) => "is another registry, or a proxy that answers by itself".to_owned(),
        Err(_) if listens_at(&addresses.listen, host, is_local) => return Ok(()),
        Err(error) => format!("cannot be reached ({}), so it may be another registry", error.root_cause()),
    };
    bail!(
        "{host} {finding}; nothing was done. flotillactl is connected to the node {}: for its cluster, write the name without \
         {host}/; for another cluster, pass --registry, --data or --address",
        status.name
    )
}

/// The ID of the cluster that answers at `host`; `None` if the answer has none.
///
/// Any certificate will do: the request has no password, and the check guards against mistakes and grants nothing.
async fn cluster_at(host: &str) -> anyhow::Result<Option<String>> {
    let client = Client::unverified(endpoint::settings(host)?)?;
    let ask = async |scheme: &str| {
        let request = Request::get(format!("{scheme}://{host}/v2/")).header(CLUSTER_HEADER, "?").body(Body::empty())?;
        anyhow::Ok(client.send(request).await?)
    };
    let either = async {
        match ask("https").await {
            Ok(reply) => Ok(reply),
            Err(_) => ask("http").await,
        }
    };
    let reply = timeout(PROBE_LIMIT, either).await.ok().context("timed out")??;
    Ok(reply.headers.get(CLUSTER_HEADER).and_then(|id| id.to_str().ok()).map(str::to_owned))
}

/// Name and port of `host:port`.
fn split(address: &str) -> Option<(&str, u16)> {
    let (name, port) = address.rsplit_once(':')?;
    Some((name.trim_matches(['[', ']']), port.parse().ok()?))
}

fn is_host_of(url: &str, host: &str) -> bool {
    let Ok(url) = url.parse::<Uri>() else { return false };
    split(host).is_some_and(|(name, port)| name.eq_ignore_ascii_case(host_of(&url)) && port == port_of(&url))
}

/// True if `host` is the address `listen` of a node. A loopback address means only a node on this machine.
fn listens_at(listen: &str, host: &str, is_local: bool) -> bool {
    let Some((bound, bound_port)) = split(listen) else { return false };
    let Some((name, port)) = split(host) else { return false };
    let is_any = |name: &str| name.is_empty() || name.parse().is_ok_and(|it: IpAddr| it.is_unspecified());
    let is_loopback = |name: &str| name == "localhost" || name.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    let is_same = name.eq_ignore_ascii_case(bound) || (name == "localhost" && ["127.0.0.1", "::1"].contains(&bound));
    port == bound_port && if is_loopback(name) { is_local && (is_same || is_any(bound)) } else { is_same }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory as _;

    #[test]
    fn only_names_have_hosts() {
        let program = crate::Arguments::command();
        for (line, expected) in [
            ("rm docker://a:1/app:v1 --data b:2/data", vec!["a:1"]),
            ("repo delete [::1]:1/app", vec!["[::1]:1"]),
            ("access check ci:1/job a:1/app pull --group ci:2/api", vec!["a:1"]),
            ("inspect ghcr.io/app:5000", vec![]),
        ] {
            let matches = program.clone().get_matches_from(["flotillactl"].into_iter().chain(line.split(' ')));
            let hosts = names(&program, &matches).into_iter().filter_map(ImageName::host);
            assert_eq!(Vec::from_iter(hosts), expected, "{line}");
        }
    }

    #[test]
    fn configured_addresses_match_by_name_and_port() {
        assert!(is_host_of("https://Registry.test", "registry.test:443"));
        assert!(!is_host_of("https://registry.test", "registry.test:5000"));
        assert!(listens_at(":5000", "localhost:5000", true));
        assert!(listens_at("10.0.0.1:5000", "10.0.0.1:5000", false));
        assert!(!listens_at(":5000", "localhost:5000", false));
        assert!(!listens_at(":5000", "localhost:5077", true));
        assert!(!listens_at(":5000", "other.test:5000", true));
        assert!(!listens_at("127.0.0.1:5000", "127.0.0.2:5000", true));
    }
}
