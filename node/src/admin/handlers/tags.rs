//! Sets a tag to another image: a promotion, or a rollback.

use super::prelude::*;
use crate::{
    admin::names,
    auth::Obstacle,
    registry,
    replication::{Overwrite, Promotion},
};
use flotilla_proto::{
    admin::{
        repositories::{PlanTag, TagImage},
        retention::Rollback,
    },
    oci::{Digest, ImageName, Selector},
    trust::ImageState,
};
use tracing::info;

impl Handler for PlanTag {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Pull(from), Push(to)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<ImageState> {
        let source: ImageName = names::parse(&self.from, "image")?;
        let target: ImageName = names::parse(&self.to, "image")?;
        let digest = context.resolve(&source).await?;
        let from = context.grant(source.repository)?;
        let to = context.grant(target.repository)?;
        Ok(context.registry().trust().state_after_promotion(&from, digest, &to).await?)
    }
}

impl Handler for TagImage {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Pull(from), Push(to)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let event = AuditEvent { source: valid::<ImageName>(&request.from), ..AuditEvent::about("tag", "tag") };
        match request.to.parse() {
            Ok(ImageName { repository, selector: Selector::Tag(tag) }) => {
                event.repository(repository.as_str()).tag(tag.as_str())
            }
            _ => event,
        }
    });

    async fn run(self, context: &Context) -> Result<String> {
        let Self { from, to, replace, expected, allow_blocked } = self;
        let overwrite = match (replace, expected) {
            (false, None) => Overwrite::Never,
            (false, Some(_)) => refuse!(Invalid, "`expected` needs `replace`"),
            (true, Some(digest)) => Overwrite::Only(names::parse(&digest, "digest")?),
            (true, None) => Overwrite::Always,
        };
        let source: ImageName = names::parse(&from, "image")?;
        let target: ImageName = names::parse(&to, "image")?;
        let tag = match target.selector {
            Selector::Tag(tag) if ImageName::without_host(&to).contains(':') => tag,
            _ => refuse!(Invalid, "write the target with its tag, like prod/api:v1"),
        };
        context.registry().check_local(&target.repository)?;
        let digest = context.resolve(&source).await?;
        // An immutable tag could be neither pulled nor corrected afterwards.
        if !allow_blocked {
            let plan = PlanTag { from: format!("{}@{digest}", source.repository), to: to.clone() };
            if let Some(warning) = plan.run(context).await?.warning_for(&to) {
                return Err(Obstacle::BlockedAtTarget { warning }.into());
            }
        }

        let caller = context.restricted_user().map(|user| (user.policy.clone(), user.caller.clone()));
        let image = format!("{}:{tag}", target.repository);
        let promotion = Promotion {
            from: context.grant(source.repository)?,
            to: context.grant(target.repository)?,
            caller,
            overwrite,
        };
        match promotion.run(context.registry(), digest, &tag).await {
            Ok(()) => Ok(digest.to_string()),
            Err(registry::Error::PreconditionFailed) if replace => Err(Obstacle::TagMoved { image }.into()),
            Err(registry::Error::PreconditionFailed) => Err(Obstacle::TagTaken { image }.into()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Handler for Rollback {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Push(repository)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        digest: valid::<Digest>(&request.to),
        ..AuditEvent::about("tag", "rollback").repository(&request.repository).tag(&request.tag)
    });

    async fn run(self, context: &Context) -> Result<()> {
        let Self { repository, tag, from, to } = self;
        let (tag, from, to) =
            (names::parse(&tag, "tag")?, names::parse(&from, "digest")?, names::parse(&to, "digest")?);
        context.registry().move_tag(&context.grant_for_existing(&repository).await?, &tag, from, to).await?;
        info!("{} moved {repository}:{tag} back to {to}", context.who());
        Ok(())
    }
}
