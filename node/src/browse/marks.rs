//! The marks of a repository in a list: who may pull, its description, and the kind and the state of its newest tag.

use super::{Browser, Error, documents::Manifests};
use crate::auth::{Caller, Grant, Policy, Pull};
use flotilla_metadata::{View, query::Order};
use flotilla_proto::{
    browse::{Marks, Repository},
    oci::{Digest, RepositoryName},
};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::timeout;

const DESCRIPTION_CHARS_MAX: usize = 140;
/// Number of the newest tags among which one is looked for that is no signature.
const TAGS_EXAMINED: usize = 10;
/// A list does not wait longer for signatures from a slow store.
const STATE_LIMIT: Duration = Duration::from_secs(1);

/// The marks without the state, and the image whose state they need.
#[derive(Default)]
struct Stored {
    marks: Marks,
    newest: Option<(RepositoryName, Digest)>,
}

impl Browser {
    /// The caller must be allowed to pull from all these repositories.
    pub(crate) async fn add_marks(&self, policy: Policy, repositories: &mut [Repository]) -> Result<(), Error> {
        let names: Vec<String> = repositories.iter().map(|repository| repository.name.clone()).collect();
        let all: Vec<Stored> =
            self.read(move |view| names.iter().map(|name| read(view, &policy, name)).collect()).await?;

        let with_state = |Stored { mut marks, newest }: Stored| async move {
            if let Some((name, digest)) = newest {
                let grant = Grant::of_operator(name, None);
                let state = timeout(STATE_LIMIT, self.registry.trust().image_state(&grant, digest, None)).await;
                marks.state = state.ok().and_then(Result::ok);
            }
            marks
        };
        for (repository, marks) in repositories.iter_mut().zip(join_all(all.into_iter().map(with_state)).await) {
            repository.marks = Some(marks);
        }
        Ok(())
    }
}

fn read(view: &View, policy: &Policy, name: &str) -> Result<Stored, Error> {
    let Ok(name) = name.parse::<RepositoryName>() else { return Ok(Stored::default()) };
    let Some(repository) = view.repository(&name)? else { return Ok(Stored::default()) };
    let mut marks = Marks {
        public: policy.grant::<Pull>(&Caller::Anonymous, &name).is_ok(),
        cached: repository.cached,
        description: first_line(&view.description(repository.id)?.text),
        ..Marks::default()
    };

    let tags = view.list_tags(Order::Pushed, repository.id, &[], TAGS_EXAMINED, &|_| true)?;
    marks.newest_tag = tags.into_iter().map(|listed| listed.name).find(|tag| !view.is_attachment(name.as_str(), tag));
    let digest = match marks.newest_tag.as_ref().and_then(|tag| tag.parse().ok()) {
        Some(tag) => view.tag(repository.id, &tag)?.map(|tagged| tagged.digest),
        None => None,
    };
    marks.kind = Manifests::new(view, repository.id).read(digest)?.map(|manifest| manifest.kind().to_owned());
    Ok(Stored { marks, newest: digest.map(|digest| (name, digest)) })
}

/// The first line of Markdown that is no heading, badge or markup.
fn first_line(markdown: &str) -> String {
    let is_prose = |line: &&str| line.trim_start_matches(['*', '_']).starts_with(char::is_alphanumeric);
    markdown.lines().find(is_prose).unwrap_or_default().chars().take(DESCRIPTION_CHARS_MAX).collect()
}
