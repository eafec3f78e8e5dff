//! The load balancer's configuration: `deploy/haproxy.cfg`, with TLS and the addresses of the nodes.

use super::Machine;

pub(super) const FILE: &str = "haproxy.cfg";
const TEMPLATE: &str = include_str!("../../../../../deploy/haproxy.cfg");
const PUBLIC_PORT: u16 = 5000;

pub(super) fn configuration(machines: &[Machine<'_>]) -> String {
    let with_tls =
        TEMPLATE.replace("    bind :5000", "    bind :443 ssl crt /etc/haproxy/registry.pem alpn h2,http/1.1");
    with_servers(&with_tls, machines)
}

/// Replaces the `server` lines of the backend `flotilla`, and keeps all that the operator has changed elsewhere.
pub(super) fn with_servers(configuration: &str, machines: &[Machine<'_>]) -> String {
    let mut text = String::new();
    let mut is_in_backend = false;
    let mut has_written_servers = false;
    for line in configuration.lines() {
        let starts_section = line.starts_with(|first: char| first.is_ascii_alphabetic());
        if starts_section {
            is_in_backend = line.split_whitespace().eq(["backend", "flotilla"]);
        }

        let is_server = is_in_backend && line.split_whitespace().next() == Some("server");
        if !is_server {
            text.extend([line, "\n"]);
        } else if !has_written_servers {
            text.extend(machines.iter().map(server_line));
            has_written_servers = true;
        }
    }
    text
}

/// With `none`, HAProxy also starts after the name of a lost machine has left the DNS.
fn server_line(machine: &Machine<'_>) -> String {
    format!("    server {} {} init-addr libc,none\n", machine.folder(), machine.with_port(PUBLIC_PORT))
}
