//! Checks of the lifecycle rules and the versioning of a bucket.

use super::{Shared, error::map};
use crate::blobstore::{Error, Operation, bucket::SHORT};
use aws_sdk_s3::{
    error::ProvideErrorMetadata as _,
    types::{BucketVersioningStatus, ExpirationStatus, LifecycleRule, Transition, TransitionStorageClass},
};

impl Shared {
    /// Warnings about rules that make our objects unreadable, and about versions that stay for ever.
    pub(super) async fn hazards(&self) -> Result<Vec<String>, Error> {
        // Many stores support only one of these requests.
        match (self.rules().await, self.has_versions().await) {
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

    async fn has_versions(&self) -> Result<bool, Error> {
        let bucket = &self.config.bucket;
        let request = self.client.get_bucket_versioning().bucket(bucket).send();
        let answer = async { request.await.map_err(|error| map(error, "GetBucketVersioning of", bucket)) };
        Ok(self.base.send(Operation::Read, SHORT, answer).await?.status() == Some(&BucketVersioningStatus::Enabled))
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
