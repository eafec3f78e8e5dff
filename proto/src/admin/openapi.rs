//! Writes the part of the OpenAPI document that follows from the table of requests. The server adds the routes and the permissions.

use super::requests::{Request, SCHEMAS};
use crate::browse::Time;
use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings, json_schema};
use serde_json::{Map, Value, json};
use std::{borrow::Cow, fs, path::Path};

pub(super) struct Operation {
    name: &'static str,
    subject: &'static str,
    is_public: bool,
    /// References to the schemas of the request and of its response.
    schemas: fn(&mut SchemaGenerator) -> [Schema; 2],
}

impl Operation {
    pub(super) const fn of<R: Request<Answer: JsonSchema> + JsonSchema>(subject: &'static str) -> Self {
        let schemas =
            |generator: &mut SchemaGenerator| [generator.subschema_for::<R>(), generator.subschema_for::<R::Answer>()];
        Self { name: R::NAME, subject, is_public: R::IS_PUBLIC, schemas }
    }
}

impl JsonSchema for Time {
    fn schema_name() -> Cow<'static, str> {
        "Time".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string", "format": "date-time"})
    }
}

/// `routes` is the part of the document that is written by hand.
fn document(routes: &Value) -> String {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let mut paths = Map::new();
    let content = |schema: Schema| json!({"application/json": {"schema": schema}});
    for Operation { name, subject, schemas, .. } in SCHEMAS.iter().filter(|operation| operation.is_public) {
        let [request, answer] = schemas(&mut generator);
        let post = json!({
            "operationId": format!("op{name}"),
            "tags": [subject],
            "summary": generator.definitions()[*name]["description"],
            "requestBody": {"required": true, "content": content(request)},
            "responses": {
                "200": {"description": "Success", "content": content(answer)},
                "default": {"$ref": "#/components/responses/Errors"},
            },
        });
        paths.insert(format!("/operations/{name}"), json!({ "post": post }));
    }

    let mut schemas = generator.take_definitions(true);
    schemas.retain(|name, generated| {
        assert!(!name.ends_with(char::is_numeric), "two types would be called {name}: add `schemars(rename)` to one");
        let written = &routes["components"]["schemas"][name];
        let mut fields = generated["properties"].as_object().into_iter().flat_map(Map::keys);
        let lacking = fields.find(|field| written["properties"][field].is_null());
        assert!(written.is_null() || lacking.is_none(), "{name} in routes.yaml lacks {lacking:?}, or is another thing");
        written.is_null()
    });

    let mut document = json!({"paths": paths, "components": {"schemas": schemas}});
    without_rust_links(&mut document);
    document.sort_all_objects();
    let text = serde_yaml_ng::to_string(&document).unwrap().replace("#/$defs/", "#/components/schemas/");
    format!("# Generated from proto/src/admin/requests.rs. Nodes serve it together with routes.yaml.\n{text}")
}

fn without_rust_links(value: &mut Value) {
    match value {
        Value::String(text) => *text = text.replace("[`", "`").replace("`]", "`"),
        Value::Array(items) => items.iter_mut().for_each(without_rust_links),
        Value::Object(fields) => fields.values_mut().for_each(without_rust_links),
        _ => {}
    }
}

#[test]
fn the_document_is_fresh() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node/src/ui/openapi");
    let document =
        document(&serde_yaml_ng::from_str(&fs::read_to_string(folder.join("routes.yaml")).unwrap()).unwrap());
    let path = folder.join("operations.yaml");
    if std::env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
        fs::write(&path, &document).unwrap();
    }
    assert!(fs::read_to_string(&path).unwrap() == document, "run with FLOTILLA_WRITE_DOCS=1");
}
