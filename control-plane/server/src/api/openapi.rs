//! Generates the OpenAPI document from the declarations of the operations and the JSON schemas of their types.

use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::operation::{Content, Operation, Parameter, Route, SchemaOf};
use crate::rest::reply::ErrorMessage;

const DESCRIPTION: &str = "The REST API of Kafka Connect, with Towpath's extensions. Names in a path are \
    percent-encoded UTF-8, and may contain an encoded slash. Every response has an `X-Request-Id` header. A required \
    field that is described as absent is `null`.";

/// Descriptions of the `{name}` path parameter, by path prefix.
const NAMES: [(&str, &str); 6] = [
    ("/connectors/", "The name of the connector."),
    (
        "/connector-plugins/",
        "The class, short name or alias of the plugin.",
    ),
    (
        "/admin/loggers/",
        "The name of the logger. `root` means all loggers.",
    ),
    ("/pipelines/", "The name of the pipeline."),
    ("/ui/", "The name of the file."),
    ("/workers/", "The name of the worker."),
];

/// Collects the named schemas of either requests or responses. They differ in which fields are required: a response
/// always has its nullable fields, while a request may omit them.
struct Schemas(SchemaGenerator);

pub(super) fn document(operations: &[Operation], version: &str) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    let mut requests = Schemas(settings.clone().for_deserialize().into_generator());
    let mut responses = Schemas(settings.for_serialize().into_generator());

    let mut paths = json!({});
    for route in operations.iter().filter_map(|operation| operation.route.as_ref()) {
        paths[route.pattern][route.method.as_str().to_lowercase()] =
            describe(route, &mut requests, &mut responses);
    }

    let mut schemas = requests.into_named();
    schemas.extend(responses.into_named());
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Towpath control plane",
            "version": version,
            "description": DESCRIPTION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "http://localhost:8083"}],
        "paths": paths,
        "components": {"schemas": schemas},
    })
}

fn describe(route: &Route, requests: &mut Schemas, responses: &mut Schemas) -> Value {
    let mut operation = json!({"operationId": route.id, "summary": route.summary});
    let extension = route.is_extension.then_some("Not in Kafka Connect.");
    let sentences: Vec<&str> = route.description.into_iter().chain(extension).collect();
    if !sentences.is_empty() {
        operation["description"] = json!(sentences.join(" "));
    }

    let mut parameters = path_parameters(route.pattern);
    parameters.extend(
        route
            .query
            .iter()
            .map(|parameter| query_parameter(parameter, requests)),
    );
    if !parameters.is_empty() {
        operation["parameters"] = json!(parameters);
    }

    if let Some(body) = route.body {
        operation["requestBody"] = json!({"required": true, "content": requests.json_content(body)});
    }

    for (status, description, content) in &route.responses {
        operation["responses"][status.to_string()] = response(description, content, responses);
        if *status == 201 {
            let location =
                json!({"description": "The URL of the new connector.", "schema": {"type": "string"}});
            operation["responses"]["201"]["headers"] = json!({"Location": location});
        }
    }
    let error = Content::Json(SchemaGenerator::subschema_for::<ErrorMessage<'_>>);
    operation["responses"]["default"] = response("Any other error.", &error, responses);
    operation
}

fn path_parameters(pattern: &str) -> Vec<Value> {
    let names = NAMES.iter().filter(|(start, _)| pattern.starts_with(start));
    let name = names.map(|(_, description)| ("name", *description, json!({"type": "string"})));
    let task = (
        "task",
        "The task ID.",
        json!({"type": "integer", "format": "int32"}),
    );
    let number = (
        "number",
        "The number of the verification.",
        json!({"type": "integer", "format": "int64"}),
    );
    let describe = |(name, about, schema)| {
        let mut parameter = json!({"name": name, "in": "path", "required": true, "schema": schema});
        parameter["description"] = json!(about);
        parameter
    };
    let parameters = name
        .chain(pattern.contains("{task}").then_some(task))
        .chain(pattern.contains("{number}").then_some(number));
    parameters.map(describe).collect()
}

fn query_parameter(parameter: &Parameter, schemas: &mut Schemas) -> Value {
    let mut schema = schemas.schema(parameter.schema);
    if let Some(default) = parameter.default {
        schema["default"] = json!(default);
    }
    json!({
        "name": parameter.name,
        "in": "query",
        "required": parameter.is_required,
        "description": parameter.description,
        "schema": schema,
    })
}

fn response(description: &str, content: &Content, schemas: &mut Schemas) -> Value {
    let content = match content {
        Content::Empty => return json!({"description": description}),
        Content::Json(schema) => schemas.json_content(*schema),
        Content::File(media_types) => media_types.iter().map(|name| (*name, json!({}))).collect(),
    };
    json!({"description": description, "content": content})
}

impl Schemas {
    fn schema(&mut self, schema_of: SchemaOf) -> Value {
        let mut schema = schema_of(&mut self.0);
        RecursiveTransform(simplify).transform(&mut schema);
        schema.into()
    }

    fn json_content(&mut self, schema_of: SchemaOf) -> Value {
        json!({"application/json": {"schema": self.schema(schema_of)}})
    }

    fn into_named(mut self) -> Map<String, Value> {
        let mut named = self.0.take_definitions(false);
        for schema in named.values_mut().filter_map(|schema| schema.try_into().ok()) {
            RecursiveTransform(simplify).transform(schema);
        }
        named
    }
}

/// Rewrites what schemars generates into forms that client generators support: they know no formats such as `uint32`,
/// and handle `oneOf` better than `anyOf`.
fn simplify(schema: &mut Schema) {
    if schema.get("format").is_some_and(|format| format != "date-time") {
        let format = schema.remove("format").unwrap_or_default();
        schema.remove("minimum");
        schema.remove("maximum");
        // Generators default to 32-bit integers, which cannot hold a timestamp or an offset.
        if format == "int64" || format == "uint64" {
            schema.insert("format".to_owned(), "int64".into());
        }
    }
    if let Some(alternatives) = schema.remove("anyOf") {
        schema.insert("oneOf".to_owned(), alternatives);
    }
}
