//! Compares answers of `/api/v1` with its OpenAPI document. The HTTP clients of all tests call this. It is stricter than the
//! document: unknown fields are errors, too.

use http::{Method, StatusCode};
use serde_json::Value;
use std::sync::LazyLock;

static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    let text = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/openapi.yaml"));
    serde_yaml_ng::from_str(&text.expect("the OpenAPI document")).expect("YAML")
});

/// Checks an answer, if it is one of the API.
///
/// # Panics
/// If the document does not describe it.
pub fn check(method: &Method, target: &str, status: StatusCode, body: &[u8]) {
    // The page of a balancer that reaches no node.
    if (502..=504).contains(&status.as_u16()) && body.starts_with(b"<html>") {
        return;
    }
    let path = target.split('?').next().and_then(|path| path.strip_prefix("/api/v1"));
    let Some(path) = path.filter(|_| method != Method::HEAD) else { return };
    let mut response = &DOCUMENT["components"]["responses"]["Errors"];
    if status.is_success() {
        let fits =
            |pattern: &str| pattern.split_once('{').map_or(pattern == path, |(start, _)| path.starts_with(start));
        let found = DOCUMENT["paths"].as_object().into_iter().flatten().find(|(pattern, _)| fits(pattern));
        response = &found.expect(target).1[method.as_str().to_lowercase()]["responses"][status.as_str()];
    }
    let is_documented_csv = target.contains("format=csv") && response["content"]["text/csv"].is_object();
    if is_documented_csv {
        return;
    }
    let body = serde_json::from_slice(body).expect(target);
    if let Err(flaw) = validate(&response["content"]["application/json"]["schema"], &body) {
        panic!("{method} {target}: {flaw} in {body}");
    }
}

fn validate(schema: &Value, value: &Value) -> Result<(), String> {
    if *schema == true {
        return Ok(());
    }
    for (keyword, rule) in schema.as_object().ok_or("undocumented")? {
        let list = rule.as_array().map_or(std::slice::from_ref(rule), Vec::as_slice);
        let mut fields = value.as_object().into_iter().flatten();
        let holds = |holds: bool| holds.then_some(()).ok_or_else(|| format!("{value} violates {keyword} {rule}"));
        match keyword.as_str() {
            "$ref" => validate(rule.as_str().and_then(|path| DOCUMENT.pointer(&path[1..])).ok_or("no schema")?, value)?,
            "type" => holds(list.iter().any(|name| name == type_of(value)))?,
            "enum" | "const" => holds(list.contains(value))?,
            "oneOf" => holds(list.iter().filter(|schema| validate(schema, value).is_ok()).count() == 1)?,
            "anyOf" => holds(list.iter().any(|schema| validate(schema, value).is_ok()))?,
            "minimum" => holds(!value.is_number() || value.as_f64() >= rule.as_f64())?,
            "maximum" => holds(value.as_f64() <= rule.as_f64())?,
            "required" => holds(list.iter().filter_map(Value::as_str).all(|name| value.get(name).is_some()))?,
            "items" => value.as_array().into_iter().flatten().try_for_each(|item| validate(rule, item))?,
            "properties" => fields
                .try_for_each(|(name, field)| validate(&rule[name], field).map_err(|flaw| format!("{name}: {flaw}")))?,
            "additionalProperties" => fields.try_for_each(|(_, field)| validate(rule, field))?,
            "description" | "format" | "default" => {}
            other => return Err(format!("this check does not know {other}")),
        }
    }
    Ok(())
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
