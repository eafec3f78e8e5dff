use crate::Error;
use http::{HeaderMap, Uri, header::WWW_AUTHENTICATE};
use http_auth::ChallengeParser;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The characters that are escaped in the query for a token server. Scopes stay readable in its log.
const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':').remove(b'/').remove(b',');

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
        let all: Vec<_> = values.flat_map(|value| ChallengeParser::new(value).map_while(Result::ok)).collect();
        let find = |name: &str| all.iter().find(|challenge| challenge.scheme.eq_ignore_ascii_case(name));
        let Some(challenge) = find("bearer") else { return find("basic").map(|_| (Self::Basic, false)) };
        let get = |name: &str| {
            let found = challenge.params.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
            found.map(|(_, value)| value.to_unescaped()).unwrap_or_default()
        };
        let scopes = get("scope").split_whitespace().map(str::to_owned).collect();
        let bearer = Bearer { realm: get("realm"), service: get("service"), scopes };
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
        let pairs: Vec<_> = service
            .into_iter()
            .chain(scopes)
            .map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, ESCAPED)))
            .collect();
        let separator = if self.realm.contains('?') { '&' } else { '?' };
        match format!("{}{separator}{}", self.realm, pairs.join("&")).parse::<Uri>() {
            Ok(uri) if matches!(uri.scheme_str(), Some("http" | "https")) => Ok(uri),
            _ => Err(Error::Address { url: self.realm.clone(), reason: "it is not the URL of a token server" }),
        }
    }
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
    fn the_challenges_of_well_known_registries_are_read() {
        for (header, realm, service) in [
            (
                r#"Bearer realm="https://auth.hub.test/token",service="hub.test""#,
                "https://auth.hub.test/token",
                "hub.test",
            ),
            (
                r#"Bearer realm="https://h.test/service/token", service="harbor-registry""#,
                "https://h.test/service/token",
                "harbor-registry",
            ),
            (r#"Bearer realm="https://g.test/v2/token",service=g.test"#, "https://g.test/v2/token", "g.test"),
            (r#"Bearer realm="https://q.test/v2/auth",service="q.test",scope="""#, "https://q.test/v2/auth", "q.test"),
            (r#"Bearer realm="https://a.test/token""#, "https://a.test/token", ""),
        ] {
            let bearer = Bearer { realm: realm.into(), service: service.into(), scopes: Vec::new() };
            assert_eq!(of(&[header]), Some((Challenge::Bearer(bearer), false)), "{header}");
        }
        assert_eq!(of(&[r#"Basic realm="https://1.ecr.test/",service="ecr.test""#]), Some((Challenge::Basic, false)));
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
