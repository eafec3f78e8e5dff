//! Files of the page. Their names depend on their content, so browsers may keep them forever.

use sha2::{Digest as _, Sha256};
use std::sync::LazyLock;

/// A file that is part of the program.
pub(crate) struct Asset {
    /// Name with the hash of the content.
    pub name: String,
    /// Value of `Content-Type`.
    pub media_type: &'static str,
    /// Content.
    pub text: &'static str,
}

/// The style sheet, the script and the icon.
pub(crate) static ALL: LazyLock<[Asset; 3]> = LazyLock::new(|| {
    let files = [
        ("css", "text/css; charset=utf-8", include_str!("assets/page.css")),
        ("js", "text/javascript; charset=utf-8", include_str!("assets/page.js")),
        ("svg", "image/svg+xml", include_str!("assets/icon.svg")),
    ];
    files.map(|(ending, media_type, text)| Asset {
        name: format!("{}.{ending}", hex::encode(&Sha256::digest(text)[..8])),
        media_type,
        text,
    })
});

/// Description of `/api/v1`, without the permissions of its operations.
pub(crate) fn openapi() -> serde_json::Value {
    let [mut document, operations]: [serde_json::Value; 2] =
        [include_str!("openapi/routes.yaml"), include_str!("openapi/operations.yaml")]
            .map(|text| serde_yaml_ng::from_str(text).expect("tests read it, too"));
    for part in ["/paths", "/components/schemas"] {
        if let Some((all, more)) = document
            .pointer_mut(part)
            .and_then(|all| all.as_object_mut())
            .zip(operations.pointer(part).and_then(|more| more.as_object()))
        {
            all.extend(more.clone());
        }
    }
    document
}

/// The file with the ending of `name`. During an upgrade, a page of another version may ask for it under another hash.
pub(crate) fn find(name: &str) -> Option<&'static Asset> {
    ALL.iter().find(|asset| asset.name.rsplit('.').next() == name.rsplit('.').next())
}
