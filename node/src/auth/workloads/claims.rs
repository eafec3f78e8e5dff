//! The claims of an identity token whose signature was verified.

use flotilla_base::config::{ClaimTemplate, WorkloadSource};
use serde_json::Value;

/// Time in seconds by which the issuer's clock may be ahead. An expired token gets no such allowance.
const AHEAD_S: f64 = 60.0;
/// Longest name of a caller or a group in bytes.
const NAME_BYTES_MAX: usize = 512;
/// The claim with which GitHub names the trigger of a run.
const EVENT: &str = "event_name";
/// Triggers whose runs have a branch of the repository as their `ref`, although a pull request from a fork has started them.
const EVENTS_OF_OUTSIDERS: [&str; 2] = ["pull_request_target", "workflow_run"];

/// The name and the groups of a token, or the reason why it is refused.
pub(in crate::auth) fn read(
    source: &WorkloadSource,
    claims: &Value,
    now_ms: u64,
) -> Result<(String, Vec<String>), String> {
    check_validity(source, claims, now_ms)?;
    identify(source, claims)
}

/// Fails unless a token is for this registry, and valid now.
pub(in crate::auth) fn check_validity(source: &WorkloadSource, claims: &Value, now_ms: u64) -> Result<(), String> {
    let audiences = values(claims, "aud");
    if !audiences.contains(&source.audience) {
        return Err(format!("it is for the audience {audiences:?}, not for {:?}", source.audience));
    }
    let now = now_ms as f64 / 1e3;
    if claims["exp"].as_f64().is_none_or(|end| end <= now) {
        return Err("it has expired".to_owned());
    }
    if ["nbf", "iat"].into_iter().filter_map(|name| claims[name].as_f64()).any(|start| start > now + AHEAD_S) {
        return Err("it is not valid yet".to_owned());
    }
    Ok(())
}

/// The name and the groups, or the reason why a caller with these claims is refused.
pub(in crate::auth) fn identify(source: &WorkloadSource, claims: &Value) -> Result<(String, Vec<String>), String> {
    for (claim, allowed) in &source.claims {
        let found = values(claims, claim);
        let fits = |value: &String, allowed: &String| {
            allowed.strip_suffix('*').map_or(value == allowed, |start| value.starts_with(start))
        };
        if !found.iter().any(|value| allowed.iter().any(|allowed| fits(value, allowed))) {
            return Err(format!("its claim {claim} is {found:?}, not one of {allowed:?}"));
        }
    }
    let is_restricted = source.claims.iter().any(|(claim, _)| claim == EVENT);
    if let Some(event) = claims[EVENT].as_str().filter(|event| !is_restricted && EVENTS_OF_OUTSIDERS.contains(event)) {
        return Err(format!("an outside contributor can start a {event} run: to accept it, list it in claims.{EVENT}"));
    }

    let Some(name) = name(source, claims) else {
        return Err(format!("its claims make no name of the form {:?}", source.user.written));
    };
    Ok((name, source.groups.iter().flat_map(|template| fill(source, template, claims)).collect()))
}

/// The name of the caller, if the claims make exactly one.
pub(in crate::auth) fn name(source: &WorkloadSource, claims: &Value) -> Option<String> {
    <[String; 1]>::try_from(fill(source, &source.user, claims)).ok().map(|[name]| name)
}

/// The names that a template makes: none if a claim is missing, and several if its only claim is a list. Beside another claim, a
/// value must have no colon. Otherwise whoever names a branch or an environment could forge the other claim.
fn fill(source: &WorkloadSource, template: &ClaimTemplate, claims: &Value) -> Vec<String> {
    let mut names = vec![format!("{}:", source.name)];
    for slot in &template.slots {
        let found = values(claims, &slot.claim);
        if template.slots.len() > 1 && !matches!(found.as_slice(), [value] if !value.contains(':')) {
            return Vec::new();
        }
        let start = names.pop().unwrap_or_default() + &slot.before;
        let case = |value: String| if slot.is_lowered { value.to_ascii_lowercase() } else { value };
        names = found.into_iter().map(|value| start.clone() + &case(value)).collect();
    }
    let names = names.into_iter().map(|name| name + &template.end);
    names.filter(|name| name.len() <= NAME_BYTES_MAX && !name.contains(char::is_control)).collect()
}

/// The values of a claim as texts.
pub(in crate::auth) fn values(claims: &Value, path: &str) -> Vec<String> {
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    let Some(value) = find(claims, path) else { return Vec::new() };
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().filter_map(text).collect()
}

/// The claim at a path whose steps are joined by `/` or `.`. Names of claims have these characters, too: the longest name counts.
pub(in crate::auth) fn find<'a>(claims: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = |(at, _): (usize, &str)| find(claims.get(&path[..at])?, &path[at + 1..]);
    claims.get(path).or_else(|| path.rmatch_indices(['/', '.']).find_map(nested))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_run_that_an_outsider_can_start_needs_a_word_in_the_configuration() {
        let is_accepted = |more_claims: &str, event: &str| {
            let text = format!(
                "storage: {{filesystem: {{rootdirectory: /x}}}}
auth: {{workloads: [{{name: ci, issuer: 'https://ci.example', audience: r, claims: {{owner: acme{more_claims}}}}}]}}"
            );
            let config = flotilla_base::config::from_yaml(&text, []).unwrap().config;
            identify(&config.workloads[0], &json!({"sub": "job", "owner": "acme", EVENT: event})).is_ok()
        };
        assert!(is_accepted("", "push"));
        assert!(!is_accepted("", "pull_request_target") && !is_accepted("", "workflow_run"));
        assert!(is_accepted(", event_name: [push, workflow_run]", "workflow_run"));
    }
}
