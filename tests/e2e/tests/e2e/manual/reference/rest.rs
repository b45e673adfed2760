//! The REST API, from a control plane's `/openapi.json`.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;
use towpath_testkit::{Process, free_port, wait_until};

use super::{Blocks, grpc};
use crate::manual::markdown::{anchor, code, link, paragraphs, sentences, table, text};
use crate::programs::program;
use crate::rest::Rest;

const START_TIMEOUT: Duration = Duration::from_secs(120);
const FIELD_COLUMNS: [&str; 3] = ["field", "type", "description"];
/// Marks Towpath's own routes, which the page lists in a separate section.
const EXTENSION: &str = "Not in Kafka Connect.";
/// An error is described once if this many routes return it.
const MIN_COMMON_USES: usize = 5;
/// An object with fewer fields is repeated, because a link would not be shorter.
const MIN_LINKED_FIELDS: usize = 3;

/// The description of a frequent error, by its status.
type CommonErrors<'a> = BTreeMap<&'a str, &'a str>;

/// The objects whose fields have been listed, so that an equal one can refer to them.
#[derive(Default)]
struct ListedObjects {
    /// The heading of the section that is being written.
    heading: String,
    /// Each object's schema and location.
    objects: Vec<(Value, String)>,
}

impl ListedObjects {
    /// Returns the location of an equal object, or else records this one's.
    fn find_or_insert(&mut self, schema: &Value, path: &str) -> Option<String> {
        if members(&schema["properties"]).count() < MIN_LINKED_FIELDS {
            return None;
        }
        for (other, location) in &self.objects {
            if other["properties"] == schema["properties"] && other["required"] == schema["required"] {
                return Some(location.clone());
            }
        }
        let location = match path {
            "" => link(&self.heading),
            path => format!("{} in {}", code(path), link(&self.heading)),
        };
        self.objects.push((schema.clone(), location));
        None
    }
}

pub(super) async fn blocks() -> Blocks {
    let document = openapi_document().await;
    let (mut listed, mut types) = (ListedObjects::default(), String::new());
    let messages = grpc::message_fields();
    let schemas: BTreeMap<_, _> = members(&document["components"]["schemas"]).collect();
    for (name, schema) in schemas {
        listed.heading.clone_from(name);
        let body = if messages
            .get(name)
            .is_some_and(|fields| matches_message(schema, fields))
        {
            format!(
                "Has the fields of the [gRPC message](grpc.md#{}).\n\n",
                anchor(name)
            )
        } else {
            named_type(schema, &mut listed)
        };
        types += &format!("### {name}\n\n{body}");
    }
    let errors = common_errors(&document);
    let rows = errors
        .iter()
        .map(|(&status, description)| [status.to_owned(), text(description)]);
    let mut blocks = Blocks::from([
        ("REST errors".to_owned(), table(["status", "description"], rows)),
        ("REST types".to_owned(), types),
    ]);
    for (path, methods) in members(&document["paths"]) {
        for (method, operation) in members(methods) {
            let title = code(&format!("{} {path}", method.to_uppercase()));
            let is_extension = string(&operation["description"]).contains(EXTENSION);
            let origin = if is_extension { "Towpath" } else { "Kafka Connect" };
            listed.heading.clone_from(&title);
            *blocks.entry(format!("{origin}'s route index")).or_default() += &format!("- {}\n", link(&title));
            *blocks.entry(format!("{origin}'s routes")).or_default() +=
                &format!("### {title}\n\n{}", route(operation, &errors, &mut listed));
        }
    }
    blocks
}

fn is_error(response: &Value) -> bool {
    content(response) == link("ErrorMessage")
}

fn common_errors(document: &Value) -> CommonErrors<'_> {
    let mut uses: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for (_, operation) in members(&document["paths"]).flat_map(|(_, methods)| members(methods)) {
        for (status, response) in members(&operation["responses"]) {
            if status != "default" && is_error(response) {
                *uses
                    .entry((status.as_str(), string(&response["description"])))
                    .or_default() += 1;
            }
        }
    }
    let mut uses: Vec<_> = uses
        .into_iter()
        .filter(|(_, count)| *count >= MIN_COMMON_USES)
        .collect();
    // For each status, the most frequent description comes last and replaces the others.
    uses.sort_by_key(|(_, count)| *count);
    uses.into_iter().map(|(error, _)| error).collect()
}

