use flotilla_proto::oci::{Digest, DigestError, NameError, Reference, ReferenceError, RepositoryName};
use std::borrow::Cow;
use uuid::Uuid;

/// Endpoints of the OCI distribution specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Endpoint {
    /// `/v2/` (end-1)
    Base,
    /// `/v2/_catalog`
    Catalog,
    /// `/v2/_oci/ext/discover`, also below a repository (extensions, `_oci`)
    Discover(Option<RepositoryName>),
    /// `/v2/<name>/tags/list` (end-8)
    Tags(RepositoryName),
    /// `/v2/<name>/referrers/<digest>` (end-12)
    Referrers(RepositoryName, Digest),
    /// `/v2/<name>/manifests/<reference>` (end-3, 7, 9)
    Manifest(RepositoryName, Reference),
    /// `/v2/<name>/blobs/<digest>` (end-2, 10)
    Blob(RepositoryName, Digest),
    /// `/v2/<name>/blobs/uploads/` (end-4, 11)
    Uploads(RepositoryName),
    /// `/v2/<name>/blobs/uploads/<id>` (end-5, 6, 13, 14)
    Upload(RepositoryName, Uuid),
}

/// Error of a path that matches no endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PathError {
    /// The specification has no such endpoint.
    #[error("no such endpoint")]
    NotFound,
    /// The path is outside `/v2/`, and this key of the configuration must allow it.
    #[error(
        "this registry has no `auth`, and the request came through a proxy that may protect only /v2/: if the proxy protects \
         all paths, or the registry is meant to be open, set `{0}: true` in the configuration"
    )]
    BehindProxy(&'static str),
    /// The repository name is invalid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// The reference is neither a tag nor a digest.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// The tag to read is invalid, so the manifest cannot exist.
    #[error("no such manifest")]
    NoSuchTag,
    /// The digest is invalid.
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// The query names another registry, as containerd does, but this one does not cache it.
    #[error("`ns` is not the name of an upstream of this registry, nor in proxy.aliases")]
    Upstream,
    /// The id was not created by this registry.
    #[error("the upload id was not created by this registry")]
    UploadId,
}

impl Endpoint {
    /// Parses a raw path that begins with `/v2`. Repository names contain slashes, so the path is matched from its end.
    pub(crate) fn parse(path: &str) -> Result<Self, PathError> {
        let rest = path.strip_prefix("/v2").ok_or(PathError::NotFound)?;
        if rest.is_empty() || rest == "/" {
            return Ok(Self::Base);
        }
        let rest = rest.strip_prefix('/').ok_or(PathError::NotFound)?;
        if rest == "_catalog" {
            return Ok(Self::Catalog);
        }
        if rest == "_oci/ext/discover" {
            return Ok(Self::Discover(None));
        }
        if let Some(name) = rest.strip_suffix("/_oci/ext/discover") {
            return Ok(Self::Discover(Some(name.parse()?)));
        }
        if let Some(name) = rest.strip_suffix("/tags/list") {
            return Ok(Self::Tags(name.parse()?));
        }
        let trimmed = rest.strip_suffix('/').unwrap_or(rest);
        if let Some(name) = trimmed.strip_suffix("/blobs/uploads") {
            return Ok(Self::Uploads(name.parse()?));
        }
        let (http_server, last) = trimmed.rsplit_once('/').ok_or(PathError::NotFound)?;
        if let Some(name) = http_server.strip_suffix("/blobs/uploads") {
            // Only the format that this registry writes; the parser also accepts others.
            let id = Uuid::try_parse(last).ok().filter(|id| id.to_string() == last);
            return Ok(Self::Upload(name.parse()?, id.ok_or(PathError::UploadId)?));
        }
        if trimmed.len() != rest.len() {
            return Err(PathError::NotFound);
        }
        if let Some(name) = http_server.strip_suffix("/manifests") {
            return Ok(Self::Manifest(name.parse()?, colon(last).parse()?));
        }
        if let Some(name) = http_server.strip_suffix("/blobs") {
            return Ok(Self::Blob(name.parse()?, colon(last).parse()?));
        }
        if let Some(name) = http_server.strip_suffix("/referrers") {
            return Ok(Self::Referrers(name.parse()?, colon(last).parse()?));
        }
        Err(PathError::NotFound)
    }

