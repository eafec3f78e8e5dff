use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// The query string of a request. A question mark in it separates parameters like `&`: some clients append `?digest=` to a
/// `Location` that already has a query.
#[derive(Clone, Copy)]
pub(crate) struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    /// The query of a request URI.
    pub(crate) fn of(uri: &'a http::Uri) -> Self {
        Self(uri.query().unwrap_or_default())
    }

    /// Fields of a form, whose spaces must be escaped like other characters.
    pub(crate) fn of_form(text: &'a str) -> Self {
        Self(text)
    }

    /// The first value of `name`, unescaped.
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        self.all(name).next()
    }

    /// All names with their values, unescaped.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (String, String)> {
        self.0.split('&').filter_map(|pair| pair.split_once('=')).map(|(name, value)| (unescape(name), unescape(value)))
    }

    /// Every value of `name`, unescaped.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = String> {
        self.0.split(['&', '?']).filter_map(move |pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (key == name).then(|| unescape(value))
        })
    }
}

/// Decodes percent-encoding. A plus stays a plus: it means a space only in forms, and media types contain it. An invalid escape
/// stays as it is. Bytes that are not UTF-8 become U+FFFD, which no valid value contains.
fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Encodes a query value: all characters except unreserved ones are escaped.
pub(crate) fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_unescaped() {
        let uri: http::Uri = "/x?digest=sha256%3Aab&from=a%2Fb&flag&bad=%zz".parse().unwrap();
        let query = Query::of(&uri);
        assert_eq!(query.get("digest").as_deref(), Some("sha256:ab"));
        assert_eq!(query.get("from").as_deref(), Some("a/b"));
        assert_eq!(query.get("flag").as_deref(), Some(""));
        assert_eq!(query.get("bad").as_deref(), Some("%zz"));
        assert_eq!(query.get("mount"), None);
    }

    #[test]
    fn repeated_values_come_in_order() {
        let uri: http::Uri = "/x?tag=a&n=1&tag=b%2Bc&tag=d+e&tag".parse().unwrap();
        assert_eq!(Query::of(&uri).all("tag").collect::<Vec<_>>(), ["a", "b+c", "d+e", ""]);
    }

    #[test]
    fn a_second_question_mark_begins_a_parameter() {
        let uri: http::Uri = "/x?_state=1?digest=sha256:ab?_state=1&from=a%3Fb".parse().unwrap();
        assert_eq!(Query::of(&uri).get("digest").as_deref(), Some("sha256:ab"));
        assert_eq!(Query::of(&uri).get("from").as_deref(), Some("a?b"));
        assert_eq!(Query::of(&uri).all("_state").collect::<Vec<_>>(), ["1", "1"]);
    }

    #[test]
    fn escaping_is_undone_by_reading() {
        let text = "application/vnd.a+json; x=\"ü&%\"";
        let uri: http::Uri = format!("/x?t={}", escape(text)).parse().unwrap();
        assert_eq!(Query::of(&uri).get("t").as_deref(), Some(text));
    }
}
