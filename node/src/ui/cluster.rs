//! State of the cluster, as one node knows it.

use super::{
    Answer, Frame,
    frame::command,
    sentences,
    words::{ago, count, duration, message, number, size},
};
use flotilla_proto::{
    admin::{
        Collection, Delays, Fleet, Member, Problem, Severity, Status,
        replication::{Rule, Site},
    },
    browse::Stamp,
};
use maud::{Markup, html};
use serde::Serialize;

/// A node is silent after this time without an answer. Nodes ask each other twice a second.
const SILENT_MS: u64 = 1_000;
/// A node that lacks so few entries is up to date: its last answer may be older than the last tick.
const LAG_MAX: u64 = 2;

/// Content of the page. `docs/openapi.yaml` describes the fields.
#[derive(Serialize)]
pub(crate) struct Cluster {
    seen_by: Option<u64>,
    problem: Option<String>,
    problems: Vec<Problem>,
    nodes: Vec<Node>,
    size: u64,
    blobs: u64,
    uploads: u64,
    damaged_blobs: u64,
    collection: String,
    pause_reason: String,
    freed_in_a_day: u64,
    freed_limit: u64,
    queues: Vec<Queue>,
    replication: Vec<Rule>,
    sites: Vec<Site>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stateless: Option<Fleet>,
}

#[derive(Serialize)]
struct Node {
    id: u64,
    name: String,
    address: String,
    voter: bool,
    leader: bool,
    silent: bool,
    lag: Option<u64>,
    version: Option<String>,
    disk_free: Option<u64>,
}

#[derive(Serialize)]
struct Queue {
    name: String,
    description: &'static str,
    goes: String,
    waiting: u64,
    due: u64,
    more: bool,
}

impl Answer for Cluster {
    fn stamps(&mut self) -> Vec<&mut Stamp> {
        Vec::new()
    }
}

impl Cluster {
    /// Combines the answers that operators get.
    pub(crate) fn new(status: Status, collection: Collection, replication: Vec<Rule>) -> Self {
        let nodes = status.members.into_iter().map(|member| {
            let silent = is_silent(&member);
            Node {
                id: member.id,
                name: member.name,
                address: member.address,
                voter: member.voter,
                leader: !silent && status.leader == Some(member.id),
                silent,
                lag: member.lag.filter(|_| !silent),
                version: member.version,
                disk_free: member.disk_free,
            }
        });
        let queues = collection.queues.into_iter().filter_map(|queue| {
            let (description, goes) = (queue.description()?, goes(&queue.name, &collection.delays)?);
            Some(Queue {
                name: queue.name,
                description,
                goes,
                waiting: queue.waiting,
                due: queue.due,
                more: queue.more,
            })
        });
        Self {
            seen_by: status.node_id,
            problem: status.problem,
            problems: status.problems,
            nodes: nodes.collect(),
            size: status.blob_bytes,
            blobs: status.blobs,
            uploads: status.sessions,
            damaged_blobs: collection.suspects,
            queues: queues.collect(),
            collection: collection.mode,
            pause_reason: collection.reason,
            freed_in_a_day: collection.day_bytes,
            freed_limit: collection.day_bytes_max,
            replication,
            sites: Vec::new(),
            stateless: status.stateless,
        }
    }

    /// Adds the roles of this site towards other clusters.
    pub(crate) fn with_sites(self, sites: Vec<Site>) -> Self {
        Self { sites, ..self }
    }

    /// The trash keeps its content for the policy's `undo`, if that is longer than the grace period.
    pub(crate) fn with_trash_period(mut self, ms: u64) -> Self {
        for queue in &mut self.queues {
            if ["trash_manifests", "trash_tags", "repositories"].contains(&queue.name.as_str()) {
                queue.goes = format!("after {}", duration(ms));
            }
        }
        self
    }

    /// The policy may remove untagged images in place of `gc.deleteuntagged`.
    pub(crate) fn with_untagged_removal(mut self, when: String) -> Self {
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.name == "untagged") {
            queue.goes = when;
        }
        self
    }

    fn summary(&self) -> String {
        let voters = || self.nodes.iter().filter(|node| node.voter);
        let outlook = match voters().filter(|node| !node.silent).count().checked_sub(voters().count() / 2 + 1) {
            None => "Quorum is lost, so pushes fail.".to_owned(),
            Some(0) => "If a voter fails now, quorum is lost and pushes stop.".to_owned(),
            Some(spare) => format!("The cluster can tolerate the failure of {}.", count(spare as u64, "node")),
        };
        let answering = self.nodes.iter().filter(|node| !node.silent).count();
        format!("{answering} of {} nodes up. {outlook}", self.nodes.len())
    }
}

pub(super) fn is_silent(member: &Member) -> bool {
    member.silent_ms.is_none_or(|ms| ms > SILENT_MS)
}

/// Time at which the content of a queue leaves it. `None` for queues that only engineers need.
fn goes(queue: &str, delays: &Delays) -> Option<String> {
    let after = |ms| format!("after {}", duration(ms));
    Some(match queue {
        "sessions" => "when they expire".to_owned(),
        "links" | "manifests" | "trash_manifests" | "trash_tags" => after(delays.grace_ms),
        "untagged" if delays.untagged_ms == 0 => "never".to_owned(),
        "untagged" => after(delays.untagged_ms.max(delays.grace_ms)),
        "repositories" | "deleting" => "now".to_owned(),
        "condemned" => after(delays.delete_ms),
        _ => return None,
    })
}

