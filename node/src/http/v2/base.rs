use crate::http::{body::Body, headers};
use http::Response;

/// Extensions of this registry. The only one is `_oci`, which lists the extensions.
const EXTENSIONS: &str = concat!(
    r#"{"extensions":[{"name":"_oci","description":"lists the extensions of this registry","#,
    r#""url":"https://github.com/opencontainers/distribution-spec/blob/main/extensions/_oci.md","#,
    r#""endpoints":["_oci/ext/discover"]}]}"#,
);

/// end-1: confirms that this is a registry.
pub(crate) fn get() -> Response<Body> {
    headers::json("{}")
}

/// Lists the extensions of this registry. The list is the same for every repository, even if the repository does not exist.
pub(crate) fn discover() -> Response<Body> {
    headers::json(EXTENSIONS)
}
