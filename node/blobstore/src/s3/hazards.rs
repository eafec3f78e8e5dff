//! Checks of the lifecycle rules and the versioning of a bucket.

use super::{Shared, error::map};
use crate::{Error, OldVersions, Operation, bucket::SHORT};
use aws_sdk_s3::{
    error::ProvideErrorMetadata as _,
    types::{BucketVersioningStatus, ExpirationStatus, LifecycleRule, Transition, TransitionStorageClass},
};

impl Shared {
    /// Warnings about rules that make our objects unreadable, and about versions that stay for ever.
    pub(super) async fn hazards(&self) -> Result<Vec<String>, Error> {
        // Many stores support only one of these requests.
        match (
            self.rules().await,
            self.versioning().await.map(|status| status == Some(BucketVersioningStatus::Enabled)),
        ) {
            (Err(error), Err(_) | Ok(false)) => Err(error),
            (rules, has_versions) => Ok(warnings(
                &rules.unwrap_or_default(),
                has_versions.unwrap_or(false),
                &self.config.bucket,
                &self.base.prefix,
            )),
        }
    }

    /// Only the warnings about rules.
    pub(super) async fn harmful_rules(&self) -> Result<Vec<String>, Error> {
        let has_versions = false;
        Ok(warnings(&self.rules().await?, has_versions, &self.config.bucket, &self.base.prefix))
    }

    pub(super) async fn old_versions(&self) -> Option<OldVersions> {
        // While versioning is suspended, objects from before still leave a version.
        let is_certain = match self.versioning().await {
            Ok(None) => return None,
            status => status.is_ok(),
        };
        let expiry_days = version_expiry_days(&self.rules().await.unwrap_or_default(), &self.base.prefix);
        Some(OldVersions { prefix: self.base.prefix.clone(), is_certain, expiry_days })
    }

    /// `None` if versioning was never enabled.
    async fn versioning(&self) -> Result<Option<BucketVersioningStatus>, Error> {
        let bucket = &self.config.bucket;
        let answer = async {
            match self.client.get_bucket_versioning().bucket(bucket).send().await {
                Ok(answer) => Ok(answer.status),
                Err(error) if error.code() == Some("NotImplemented") => Ok(None),
                Err(error) => Err(map(error, "GetBucketVersioning of", bucket)),
            }
        };
        self.base.send(Operation::Read, SHORT, answer).await
    }

    async fn rules(&self) -> Result<Vec<LifecycleRule>, Error> {
        let request = self.client.get_bucket_lifecycle_configuration().bucket(&self.config.bucket).send();
        let answer = async {
            match request.await {
                Ok(answer) => Ok(answer.rules.unwrap_or_default()),
                Err(error) if error.code() == Some("NoSuchLifecycleConfiguration") => Ok(Vec::new()),
                Err(error) => Err(map(error, "GetBucketLifecycleConfiguration of", &self.config.bucket)),
            }
        };
        match self.base.send(Operation::Read, SHORT, answer).await {
            // Garage sends no error code.
            Err(Error::NotFound { .. }) => Ok(Vec::new()),
            rules => rules,
        }
    }
}

/// Warnings for the objects under `root`.
fn warnings(rules: &[LifecycleRule], has_versions: bool, bucket: &str, root: &str) -> Vec<String> {
    let applies = |rule: &&LifecycleRule| {
        *rule.status() == ExpirationStatus::Enabled
            && !needs_tag(rule)
            && (root.starts_with(prefix(rule)) || prefix(rule).starts_with(root))
    };
    let is_cold = |transition: &Transition| {
        matches!(
            transition.storage_class(),
            Some(TransitionStorageClass::Glacier | TransitionStorageClass::DeepArchive)
        )
    };
    let mut warnings = Vec::new();
    for rule in rules.iter().filter(applies) {
        let name = format!("lifecycle rule {} of bucket {bucket}", rule.id().unwrap_or("(unnamed)"));
        if rule.expiration().is_some_and(|when| when.days().is_some() || when.date().is_some()) {
            warnings.push(format!("{name} deletes objects under /{root}: disable it, or blobs will be lost"));
        }
        if rule.transitions().iter().any(is_cold) {
            warnings.push(format!("{name} moves objects under /{root} to Glacier: disable it, or pulls will fail"));
        }
    }
    let removes_versions =
        |rule: &LifecycleRule| root.starts_with(prefix(rule)) && rule.noncurrent_version_expiration().is_some();
    if has_versions && !rules.iter().filter(applies).any(removes_versions) {
        warnings.push(format!(
            "versioning of bucket {bucket} is enabled: deleted blobs use space until a lifecycle rule \
             (NoncurrentVersionExpiration) removes them"
        ));
    }
    warnings
}