/// The whole page.
pub(crate) fn page(frame: &Frame, cluster: &Cluster) -> Markup {
    let is_on = cluster.collection == "on";
    let content = html! {
        div.head {
            div { h1 { "Cluster" } p.facts { (cluster.summary()) } }
            @if let Some(id) = cluster.seen_by { p.soft { "Reported by node " (id) } }
        }
        @for problem in &cluster.problems {
            @let is_critical = problem.severity == Severity::Critical;
            p.note.bad[is_critical].warn[!is_critical] { b { (problem.severity.as_str()) ": " } (sentences::message(frame, &problem.text)) br; "Next step: " (sentences::message(frame, &problem.next_step)) }
        }
        div.stack {
            div.three { @for member in &cluster.nodes { (node(member)) } }
            div.card.four {
                p { b { (size(cluster.size)) } "in the blob store" }
                p { b { (number(cluster.blobs)) } "blobs" }
                p { b { (number(cluster.uploads)) } "active uploads" }
                p { b { (number(cluster.damaged_blobs)) } "damaged blobs" }
            }
            @if let Some(fleet) = &cluster.stateless {
                section.card { h2 { "Stateless nodes" } ul.plain {
                    li { (fleet.summary()) }
                    @for outlier in &fleet.outliers { li.bad { (outlier) } }
                } }
            }
            @for rule in &cluster.replication { (replication(rule, &commands_for(rule))) }
            @for pairing in &cluster.sites { (site(pairing)) }
            div.two {
                section.card {
                    h2 { "Garbage collection " span.tag.good[is_on].warn[!is_on] { (cluster.collection) } }
                    @if !is_on { p.text { (cluster.pause_reason) } }
                    (periods(frame, &cluster.queues))
                }
                div.stack {
                    section.card { h2 { "Counted by the circuit breaker" } p.text {
                        (size(cluster.freed_in_a_day))
                        small { "deleted or moved to the trash within 24 hours; resuming garbage collection resets this count" }
                        @if cluster.freed_limit < u64::MAX { small { "garbage collection pauses automatically at " (size(cluster.freed_limit)) } }
                    } }
                    section.card { h2 { "Commands" } div.text {
                        p.soft { "Run on any node as an operator:" }
                        (command(if is_on { "flotillactl gc pause REASON" } else { "flotillactl gc resume" }))
                        (command("flotillactl gc run"))
                    } }
                }
            }
        }
    };
    frame.page("Cluster", &content)
}

fn commands_for(rule: &Rule) -> Markup {
    html! {
        (command(&format!("flotillactl replication {} {}", if rule.paused { "resume" } else { "pause" }, rule.name)))
        @if !rule.paused { (command(&format!("flotillactl replication run {}", rule.name))) }
    }
}

pub(super) fn replication(rule: &Rule, controls: &Markup) -> Markup {
    let is_well = rule.problem.is_none() && !rule.paused;
    html! {
        section.card {
            h2 { "Replication " (rule.name) " " span.tag.good[is_well].warn[!is_well] { (rule.state()) } }
            div.text {
                p {
                    (rule.direction) " " code { (rule.url) }
                    @if let Some(compared) = rule.compared { "; the last comparison began " (ago(compared)) }
                    @if let Some(oldest) = rule.oldest { "; oldest pending item queued " (ago(oldest)) }
                }
                @if let Some(problem) = &rule.problem { p.note.warn { (message(problem)) } }
                @for item in &rule.items { p { code { (item.name) } small { (item.state) ": " (item.reason) } } }
                (controls)
            }
        }
    }
}

pub(super) fn site(site: &Site) -> Markup {
    let is_well = site.problem.is_none();
    html! {
        section.card {
            h2 { "Role of this site for the rule " (site.id) " " span.tag.good[is_well].warn[!is_well] { (site.role) } }
            div.text {
                p {
                    "for " code { (site.repositories.join(", ")) }
                    @if let Some(account) = &site.account { "; paired by " code { (account) } }
                    @if let Some(heard) = site.heard { "; last recorded contact from the other site " (ago(heard)) }
                }
                @if let Some(problem) = &site.problem { p.note.warn { (message(problem)) } }
                @if site.role == "standby" { (command(&format!("flotillactl replication takeover {}", site.id))) }
            }
        }
    }
}

fn node(node: &Node) -> Markup {
    html! {
        section.card {
            h2 {
                "Node " (node.id) " "
                @if node.silent { span.tag.bad { "down" } } @else { span.tag.good { "up" } } " "
                @if node.leader { span.tag { "leader" } } @else if !node.voter { span.tag { "learner" } }
            }
            dl {
                dt { "Name" } dd { (node.name) @if node.address != node.name { small { (node.address) } } }
                @if let Some(lag) = node.lag {
                    dt { "Raft log" } dd { @if lag <= LAG_MAX { "up to date" } @else { (count(lag, "entry")) " behind" } }
                }
                @if let Some(free) = node.disk_free { dt { "Disk" } dd { (size(free)) " free" } }
                @if let Some(version) = &node.version { dt { "Version" } dd { (version) } }
            }
        }
    }
}

/// The settings in force for deleted content. The API also has the lengths of the queues.
fn periods(frame: &Frame, queues: &[Queue]) -> Markup {
    let rows = [
        ("untagged", "Untagged images are moved to the trash"),
        ("trash_manifests", "Images are purged from the trash"),
        ("condemned", "Unreferenced layers are deleted from the blob store"),
    ];
    html! { ul.plain {
        @for (name, label) in rows {
            @if let Some(queue) = queues.iter().find(|queue| queue.name == name) {
                li { div { b { (label) } small { (sentences::message(frame, &queue.goes)) } } }
            }
        }
        li.soft { span { "Admins and auditors can see the size of each stage on the Storage page." } }
    } }
}