/// Whether a JSON type has exactly a gRPC message's fields, with the corresponding types and the same descriptions.
fn matches_message(schema: &Value, fields: &[[String; 3]]) -> bool {
    // Doc comments escape brackets.
    let plain = |description: &str| description.replace('\\', "");
    let rows = field_rows(schema, "", &mut ListedObjects::default());
    rows.len() >= MIN_LINKED_FIELDS
        && rows.len() == fields.len()
        && rows.iter().zip(fields).all(|(row, field)| {
            row[0] == field[0] && row[1] == json_type(&field[1]) && plain(&row[2]) == plain(&field[2])
        })
}

/// Translates the type of a message's field, by the rules that the page gives under "JSON types".
fn json_type(field_type: &str) -> String {
    let (label, name) = field_type.split_once(' ').unwrap_or(("", field_type));
    let name = match name {
        "int32" | "int64" | "uint32" | "uint64" => "integer",
        "double" => "number",
        "bool" => "boolean",
        name => name,
    };
    if label == "repeated" {
        format!("array of {name}")
    } else if label == "optional" || name.starts_with('[') {
        format!("{name} or null")
    } else {
        name.to_owned()
    }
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
        towpath_testkit::http::get(&url)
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

fn route(operation: &Value, errors: &CommonErrors<'_>, listed: &mut ListedObjects) -> String {
    let description =
        ["summary", "description"].map(|field| text(&string(&operation[field]).replace(EXTENSION, "")));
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
        block += &body_fields(body, listed);
    }
    let mut common = Vec::new();
    for (status, response) in members(&operation["responses"]).filter(|(status, _)| *status != "default") {
        let (body, description) = (content(response), string(&response["description"]));
        if errors.get(status.as_str()) == Some(&description) {
            common.push(status.as_str());
        } else if body.is_empty() || is_error(response) {
            block += &format!("- {status}: {}\n", text(description));
        } else {
            block += &format!("- {status} ({body}): {}\n", text(description));
        }
    }
    if !common.is_empty() {
        block += &format!("- {}: {}\n", link("Common errors"), common.join(", "));
    }
    block.push('\n');
    block.extend(members(&operation["responses"]).map(|(_, response)| body_fields(response, listed)));
    block
}

/// Lists the fields of a body whose type has no name.
fn body_fields(body: &Value, listed: &mut ListedObjects) -> String {
    table(
        FIELD_COLUMNS,
        field_rows(&body["content"]["application/json"]["schema"], "", listed),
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
fn field_rows(schema: &Value, path: &str, listed: &mut ListedObjects) -> Vec<[String; 3]> {
    let mut rows = Vec::new();
    if !schema.is_object() {
        return rows;
    }
    if let Some(location) = listed.find_or_insert(schema, path) {
        let fields = code(format!("{path}.*").trim_start_matches('.'));
        return vec![[fields, String::new(), format!("The fields of {location}.")]];
    }
    for (name, field) in members(&schema["properties"]) {
        let is_required = items(&schema["required"]).any(|required| string(required) == name);
        let kind = type_name(field) + if is_required { "" } else { ", optional" };
        let path = format!("{path}.{name}");
        let path = path.trim_start_matches('.');
        rows.push([code(path), kind, text(string(&field["description"]))]);
        rows.extend(field_rows(field, path, listed));
    }
    rows.extend(field_rows(&schema["items"], &format!("{path}[]"), listed));
    rows.extend(field_rows(
        &schema["additionalProperties"],
        &format!("{path}.*"),
        listed,
    ));
    rows.extend(items(&schema["oneOf"]).flat_map(|variant| field_rows(variant, path, listed)));
    rows
}

fn named_type(schema: &Value, listed: &mut ListedObjects) -> String {
    let mut block = paragraphs(string(&schema["description"]));
    if schema.get("properties").is_none() {
        block += &format!("Type: {}\n\n", type_name(schema));
    }
    block + &table(FIELD_COLUMNS, field_rows(schema, "", listed))
}
