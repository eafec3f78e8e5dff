//! The settings of namespaces that outlast an account: the webhooks that it has added, and the documents that name it.

use crate::{
    auth::rules::Rules,
    metadata::{self, View, query::Account},
};
use std::collections::BTreeSet;

/// Maximum number of webhooks, and of documents, that are listed.
const LISTED_MAX: usize = 100;

/// One line for each, with the command that an operator needs.
pub(super) fn left_behind(view: &View, rules: &Rules, account: &Account) -> Result<Vec<String>, metadata::Error> {
    let names: BTreeSet<&str> = account.record.names.iter().map(String::as_str).chain([account.name()]).collect();

    let mut webhooks = Vec::new();
    for (namespace, name, webhook) in view.webhooks(None)? {
        if let Some(target) = webhook.target.filter(|target| names.contains(target.added_by.as_str())) {
            webhooks.push(format!(
                "{} has added a webhook to {}, which a block does not end: flotillactl webhook delete {namespace} {name}",
                target.added_by, target.origin
            ));
        }
    }

    let mut documents = Vec::new();
    for name in names {
        documents.extend(rules.documents_naming(name).map(|namespace| {
            format!("a document names {name}, and applies to the next holder of this name: flotillactl namespace get {namespace}")
        }));
    }

    Ok([shortened(webhooks), shortened(documents)].concat())
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LISTED_MAX {
        let rest = lines.split_off(LISTED_MAX);
        lines.push(format!("and {} more", rest.len()));
    }
    lines
}
