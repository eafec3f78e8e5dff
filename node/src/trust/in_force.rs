//! The trust rules of the policy together with those of a namespace.

use super::names;
use flotilla_proto::wire::metadata as wire;
use std::{iter::once, sync::Arc};

/// Two sets of rules, each with its own keys. An image must pass both, so a document cannot loosen the policy.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct InForce {
    pub(crate) policy: Arc<wire::TrustRules>,
    /// `owners.exceptions`
    takes_exceptions: bool,
    document: Option<(String, wire::TrustRules)>,
}

impl InForce {
    pub(crate) fn of_policy(policy: wire::Policy) -> Self {
        Self {
            policy: Arc::new(policy.trust.unwrap_or_default()),
            takes_exceptions: policy.owners.is_some_and(|owners| owners.exceptions),
            document: None,
        }
    }

    /// Adds the document of a namespace to the rules of a policy.
    pub(crate) fn with(&self, namespace: &str, document: wire::Policy) -> Self {
        let mut both = self.clone();
        let Some(mut own) = document.trust else { return both };
        // An exception for a digest would also waive signatures.
        for exception in own.exceptions.iter().filter(|exception| self.takes_exceptions && exception.digest.is_empty())
        {
            Arc::make_mut(&mut both.policy).exceptions.push(exception.clone());
        }
        own.exceptions.extend_from_slice(&self.policy.exceptions);
        both.document = Some((namespace.to_owned(), own));
        both
    }

    /// The rules of the policy, and then those of the document with its namespace.
    pub(crate) fn sets(&self) -> impl Iterator<Item = (Option<&str>, &wire::TrustRules)> {
        once((None, &*self.policy)).chain(self.document.as_ref().map(|(name, rules)| (Some(name.as_str()), rules)))
    }

    /// The rules of both sets that name a repository.
    pub(crate) fn rules_for(&self, repository: &str) -> impl Iterator<Item = &wire::TrustRule> {
        self.sets().flat_map(|(_, set)| &set.rules).filter(move |rule| names(&rule.repositories, repository))
    }

    /// True if a rule may object to a manifest of the repository.
    pub(crate) fn guards(&self, repository: &str) -> bool {
        self.sets().any(|(_, set)| !set.blocked.is_empty()) || self.rules_for(repository).next().is_some()
    }

    /// Rules that judge an image of any repository as if it were in this one. They keep their numbers.
    pub(crate) fn as_if_in(&self, repository: &str) -> Self {
        let mut moved = self.clone();
        for set in once(Arc::make_mut(&mut moved.policy)).chain(moved.document.as_mut().map(|(_, set)| set)) {
            let of_rules = set.rules.iter_mut().map(|rule| &mut rule.repositories);
            for patterns in of_rules.chain(set.exceptions.iter_mut().map(|exception| &mut exception.repositories)) {
                *patterns = if names(patterns, repository) { vec!["**".to_owned()] } else { Vec::new() };
            }
        }
        moved
    }

    /// The same rules for an image that may still get its scan and its signature.
    pub(crate) fn for_young_images(&self) -> Self {
        let mut lenient = self.clone();
        let own = lenient.document.iter_mut().flat_map(|(_, set)| &mut set.rules);
        for rule in Arc::make_mut(&mut lenient.policy).rules.iter_mut().chain(own) {
            rule.allows_unscanned = true;
            rule.signed_by.clear();
        }
        lenient
    }
}
