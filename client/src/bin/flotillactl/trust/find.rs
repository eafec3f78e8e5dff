//! The command `trust find`.

use crate::{
    Node,
    output::{self, Table, count, line},
};
use clap::Args;
use flotilla_client::{admin, findings};
use flotilla_proto::{
    admin::findings::{FindingGroup, Grouping, ROWS_MAX, Ranking, SearchFindings},
    trust::{Case, Severity},
};

/// Search for vulnerabilities by image, CVE or package
///
/// Results for running images are listed first, then the most severe. Images that could not be searched are reported at
/// the end.
#[derive(Args)]
#[command(after_help = "flotillactl trust find CVE-2024-3094\n\
    flotillactl trust find log4j\n\
    flotillactl trust find --by cve --severity critical --namespace prod --csv")]
pub(crate) struct Arguments {
    /// Case-insensitive substring of a vulnerability ID or package name; a complete CVE ID must match exactly
    finding: Option<String>,
    /// How to group the results
    #[arg(long, default_value = "image", value_parser = Grouping::ALL.map(Grouping::as_str))]
    by: String,
    /// Search only this repository and the repositories under it
    #[arg(long, value_name = "PATH")]
    namespace: Option<String>,
    /// Show only vulnerabilities of this severity or higher
    #[arg(long, ignore_case = true, value_parser = Severity::ALL.map(Severity::as_str))]
    severity: Option<String>,
    /// Show only vulnerabilities for which a fix is available
    #[arg(long)]
    fixable: bool,
    /// Print the output as CSV
    #[arg(long)]
    csv: bool,
}

pub(super) async fn run(node: &Node, arguments: Arguments) -> anyhow::Result<()> {
    let mut request = SearchFindings {
        by: Grouping::named(&arguments.by).unwrap_or_default(),
        namespace: arguments.namespace.unwrap_or_default(),
        severity: arguments.severity.as_deref().and_then(Severity::named),
        fixable: arguments.fixable,
        ..Default::default()
    };
    arguments.finding.unwrap_or_default().trim().clone_into(&mut request.text);
    request.limit = Some(ROWS_MAX);

    let ranking = search(&node.open()?, request.clone()).await?;
    if arguments.csv {
        return output::raw(&findings::csv(request.by, &ranking, output::now()));
    }
    node.show(&ranking, |ranking| print(ranking, &request.text))
}

/// All pages of a search.
async fn search(connection: &admin::Node, mut request: SearchFindings) -> Result<Ranking, admin::Error> {
    let mut all = connection.ask(request.clone()).await?;

    // A node reads reports for a limited time, and keeps them for the next search.
    let mut pending_before = u64::MAX;
    while all.coverage.pending > 0 && all.coverage.pending < pending_before {
        pending_before = all.coverage.pending;
        output::complain(&format!("still reading the reports of {}", count(pending_before, "image")));
        all = connection.ask(request.clone()).await?;
    }

    while let Some(cursor) = all.next.take() {
        request.cursor = cursor;
        let page = connection.ask(request.clone()).await?;
        all.images.extend(page.images);
        all.groups.extend(page.groups);
        all.next = page.next;

        // Each page is a search of its own, perhaps at another node.
        if page.totals != all.totals || page.running != all.running {
            output::complain("the findings have changed during the search, so rows may be missing or repeated");
        }
        all.coverage.is_cut |= page.coverage.is_cut;
        all.coverage.pending = all.coverage.pending.max(page.coverage.pending);
        all.coverage.unreadable = all.coverage.unreadable.max(page.coverage.unreadable);
    }
    Ok(all)
}

fn print(ranking: &Ranking, text: &str) -> anyhow::Result<()> {
    let row = |FindingGroup { name, finding, images, running }: &FindingGroup| {
        [name.clone(), images.total().to_string(), running.to_string(), finding.to_string()]
    };
    Table::new(["NAME", "IMAGES", "RUNNING", "WORST FINDING"]).print(ranking.groups.iter().map(row))?;
    ranking.images.iter().try_for_each(print_image)?;

    let subject = if text.is_empty() { "findings" } else { text };
    line(&format!("{} with {subject}", count(ranking.totals.total(), "image")))?;
    if ranking.totals.total() > 0 {
        line(&format!("by their worst finding: {}; {} running", ranking.totals, ranking.running))?;
    }
    line(&findings::extent(&ranking.coverage, output::now()))?;
    output::lines("", &findings::gaps(&ranking.coverage))
}

fn print_image(case: &Case) -> anyhow::Result<()> {
    let tag = findings::tag_of(case).map(|tag| format!(":{tag}")).unwrap_or_default();
    let running = case.state.as_ref().filter(|state| !state.runs.is_empty());
    let runs = running.map(|state| format!("; runs in {}", state.runs.join(", "))).unwrap_or_default();
    line(&format!("{}{tag}@{}  {}{runs}", case.holder.repository, case.holder.image.digest, case.finding))
}
