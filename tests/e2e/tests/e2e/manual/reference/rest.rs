//! The REST API, from a control plane's `/openapi.json`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use towpath_testkit::{Process, free_port, wait_until};

use super::Blocks;
use crate::manual::markdown::{code, link, paragraphs, sentences, table, text};
use crate::programs::program;
use crate::rest::Rest;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const FIELD_COLUMNS: [&str; 3] = ["field", "type", "description"];

pub(super) async fn blocks() -> Blocks {
    let document = openapi_document().await;
    let (mut index, mut routes) = (Vec::new(), String::new());
    for (path, methods) in members(&document["paths"]) {
        for (method, operation) in members(methods) {
            let title = code(&format!("{} {path}", method.to_uppercase()));
            let is_extension = string(&operation["description"]).contains("Not in Kafka Connect.");
            let origin = if is_extension { "Towpath" } else { "Kafka Connect" };
            index.push([
                link(&title),
                origin.to_owned(),
                text(string(&operation["summary"])),
            ]);
            routes += &format!("### {title}\n\n{}", route(operation));
        }
    }
    let schemas: BTreeMap<_, _> = members(&document["components"]["schemas"]).collect();
    let types = schemas
        .into_iter()
        .map(|(name, schema)| format!("### {name}\n\n{}", named_type(schema)));
    Blocks::from([
        (
            "REST index".to_owned(),
            table(["route", "API", "description"], index),
        ),
        ("REST routes".to_owned(), routes),
        ("REST types".to_owned(), types.collect()),
    ])
}

async fn openapi_document() -> Value {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let mut command = program("towpath-control-plane");
    command.args([
        "--rest-address",
        &address,
        "--grpc-address=127.0.0.1:0",
        "--peer-address=127.0.0.1:0",
    ]);
    command.arg("--data-dir").arg(folder.path().join("data"));
    let _node = Process::spawn(command, folder.path().join("node.log")).unwrap();
    let url = format!("http://{address}/openapi.json");
    let is_served = || async {
        reqwest::get(&url)
            .await
            .is_ok_and(|response| response.status().is_success())
    };
    wait_until("the OpenAPI document", START_TIMEOUT, is_served)
        .await
        .unwrap();
    Rest::new(format!("http://{address}")).get("/openapi.json").await
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn route(operation: &Value) -> String {
    let description = ["summary", "description"].map(|field| text(string(&operation[field])));
    let mut block = format!("{}\n\n", sentences(description));
    let query = items(&operation["parameters"]).filter(|parameter| parameter["in"] == "query");
    let query = query.map(|parameter| {
        let (name, schema) = (string(&parameter["name"]), &parameter["schema"]);
        let default = match schema.get("default") {
            _ if parameter["required"] == true => "**required**".to_owned(),
            Some(value) => code(&value.to_string()),
            None => String::new(),
        };
        [
            code(name),
            type_name(schema),
            default,
            text(string(&parameter["description"])),
        ]
    });
    block += &table(["query parameter", "type", "default", "description"], query);
    if let Some(body) = operation.get("requestBody") {
        block += &format!("Request body: {}\n\n", content(body));
        block += &body_fields(body);
    }
    let responses = members(&operation["responses"]).filter(|(status, _)| *status != "default");
    let responses = responses.map(|(status, response)| {
        [
            status.clone(),
            content(response),
            text(string(&response["description"])),
        ]
    });
    block += &table(["status", "body", "description"], responses);
    block.extend(members(&operation["responses"]).map(|(_, response)| body_fields(response)));
    block
}

/// Lists the fields of a body whose type has no name.
fn body_fields(body: &Value) -> String {
    table(
        FIELD_COLUMNS,
        field_rows(&body["content"]["application/json"]["schema"], ""),
    )
}

fn content(body: &Value) -> String {
    let forms = members(&body["content"]).map(|(media_type, form)| match form.get("schema") {
        Some(schema) => type_name(schema),
        None => code(media_type),
    });
    forms.collect::<Vec<_>>().join(", ")
}

fn type_name(schema: &Value) -> String {
    let alternatives = |names: Vec<String>| names.join(" or ");
    let literal = |value: &Value| code(&value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    if let Some(reference) = schema["$ref"].as_str() {
        return link(reference.rsplit('/').next().unwrap());
    }
    if let Some(value) = schema.get("const") {
        return literal(value);
    }
    if schema.get("enum").is_some() {
        return alternatives(items(&schema["enum"]).map(literal).collect());
    }
    if schema.get("oneOf").is_some() {
        return alternatives(items(&schema["oneOf"]).map(type_name).collect());
    }
    let describe = |kind: &Value| match string(kind) {
        "array" => format!("array of {}", element(&schema["items"])),
        "object" if schema["additionalProperties"].is_object() => {
            format!("map of {}", element(&schema["additionalProperties"]))
        }
        "string" if schema["format"] == "date-time" => "date-time".to_owned(),
        "" => "any".to_owned(),
        kind => kind.to_owned(),
    };
    match &schema["type"] {
        Value::Array(kinds) => alternatives(kinds.iter().map(describe).collect()),
        kind => describe(kind),
    }
}

/// Names the type of an array's or map's values, in parentheses if it has alternatives.
fn element(schema: &Value) -> String {
    let name = type_name(schema);
    if name.contains(" or ") {
        format!("({name})")
    } else {
        name
    }
}

/// Lists an object's fields, each followed by the fields of the unnamed objects in it, such as `tasks[].state`.
fn field_rows(schema: &Value, path: &str) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    if !schema.is_object() {
        return rows;
    }
    for (name, field) in members(&schema["properties"]) {
        let is_required = items(&schema["required"]).any(|required| string(required) == name);
        let kind = type_name(field) + if is_required { "" } else { ", optional" };
        let path = format!("{path}.{name}");
        let path = path.trim_start_matches('.');
        rows.push([code(path), kind, text(string(&field["description"]))]);
        rows.extend(field_rows(field, path));
    }
    rows.extend(field_rows(&schema["items"], &format!("{path}[]")));
    rows.extend(field_rows(&schema["additionalProperties"], &format!("{path}.*")));
    rows.extend(items(&schema["oneOf"]).flat_map(|variant| field_rows(variant, path)));
    rows
}

fn named_type(schema: &Value) -> String {
    let mut block = paragraphs(string(&schema["description"]));
    if schema.get("properties").is_none() {
        block += &format!("Type: {}\n\n", type_name(schema));
    }
    block + &table(FIELD_COLUMNS, field_rows(schema, ""))
}
