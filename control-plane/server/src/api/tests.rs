//! Tests of the declarations as a whole: routing, consistency, and the OpenAPI document.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_types::FileDescriptorSet;
use serde_json::{Value, json};
use towpath_testkit::replay;

use super::*;
use crate::guard::Target;

/// The released operations and schemas, each followed by the names of its parameters, responses and fields.
const RELEASED: &str = include_str!("../../tests/openapi-names.txt");

fn description() -> Value {
    openapi::document(operations(), "4.3.1")
}

#[test]
fn rest_paths_match_their_route_patterns() {
    for (path, pattern, name) in [
        ("/", "/", ""),
        ("/connectors/", "/connectors", ""),
        ("/connectors/a%2Fb/config", "/connectors/{name}/config", "a/b"),
        ("/connectors/config", "/connectors/{name}", "config"),
        (
            "/connector-plugins/Cast%24Value/config/validate",
            "/connector-plugins/{name}/config/validate",
            "Cast$Value",
        ),
    ] {
        let matched = find_rest(path).unwrap();
        assert_eq!(
            (matched.pattern, matched.name.as_str(), matched.task),
            (pattern, name, None)
        );
    }

    for path in [
        "/nope",
        "//connectors",
        "/connectors//config",
        "/connectors/a/tasks-config",
        "/connectors/a/b/c",
    ] {
        assert!(matches!(find_rest(path), Err(RestError::NoSuchPath)), "{path}");
    }
}

#[test]
fn a_task_id_is_a_32_bit_integer() {
    let task = |text: &str| {
        find_rest(&format!("/connectors/c/tasks/{text}/status"))
            .unwrap()
            .task
    };
    assert_eq!(
        ["0", "-1", "x", "2147483648"].map(task),
        [Some(0), Some(-1), None, None]
    );
}

#[test]
fn head_is_allowed_only_on_get_routes() {
    let matched = find_rest("/connectors").unwrap();
    assert_eq!(matched.operation(&Method::HEAD).unwrap().1.id, "listConnectors");
    assert!(matched.operation(&Method::PATCH).is_none());
    assert_eq!(matched.methods(), ["HEAD", "GET", "POST", "OPTIONS"]);
    let matched = find_rest("/connectors/a/pause").unwrap();
    assert!(matched.operation(&Method::HEAD).is_none());
    assert_eq!(matched.methods(), ["PUT", "OPTIONS"]);
}

#[test]
fn every_route_is_reachable_documented_and_has_its_own_id() {
    let mut ids = BTreeSet::new();
    for (_, route) in routes() {
        let (_, found) = find_rest(route.pattern)
            .unwrap()
            .operation(&route.method)
            .unwrap();
        assert_eq!(found.id, route.id);
        assert!(ids.insert(route.id), "{}", route.id);
        assert!(
            !route.summary.is_empty() && !route.responses.is_empty(),
            "{}",
            route.id
        );
    }
}

/// `GET /permissions` and the audit log report actions, so operations that share an action must share its rule.
#[test]
fn operations_with_the_same_action_share_an_access_rule() {
    let mut rules = BTreeMap::new();
    for Operation { rule, .. } in operations() {
        assert_eq!(*rules.entry(rule.action).or_insert(rule), rule);
    }
}

#[test]
fn grpc_requests_of_clients_go_to_the_leader_even_if_the_method_is_newer() {
    for (path, expected) in [
        ("/towpath.v1.Connectors/Get", true),
        ("/towpath.v1.Connectors/Newer", true),
        ("/towpath.v1.WorkerSessions/Open", false),
        ("/towpath.v1.Unknown/Get", false),
        ("/grpc.health.v1.Health/Check", false),
    ] {
        assert_eq!(is_for_leader(path), expected, "{path}");
    }
}

#[test]
fn every_grpc_method_has_an_access_rule_with_its_target_in_field_1() {
    let schema = [
        towpath_wire::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
    ]
    .concat();
    let files = FileDescriptorSet::decode(schema.as_slice()).unwrap().file;

    let first_field = |input: &str| {
        let mut messages = files.iter().flat_map(|file| &file.message_type);
        let message = messages
            .find(|message| input.rsplit('.').next() == Some(message.name()))
            .unwrap();
        message
            .field
            .iter()
            .find(|field| field.number() == 1)
            .unwrap()
            .name()
    };

    for file in &files {
        for (service, method) in file
            .service
            .iter()
            .flat_map(|service| service.method.iter().map(move |method| (service, method)))
        {
            let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
            let rule = find_grpc(&path)
                .unwrap_or_else(|| panic!("{path} is not declared"))
                .rule;
            let fields: &[&str] = match rule.target {
                Target::None => continue,
                Target::Name => &["name", "connector", "plugin", "logger"],
                Target::Number => &["node"],
            };
            assert!(fields.contains(&first_field(method.input_type())), "{path}");
        }
    }
}

#[test]
fn every_openapi_reference_resolves() {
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
fn openapi_path_placeholders_match_the_declared_parameters() {
    let description = description();
    for (path, verbs) in description["paths"].as_object().unwrap() {
        let expected: BTreeSet<&str> = path
            .split('/')
            .filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'))
            .collect();
        for operation in verbs.as_object().unwrap().values() {
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let in_path: BTreeSet<&str> = parameters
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
    let matched = find_rest(target.split('?').next()?).ok()?;
    let (_, route) = matched.operation(&method.parse().ok()?)?;
    let responses = &description["paths"][route.pattern][method.to_lowercase()]["responses"];
    let answer = responses.get(status.to_string()).unwrap_or(&responses["default"]);
    let schema = answer.pointer("/content/application~1json/schema")?;
    Some(json!({"allOf": [schema], "components": description["components"]}))
}

/// `tests/it/recorded_responses.rs` checks that the server returns these recorded responses.
#[test]
fn recorded_responses_match_the_openapi_schemas() {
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

/// Released names must not change, because clients may have generated code from the OpenAPI document.
#[test]
fn openapi_document_keeps_all_released_fields_and_parameters() {
    let description = description();
    for line in RELEASED.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let (part, released) = match words[..] {
            ["schema", name, ref fields @ ..] => (&description["components"]["schemas"][name], fields),
            [method, path, ref names @ ..] => (&description["paths"][path][method], names),
            _ => panic!("{line}"),
        };
        let text = part.to_string();
        for name in released {
            let is_there = text.contains(&format!("\"{name}\"")) || text.contains(&format!("/{name}\""));
            assert!(is_there, "{} {} has lost `{name}`", words[0], words[1]);
        }
    }
}