    /// Label in metrics and logs.
    pub(crate) const fn label(&self) -> &'static str {
        match self {
            Self::Base => "base",
            Self::Catalog => "catalog",
            Self::Discover(_) => "discover",
            Self::Tags(_) => "tags",
            Self::Referrers(..) => "referrers",
            Self::Manifest(..) => "manifest",
            Self::Blob(..) => "blob",
            Self::Uploads(_) => "uploads",
            Self::Upload(..) => "upload",
        }
    }

    /// Supported methods, as the value of the `Allow` header.
    pub(crate) const fn methods(&self) -> &'static str {
        match self {
            Self::Base | Self::Catalog | Self::Discover(_) | Self::Tags(_) | Self::Referrers(..) => "GET, HEAD",
            Self::Manifest(..) => "GET, HEAD, PUT, DELETE",
            Self::Blob(..) => "GET, HEAD, DELETE",
            Self::Uploads(_) => "POST",
            Self::Upload(..) => "GET, HEAD, PATCH, PUT, DELETE",
        }
    }

    /// Repository in the path, if there is one.
    pub(crate) const fn repository(&self) -> Option<&RepositoryName> {
        match self {
            Self::Base | Self::Catalog | Self::Discover(None) => None,
            Self::Discover(Some(name)) | Self::Tags(name) | Self::Uploads(name) => Some(name),
            Self::Manifest(name, _) | Self::Blob(name, _) | Self::Upload(name, _) => Some(name),
            Self::Referrers(name, _) => Some(name),
        }
    }

    /// Like [`Endpoint::repository`], to replace it.
    pub(crate) fn repository_mut(&mut self) -> Option<&mut RepositoryName> {
        match self {
            Self::Base | Self::Catalog | Self::Discover(None) => None,
            Self::Discover(Some(name)) | Self::Tags(name) | Self::Uploads(name) => Some(name),
            Self::Manifest(name, _) | Self::Blob(name, _) | Self::Upload(name, _) => Some(name),
            Self::Referrers(name, _) => Some(name),
        }
    }
}

/// Restores the colon of a digest, which some clients escape. No other character needs escaping in these paths.
fn colon(text: &str) -> Cow<'_, str> {
    match text.contains('%') {
        true => Cow::Owned(text.replacen("%3A", ":", 1).replacen("%3a", ":", 1)),
        false => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> RepositoryName {
        text.parse().unwrap()
    }

    #[test]
    fn every_endpoint_is_found_under_names_with_slashes() {
        let text = format!("sha256:{}", "ab".repeat(32));
        let digest: Digest = text.parse().unwrap();
        let id = Uuid::new_v4();
        for repository in ["a", "a/b", "blobs/uploads", "manifests/tags/list", "v2/v2", "a/blobs/uploads/x"] {
            for (tail, expected) in [
                ("tags/list".to_owned(), Endpoint::Tags(name(repository))),
                ("_oci/ext/discover".to_owned(), Endpoint::Discover(Some(name(repository)))),
                (format!("referrers/{text}"), Endpoint::Referrers(name(repository), digest)),
                (format!("manifests/{text}"), Endpoint::Manifest(name(repository), Reference::Digest(digest))),
                ("manifests/v1".to_owned(), Endpoint::Manifest(name(repository), "v1".parse().unwrap())),
                (format!("blobs/{text}"), Endpoint::Blob(name(repository), digest)),
                (format!("blobs/{}", text.replace(':', "%3A")), Endpoint::Blob(name(repository), digest)),
                ("blobs/uploads/".to_owned(), Endpoint::Uploads(name(repository))),
                ("blobs/uploads".to_owned(), Endpoint::Uploads(name(repository))),
                (format!("blobs/uploads/{id}"), Endpoint::Upload(name(repository), id)),
                (format!("blobs/uploads/{id}/"), Endpoint::Upload(name(repository), id)),
            ] {
                let path = format!("/v2/{repository}/{tail}");
                assert_eq!(Endpoint::parse(&path), Ok(expected), "{path}");
            }
        }
        assert_eq!(Endpoint::parse("/v2"), Ok(Endpoint::Base));
        assert_eq!(Endpoint::parse("/v2/"), Ok(Endpoint::Base));
        assert_eq!(Endpoint::parse("/v2/_catalog"), Ok(Endpoint::Catalog));
        assert_eq!(Endpoint::parse("/v2/_oci/ext/discover"), Ok(Endpoint::Discover(None)));
    }

    #[test]
    fn other_paths_are_refused_with_their_reason() {
        for (path, expected) in [
            ("/", PathError::NotFound),
            ("/v1/", PathError::NotFound),
            ("/v2x", PathError::NotFound),
            ("/v2/a", PathError::NotFound),
            ("/v2/a/b", PathError::NotFound),
            ("/v2/a/manifests/v1/", PathError::NotFound),
            ("/v2/A/tags/list", PathError::Name(NameError::Grammar)),
            ("/v2/a%2Fb/tags/list", PathError::Name(NameError::Grammar)),
            ("/v2//tags/list", PathError::Name(NameError::Grammar)),
            ("/v2/a/../b/manifests/v1", PathError::Name(NameError::Grammar)),
            ("/v2/a/blobs/latest", PathError::Digest(DigestError::Algorithm)),
            ("/v2/a/blobs/sha256:AB", PathError::Digest(DigestError::Encoded)),
            ("/v2/a/referrers/latest", PathError::Digest(DigestError::Algorithm)),
            ("/v2/a/blobs/uploads/x", PathError::UploadId),
            ("/v2/a/blobs/uploads/{6ba7b810-9dad-41d1-80b4-00c04fd430c8}", PathError::UploadId),
            ("/v2/a/blobs/uploads/6BA7B810-9DAD-41D1-80B4-00C04FD430C8", PathError::UploadId),
        ] {
            assert_eq!(Endpoint::parse(path), Err(expected), "{path}");
        }
        assert!(matches!(Endpoint::parse("/v2/a/manifests/.x"), Err(PathError::Reference(ReferenceError::Tag(_)))));
    }
}
