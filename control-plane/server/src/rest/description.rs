//! Tests that `openapi.json` describes exactly the routes in the table, and matches the real responses.

use std::collections::BTreeSet;

use http::Method;
use serde_json::{Value, json};
use towpath_testkit::replay;

use super::operations::API_DESCRIPTION;
use super::path;
use super::routes::{self, ROUTES};

fn description() -> Value {
    serde_json::from_str(API_DESCRIPTION).unwrap()
}

#[test]
fn every_route_is_described_and_nothing_else() {
    let routes = ROUTES.iter().flat_map(|route| {
        let verbs = route.verbs.iter();
        verbs.map(|(verb, _)| (route.pattern.to_owned(), verb.as_str().to_lowercase()))
    });
    let description = description();
    let described = description["paths"]
        .as_object()
        .unwrap()
        .iter()
        .flat_map(|(path, verbs)| {
            let verbs = verbs.as_object().unwrap().keys();
            verbs.map(|verb| (path.clone(), verb.clone()))
        });
    assert_eq!(
        described.collect::<BTreeSet<_>>(),
        routes.collect::<BTreeSet<_>>()
    );
}

#[test]
fn every_reference_of_the_description_leads_somewhere() {
    let description = description();
    let mut references = Vec::new();
    collect_references(&description, &mut references);
    assert!(!references.is_empty());
    for reference in references {
        let pointer = reference.strip_prefix('#').unwrap();
        assert!(description.pointer(pointer).is_some(), "{reference}");
    }
}

fn collect_references(value: &Value, found: &mut Vec<String>) {
    match value {
        Value::Object(members) => {
            if let Some(Value::String(reference)) = members.get("$ref") {
                found.push(reference.clone());
            }
            members
                .values()
                .for_each(|member| collect_references(member, found));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_references(item, found)),
        _ => {}
    }
}

#[test]
fn the_placeholders_of_a_path_are_its_parameters() {
    let description = description();
    for (path, verbs) in description["paths"].as_object().unwrap() {
        let expected: BTreeSet<&str> = path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
            .collect();
        for operation in verbs.as_object().unwrap().values() {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let resolved = parameters.map(|parameter| match parameter["$ref"].as_str() {
                Some(reference) => description.pointer(reference.strip_prefix('#').unwrap()).unwrap(),
                None => parameter,
            });
            let in_path: BTreeSet<&str> = resolved
                .filter(|parameter| parameter["in"] == "path")
                .map(|parameter| parameter["name"].as_str().unwrap())
                .collect();
            assert_eq!(in_path, expected, "{path}");
        }
    }
}

/// Returns the documented schema of the response to `request` with this status.
fn schema_of(description: &Value, request: &str, status: u16) -> Option<Value> {
    let (method, target) = request.split_once(' ')?;
    let segments = path::segments(target.split('?').next()?).ok()?;
    let (route, _) = routes::find(&segments)?;
    route.operation(&Method::from_bytes(method.as_bytes()).ok()?)?;
    let responses = &description["paths"][route.pattern][method.to_lowercase()]["responses"];
    let answer = responses.get(status.to_string()).unwrap_or(&responses["default"]);
    let schema = answer.pointer("/content/application~1json/schema")?;
    Some(json!({"allOf": [schema], "components": description["components"]}))
}

/// `tests/it/replay.rs` checks that the server returns these recorded responses.
#[test]
fn the_recorded_answers_are_as_described() {
    let description = description();
    let mut checked = 0;
    for mut line in replay::recorded().unwrap() {
        let Some(schema) = schema_of(&description, &line.request, line.status) else {
            continue;
        };
        if !(line.body.is_object() || line.body.is_array()) {
            continue;
        }
        if line.body.get("kafka_cluster_id").is_some() {
            // The recording is from Kafka Connect, which lacks this field.
            line.body["towpath_version"] = json!("0.1.0");
        }
        let schema = jsonschema::validator_for(&schema).unwrap();
        let errors: Vec<String> = schema
            .iter_errors(&line.body)
            .map(|error| format!("{}: {error}", error.instance_path()))
            .collect();
        assert!(errors.is_empty(), "[{}] {}: {errors:#?}", line.n, line.request);
        checked += 1;
    }
    assert!(checked > 150, "only {checked} answers were compared");
}
