//! Lists: tags, repositories and referrers.

use super::{ANSWER_BYTES_MAX, Registry, challenge::Challenge, pull::ACCEPT};
use crate::{
    Error,
    http::{Body, resolve},
};
use flotilla_proto::oci::{Digest, RepositoryName, attachment};
use http::{HeaderMap, Method, StatusCode, header};
use serde::{Deserialize, de::DeserializeOwned};
use std::collections::BTreeMap;

/// Maximum number of pages of a list.
const PAGES_MAX: usize = 10_000;

/// A manifest that refers to another one, as the registry describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Referrer {
    /// Its digest.
    pub digest: Digest,
    /// Its media type.
    pub media_type: String,
    /// Its size in bytes.
    pub size: u64,
    /// Its artifact type.
    pub artifact_type: Option<String>,
    /// Its annotations, by key.
    pub annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
struct Index {
    manifests: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    digest: String,
    #[serde(default)]
    media_type: String,
    #[serde(default)]
    size: u64,
    artifact_type: Option<String>,
    annotations: Option<BTreeMap<String, String>>,
}

/// One page of a list.
struct Page<T> {
    content: T,
    /// Length of the response.
    length: usize,
    /// Path of the next page.
    next: Option<String>,
}

impl Registry {
    /// All tags of a repository, in the order of the registry. end-8a, end-8b
    pub async fn tags(&self, repository: &RepositoryName) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct List {
            tags: Option<Vec<String>>,
        }
        let pages: Vec<List> = self.pages(format!("/v2/{repository}/tags/list")).await?;
        Ok(pages.into_iter().filter_map(|page| page.tags).flatten().collect())
    }

    /// First page of repositories, with up to `n` names.
    pub async fn catalog(&self, n: usize) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct List {
            repositories: Vec<String>,
        }
        let page: Page<List> = self.page(&format!("/v2/_catalog?n={n}")).await?;
        Ok(page.content.repositories)
    }

    /// All repositories. Many public registries refuse this.
    pub async fn repositories(&self) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct List {
            repositories: Option<Vec<String>>,
        }
        let pages: Vec<List> = self.pages("/v2/_catalog".to_owned()).await?;
        Ok(pages.into_iter().filter_map(|page| page.repositories).flatten().collect())
    }

    /// The answer of the referrers API; `None` if the registry lacks it. Here a server error is an error.
    pub(crate) async fn listed_referrers(
        &self,
        repository: &RepositoryName,
        subject: &Digest,
    ) -> Result<Option<Vec<Referrer>>, Error> {
        match self.pages(format!("/v2/{repository}/referrers/{subject}")).await {
            Err(error) if is_unsupported(&error) && error.status() != Some(StatusCode::INTERNAL_SERVER_ERROR) => {
                Ok(None)
            }
            // GHCR redirects this request to another host, which firewalls often lack.
            Err(error) if self.is_unreachable_redirect(&error) => Ok(None),
            pages => Ok(Some(listed(pages?))),
        }
    }

    /// The referrers in the index under the fallback tag.
    pub(crate) async fn tagged_referrers(
        &self,
        repository: &RepositoryName,
        subject: &Digest,
    ) -> Result<Vec<Referrer>, Error> {
        self.fallback(repository, subject).await.map(listed)
    }

    /// All manifests that refer to `subject`. If the registry does not support this request, reads them from the index under
    /// the fallback tag, as specified. end-12a
    pub async fn referrers(&self, repository: &RepositoryName, subject: &Digest) -> Result<Vec<Referrer>, Error> {
        let pages = match self.pages(format!("/v2/{repository}/referrers/{subject}")).await {
            Err(error) if is_unsupported(&error) => self.fallback(repository, subject).await?,
            pages => pages?,
        };
        Ok(listed(pages))
    }

    async fn fallback(&self, repository: &RepositoryName, subject: &Digest) -> Result<Vec<Index>, Error> {
        let path = format!("/v2/{repository}/manifests/{}", attachment::referrers_tag(subject));
        match self.expect(Method::GET, &path, &[(header::ACCEPT, ACCEPT)], Body::empty(), StatusCode::OK).await {
            Ok(answer) => {
                let index = Page::of(&answer, &path)?.content;
                Ok(Vec::from_iter(is_referrers_list(subject, &answer.body).then_some(index)))
            }
            Err(error) if error.status() == Some(StatusCode::NOT_FOUND) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// All pages of a list.
    async fn pages<T: DeserializeOwned>(&self, first: String) -> Result<Vec<T>, Error> {
        let (mut pages, mut next, mut length) = (Vec::new(), Some(first), 0);
        while let Some(path) = next {
            let page = self.page(&path).await?;
            length += page.length;
            if length > ANSWER_BYTES_MAX || pages.len() == PAGES_MAX {
                return Err(Error::TooLong { max: ANSWER_BYTES_MAX });
            }
            pages.push(page.content);
            next = page.next;
        }
        Ok(pages)
    }

    async fn page<T: DeserializeOwned>(&self, path: &str) -> Result<Page<T>, Error> {
        let answer = self.expect(Method::GET, path, &[(header::ACCEPT, ACCEPT)], Body::empty(), StatusCode::OK).await?;
        Page::of(&answer, path)
    }
}

impl<T: DeserializeOwned> Page<T> {
    fn of(answer: &crate::http::Answer, path: &str) -> Result<Self, Error> {
        let json = |source| Error::Json { request: format!("GET {path}"), source };
        let content = serde_json::from_slice(&answer.body).map_err(json)?;
        Ok(Self { content, length: answer.body.len(), next: next(&answer.headers, path)? })
    }
}

/// True if the manifest that a registry has under the referrers tag of `subject` is a list of referrers, and not an image.
pub(crate) fn is_referrers_list(subject: &Digest, body: &[u8]) -> bool {
    attachment::Target { digest: Digest::of(subject.algorithm(), body), body }.lists_referrers_of(subject)
}

fn listed(pages: Vec<Index>) -> Vec<Referrer> {
    pages.into_iter().filter_map(|page| page.manifests).flatten().filter_map(referrer).collect()
}

/// Path of the next page, from `Link: <url>; rel="next"`. An error if it is not usable, because the list would be incomplete.
fn next(headers: &HeaderMap, path: &str) -> Result<Option<String>, Error> {
    let Some(link) = headers.get(header::LINK) else { return Ok(None) };
    let bad = || Error::Header { request: format!("GET {path}"), name: "link" };
    let (url, relation) =
        link.to_str().ok().and_then(|link| link.strip_prefix('<')?.split_once('>')).ok_or_else(bad)?;
    if !relation.contains("next") {
        return Ok(None);
    }
    // The host is ignored: credentials are only sent to the registry itself.
    let url = format!("http://registry{path}").parse().ok().and_then(|base| resolve(&base, url)).ok_or_else(bad)?;
    url.path_and_query().map(|next| Some(next.to_string())).ok_or_else(bad)
}

/// True for the responses of registries without the referrers API. Some send a web page.
fn is_unsupported(error: &Error) -> bool {
    // Harbor up to 2.7 answers like this for every route that it does not know. A real refusal has a challenge.
    let is_unknown_route = error
        .refusal()
        .is_some_and(|refusal| refusal.status == StatusCode::UNAUTHORIZED && Challenge::of(&refusal.headers).is_none());
    is_unknown_route
        || matches!(error, Error::Json { .. })
        || matches!(error.status().map(u16::from), Some(400 | 404 | 405 | 406 | 500 | 501))
}

/// `None` for a digest of an unknown algorithm.
fn referrer(descriptor: Descriptor) -> Option<Referrer> {
    let Descriptor { digest, media_type, size, artifact_type, annotations } = descriptor;
    let annotations = annotations.unwrap_or_default();
    Some(Referrer { digest: digest.parse().ok()?, media_type, size, artifact_type, annotations })
}
