use crate::Error;
use http::{HeaderMap, Uri, header::WWW_AUTHENTICATE};

/// Login that a registry asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Challenge {
    /// With a user and a password in each request.
    Basic,
    /// With a token.
    Bearer(Bearer),
}

/// Parameters for the request of a token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Bearer {
    /// Address of the token server.
    pub(super) realm: String,
    pub(super) service: String,
    pub(super) scopes: Vec<String>,
}

impl Challenge {
    /// Reads the challenges of a response. Prefers `Bearer`. The second value is true if the registry accepted the login, but
    /// misses a permission.
    pub(super) fn of(headers: &HeaderMap) -> Option<(Self, bool)> {
        let values = headers.get_all(WWW_AUTHENTICATE).iter().filter_map(|value| value.to_str().ok());
        let all: Vec<_> = values.flat_map(parse).collect();
        let find = |name: &str| all.iter().find(|(scheme, _)| scheme.eq_ignore_ascii_case(name));
        let Some((_, parameters)) = find("bearer") else { return find("basic").map(|_| (Self::Basic, false)) };
        let get = |name: &str| {
            let found = parameters.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.as_str()).unwrap_or_default()
        };
        let scopes = get("scope").split_whitespace().map(str::to_owned).collect();
        let bearer = Bearer { realm: get("realm").to_owned(), service: get("service").to_owned(), scopes };
        Some((Self::Bearer(bearer), get("error") == "insufficient_scope"))
    }
}

impl Bearer {
    /// Body of the request that exchanges a refresh token.
    pub(super) fn refresh_form(&self, refresh_token: &str) -> String {
        let mut form = url::form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "refresh_token")
            .append_pair("refresh_token", refresh_token)
            .append_pair("client_id", "flotilla")
            .append_pair("service", &self.service)
            .append_pair("scope", &self.scopes.join(" "))
            .finish()
    }

    /// URL that returns the token.
    pub(super) fn uri(&self) -> Result<Uri, Error> {
        let service = (!self.service.is_empty()).then_some(("service", &self.service));
        let scopes = self.scopes.iter().map(|scope| ("scope", scope));
        let pairs: Vec<_> =
            service.into_iter().chain(scopes).map(|(name, value)| format!("{name}={}", escape(value))).collect();
        let separator = if self.realm.contains('?') { '&' } else { '?' };
        match format!("{}{separator}{}", self.realm, pairs.join("&")).parse::<Uri>() {
            Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) => Ok(uri),
            _ => Err(Error::Address { url: self.realm.clone(), reason: "it is not the URL of a token server" }),
        }
    }
}

/// Encodes a query value.
fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for &byte in text.as_bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b':' | b'/' | b',' => {
                out.push(char::from(byte));
            }
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    out
}

/// A scheme and its parameters.
type Parsed<'a> = (&'a str, Vec<(&'a str, String)>);

/// Splits a `WWW-Authenticate` header, which can contain several challenges: a word followed by `=` is a parameter, any other
/// is the scheme of the next challenge.
fn parse(mut text: &str) -> Vec<Parsed<'_>> {
    let mut found: Vec<Parsed<'_>> = Vec::new();
    loop {
        text = text.trim_start_matches([' ', '\t', ',']);
        let (word, rest) = text.split_at(text.find(['=', ' ', '\t', ',']).unwrap_or(text.len()));
        if word.is_empty() {
            return found;
        }
        let Some(rest) = rest.strip_prefix('=') else {
            found.push((word, Vec::new()));
            text = rest;
            continue;
        };
        let (value, rest) = value(rest);
        text = rest;
        let Some((_, parameters)) = found.last_mut() else { return found };
        parameters.push((word, value));
    }
}

/// Splits off the value of a parameter, which may be quoted.
fn value(text: &str) -> (String, &str) {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_at(text.find([' ', '\t', ',']).unwrap_or(text.len()));
        return (value.to_owned(), rest);
    };
    let mut value = String::new();
    let mut letters = quoted.char_indices();
    while let Some((at, letter)) = letters.next() {
        match letter {
            '"' => return (value, &quoted[at + 1..]),
            '\\' => value.extend(letters.next().map(|(_, letter)| letter)),
            _ => value.push(letter),
        }
    }
    (value, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(values: &[&str]) -> Option<(Challenge, bool)> {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(WWW_AUTHENTICATE, value.parse().expect("a header"));
        }
        Challenge::of(&headers)
    }

    #[test]
    fn a_bearer_challenge_gives_the_url_of_its_token() {
        let hub = r#"Bearer realm="https://auth.example/token",service="the registry",scope="repository:a/b:pull,push repository:c:pull",error="insufficient_scope""#;
        let Some((Challenge::Bearer(bearer), denied)) = of(&[hub]) else { panic!("it is a token") };
        assert!(denied);
        let expected =
            "https://auth.example/token?service=the%20registry&scope=repository:a/b:pull,push&scope=repository:c:pull";
        assert_eq!(bearer.uri().expect("a URL").to_string(), expected);
        let bare = Bearer { realm: "https://auth.example/x?y=1".into(), scopes: vec!["a".into()], ..bearer.clone() };
        assert!(bare.uri().expect("a URL").to_string().starts_with("https://auth.example/x?y=1&service="));
        assert!(Bearer { realm: "auth.example/token".into(), ..bearer }.uri().is_err());
    }

    #[test]
    fn several_challenges_are_told_apart() {
        let bearer = Challenge::Bearer(Bearer { realm: r#"a "b", c"#.into(), ..Bearer::default() });
        let both = r#"Basic realm="x, y", bearer Realm="a \"b\", c""#;
        assert_eq!(of(&[both]), Some((bearer.clone(), false)));
        assert_eq!(of(&["Basic", r#"Bearer realm="a \"b\", c""#]), Some((bearer, false)));
        assert_eq!(of(&["BASIC realm=x"]), Some((Challenge::Basic, false)));
        for other in ["", "=", "realm=x", "Negotiate", "\"", ",, ,"] {
            assert_eq!(of(&[other]), None, "{other}");
        }
    }
}