/// The number of days after which the old versions of all objects under `root` are removed.
fn version_expiry_days(rules: &[LifecycleRule], root: &str) -> Option<u32> {
    let covers_all = |rule: &&LifecycleRule| {
        *rule.status() == ExpirationStatus::Enabled && !needs_tag(rule) && root.starts_with(prefix(rule))
    };
    // A key has a single version, so a rule that keeps the newest ones removes none.
    let expirations = rules.iter().filter(covers_all).filter_map(LifecycleRule::noncurrent_version_expiration);
    let removing = expirations.filter(|expiration| expiration.newer_noncurrent_versions().unwrap_or(0) == 0);
    removing.filter_map(|expiration| expiration.noncurrent_days()?.try_into().ok()).min()
}

/// True if the rule only concerns objects with a tag. We set none.
fn needs_tag(rule: &LifecycleRule) -> bool {
    rule.filter().is_some_and(|filter| filter.tag().is_some() || filter.and().is_some_and(|all| !all.tags().is_empty()))
}

fn prefix(rule: &LifecycleRule) -> &str {
    #[expect(deprecated, reason = "old rules have their prefix there")]
    let of_rule = rule.prefix();
    let of_filter = rule.filter().and_then(|filter| filter.prefix().or_else(|| filter.and()?.prefix()));
    of_filter.or(of_rule).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_sdk_s3::types::{
        LifecycleExpiration, LifecycleRuleFilter, NoncurrentVersionExpiration, builders::LifecycleRuleBuilder,
    };

    fn rule(prefix: &str) -> LifecycleRuleBuilder {
        let filter = LifecycleRuleFilter::builder().prefix(prefix).build();
        LifecycleRule::builder().id("mine").status(ExpirationStatus::Enabled).filter(filter)
    }

    fn told(rule: LifecycleRuleBuilder, has_versions: bool) -> String {
        warnings(&[rule.build().unwrap()], has_versions, "b", "root/").concat()
    }

    #[test]
    fn only_rules_that_delete_what_is_ours_are_hazards() {
        let deleting = |prefix, days| rule(prefix).expiration(LifecycleExpiration::builder().set_days(days).build());
        for prefix in ["", "root/", "ro", "root/c/i/"] {
            assert!(told(deleting(prefix, Some(30)), false).contains("rule mine of bucket b deletes"), "{prefix}");
            assert_eq!(told(deleting(prefix, Some(30)).status(ExpirationStatus::Disabled), false), "", "{prefix}");
            assert_eq!(told(deleting(prefix, None), false), "", "{prefix}");
        }
        assert_eq!(told(deleting("logs/", Some(30)), false), "");

        let tag = aws_sdk_s3::types::Tag::builder().key("temporary").value("yes").build().unwrap();
        assert_eq!(told(deleting("", Some(30)).filter(LifecycleRuleFilter::builder().tag(tag).build()), false), "");
    }

    #[test]
    fn a_rule_that_moves_objects_is_a_hazard_if_they_cannot_be_read_there() {
        for (class, is_hazard) in
            [("GLACIER", true), ("DEEP_ARCHIVE", true), ("GLACIER_IR", false), ("STANDARD_IA", false)]
        {
            let moving = rule("").transitions(Transition::builder().days(30).storage_class(class.into()).build());
            assert_eq!(told(moving, false).contains("rule mine of bucket b moves"), is_hazard, "{class}");
        }
    }

    #[test]
    fn old_versions_expire_by_the_shortest_rule_that_covers_all_our_objects() {
        let expiring = |prefix, days, kept| {
            let old = NoncurrentVersionExpiration::builder().noncurrent_days(days).set_newer_noncurrent_versions(kept);
            rule(prefix).noncurrent_version_expiration(old.build()).build().unwrap()
        };
        let rules = [
            expiring("root/backup/", 1, None),
            expiring("", 2, Some(1)),
            expiring("", 9, None),
            expiring("ro", 7, None),
        ];
        assert_eq!(version_expiry_days(&rules, "root/"), Some(7));
        assert_eq!(version_expiry_days(&rules[..2], "root/"), None);
    }

    #[test]
    fn versioning_is_no_hazard_if_a_rule_removes_all_our_old_versions() {
        for (prefix, is_hazard) in [("", false), ("root/", false), ("root/backup/", true), ("logs/", true)] {
            let old = NoncurrentVersionExpiration::builder().noncurrent_days(7).build();
            assert_eq!(
                told(rule(prefix).noncurrent_version_expiration(old), true).contains("versioning"),
                is_hazard,
                "{prefix}"
            );
        }
    }
}
