//! Writes the part of the OpenAPI document that follows from the table of requests. The server adds the permissions.

use super::requests::SCHEMAS;
use crate::browse::Time;
use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema};
use serde_json::{Map, Value, json};
use std::{borrow::Cow, fs, path::Path};

/// Keeps these schemas apart from those of `openapi.yaml`.
const PREFIX: &str = "Op";

pub(super) type Schemas = fn(&mut SchemaGenerator) -> [Schema; 2];

pub(super) fn schemas<R: JsonSchema, A: JsonSchema>(generator: &mut SchemaGenerator) -> [Schema; 2] {
    [R::json_schema(generator), generator.subschema_for::<A>()]
}

impl JsonSchema for Time {
    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "date-time"})
    }
}

fn document() -> String {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let mut paths = Map::new();
    let content = |schema: Schema| json!({"application/json": {"schema": schema}});
    for (name, _, schemas) in SCHEMAS.iter().filter(|(_, is_public, _)| *is_public) {
        let [mut request, answer] = schemas(&mut generator);
        let post = json!({
            "operationId": format!("{}{name}", PREFIX.to_lowercase()),
            "summary": request.remove("description"),
            "requestBody": {"required": true, "content": content(request)},
            "responses": {
                "200": {"description": "Success", "content": content(answer)},
                "default": {"$ref": "#/components/responses/Errors"},
            },
        });
        paths.insert(format!("/operations/{name}"), json!({ "post": post }));
    }
    let named = generator.take_definitions(true).into_iter();
    let schemas: Map<String, Value> = named.map(|(name, schema)| (format!("{PREFIX}{name}"), schema)).collect();
    let mut document = json!({"paths": paths, "components": {"schemas": schemas}});
    document.sort_all_objects();
    let text =
        serde_yaml_ng::to_string(&document).unwrap().replace("#/$defs/", &format!("#/components/schemas/{PREFIX}"));
    format!("# Generated from proto/src/admin/requests.rs. Nodes serve it as a part of openapi.yaml.\n{text}")
}

#[test]
fn the_document_is_fresh() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/src/ui/operations.yaml");
    if std::env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
        fs::write(&path, document()).unwrap();
    }
    assert!(fs::read_to_string(&path).unwrap() == document(), "run with FLOTILLA_WRITE_DOCS=1");
}
