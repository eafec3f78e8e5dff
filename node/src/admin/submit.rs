//! Lets a form of the web UI act once, even if the browser sends it again and to another node.
//!
//! The first change of a request spends the form's id through the log. If another request has spent it, the change does not run.
//! Reads, dry runs and callers without the permission never get here, so they write nothing.

use super::error::{Error, Result};
use flotilla_metadata::{self as metadata, MetadataStore};
use flotilla_proto::{admin::Refused, metadata::SPENT_FORMS_LEVEL, wire::metadata as wire};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use std::sync::Arc;
use tracing::debug;

/// One request that has sent a form.
pub(crate) struct Submit {
    metadata: Arc<dyn MetadataStore>,
    id: [u8; 16],
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy)]
enum Progress {
    /// The request has changed nothing so far.
    Unspent,
    /// This request has spent the id.
    Spent,
    /// Another request has spent the id.
    Repeated,
}

impl Submit {
    /// `fields` must contain the form's random id. The other fields count too: a form that is filled in differently after Back is a
    /// new submit, although the browser has kept its id.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, path: &str, fields: &str) -> Self {
        let hash = Sha256::new().chain_update(path).chain_update("?").chain_update(fields).finalize();
        Self { metadata, id: std::array::from_fn(|position| hash[position]), progress: Mutex::new(Progress::Unspent) }
    }

    /// True if another request has submitted the same form, as far as this node knows.
    pub(crate) fn is_repeated(&self) -> Result<bool, metadata::Error> {
        match self.progress() {
            Progress::Unspent => self.metadata.view()?.is_form_spent(&self.id),
            Progress::Spent => Ok(false),
            Progress::Repeated => Ok(true),
        }
    }

    /// Runs a change, unless the form was submitted before. If the first change of the request is rejected, the form can be sent
    /// again. After any other failure it stays spent, because the change may be in effect.
    pub(crate) async fn once<T>(&self, change: impl Future<Output = Result<T>>) -> Result<T> {
        let is_supported = self.metadata.view()?.cluster()?.feature_level >= SPENT_FORMS_LEVEL;
        match self.progress() {
            Progress::Unspent if is_supported => self.spend().await?,
            Progress::Unspent | Progress::Spent => return change.await,
            Progress::Repeated => return Err(already_sent()),
        }

        let result = change.await;
        let is_rejected = |error: &Error| error.refusal().is_some() && !matches!(error, Error::Incomplete { .. });
        if result.as_ref().is_err_and(is_rejected) {
            self.refund().await;
        }
        result
    }

    async fn spend(&self) -> Result<()> {
        if self.metadata.change(self.command(false)).await?.count == 0 {
            *self.progress.lock() = Progress::Repeated;
            return Err(already_sent());
        }
        *self.progress.lock() = Progress::Spent;
        Ok(())
    }

    /// A failure must not hide the reason for the rejection. The page that shows it has a form with a new id.
    async fn refund(&self) {
        match self.metadata.change(self.command(true)).await {
            Ok(_) => *self.progress.lock() = Progress::Unspent,
            Err(error) => debug!("failed to refund the id of a rejected form: {error}"),
        }
    }

    fn command(&self, refund: bool) -> wire::SpendForm {
        wire::SpendForm { form_id: self.id.to_vec().into(), refund }
    }

    fn progress(&self) -> Progress {
        *self.progress.lock()
    }
}

fn already_sent() -> Error {
    Refused::Conflict("this form was already sent".to_owned()).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_metadata::local::LocalStore;

    async fn send(store: &Arc<LocalStore>, result: Result<()>) -> Submit {
        let submit = Submit::new(store.clone(), "-/robots", "form_id=1");
        _ = submit.once(async { result }).await;
        submit
    }

    #[tokio::test]
    async fn only_a_rejection_of_the_whole_request_lets_a_form_act_again() {
        let rejection = || Error::from(Refused::Invalid(String::new()));
        for (result, stays_spent) in [
            (Ok(()), true),
            (Err(rejection()), false),
            (Err(rejection().incomplete("half done")), true),
            (Err(metadata::Error::NotBackedUp.into()), true),
        ] {
            let store = Arc::new(LocalStore::at_level(SPENT_FORMS_LEVEL));
            let first = send(&store, result).await;
            if stays_spent {
                first.once(async { Ok(()) }).await.unwrap();
                first.once(async { Err::<(), _>(rejection()) }).await.unwrap_err();
            }
            assert!(!first.is_repeated().unwrap());
            assert_eq!(send(&store, Ok(())).await.is_repeated().unwrap(), stays_spent);
        }
    }

    #[tokio::test]
    async fn below_its_feature_level_every_submit_acts() {
        let store = Arc::new(LocalStore::at_level(SPENT_FORMS_LEVEL - 1));
        send(&store, Ok(())).await;
        assert!(!send(&store, Ok(())).await.is_repeated().unwrap());
    }
}
