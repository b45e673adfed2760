//! Replays recorded validation and plugin requests, and compares the responses with those of Kafka Connect 4.3.1:
//! status, values and field order. The control plane formats plugin lists and rejections, and its own replay compares
//! those; only their content is compared here.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use towpath_config::plugin_view::keys_of;
use towpath_config::validation::ValidationError;
use towpath_connect::ConfigMap;

use crate::fixture::{self, config, plugins};

const RECORDED: &str = include_str!("../../../../tests/golden/rest-4.3.1.jsonl");
/// What Towpath appends to the error for an unknown class.
const INSTALL_ADVICE: &str = " Install it with `towpath plugin install`, or put it on `plugin.path`.";

struct Line {
    n: u64,
    method: String,
    path: String,
    body: String,
    status: u64,
    answer: Value,
}

fn lines() -> Vec<Line> {
    let lines = RECORDED.lines().map(|line| {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let (method, path) = recorded["request"].as_str().unwrap().split_once(' ').unwrap();
        Line {
            n: recorded["n"].as_u64().unwrap(),
            method: method.to_owned(),
            path: path.to_owned(),
            body: recorded["request_body"].as_str().unwrap_or_default().to_owned(),
            status: recorded["status"].as_u64().unwrap(),
            answer: recorded["body"].clone(),
        }
    });
    lines.collect()
}

fn error(status: u64, message: &str) -> (u64, Value) {
    (status, json!({"error_code": status, "message": message}))
}

fn refused(refusal: &ValidationError) -> (u64, Value) {
    error(u64::from(refusal.status()), &refusal.to_string())
}

/// `PUT /connector-plugins/{plugin}/config/validate`.
fn validated(submitted: &ConfigMap) -> (u64, Value) {
    match fixture::run(submitted, submitted, &fixture::worker()) {
        Ok(validation) => (200, serde_json::to_value(&validation.infos).unwrap()),
        Err(refusal) => refused(&refusal),
    }
}

/// Returns a worker's part of the response that rejects a configuration, or `None` if it is valid.
fn rejection(submitted: &ConfigMap) -> Option<(u64, Value)> {
    match fixture::run(submitted, submitted, &fixture::worker()) {
        Ok(validation) => {
            let count = validation.infos.error_count;
            let errors = validation.infos.errors().collect::<Vec<_>>().join("\n");
            (count > 0).then(|| error(400, &format!("{count} error(s):\n{errors}")))
        }
        Err(refusal) => Some(refused(&refusal)),
    }
}

/// Returns the expected response: the recorded one, corrected where Kafka Connect has a bug or a harmful default.
fn wanted(line: &Line) -> (u64, Value) {
    let mut answer = line.answer.clone();
    let mut status = line.status;
    towpath_testkit::replay::adopt_changed_defaults(&mut answer, &line.body);
    if let Some(message) = answer["message"].as_str() {
        let message = message
            .trim_start_matches("org.apache.kafka.connect.runtime.rest.errors.BadRequestException: ")
            .trim_start_matches("org.apache.kafka.connect.errors.ConnectException: ")
            .trim_start_matches("Connector configuration is invalid and contains the following ");
        let message = message.split("\nYou can also find").next().unwrap().to_owned();
        if status == 500 {
            status = 400;
            answer["error_code"] = json!(400);
        }
        answer["message"] = json!(message);
    }
    (status, answer)
}

/// Removes the parts that may differ: documentation, and plugins that only one of the two runtimes has.
fn normalized(mut answer: Value, common: &BTreeSet<String>) -> Value {
    restrict(&mut answer, common);
    answer
}

fn restrict(value: &mut Value, common: &BTreeSet<String>) {
    match value {
        Value::Object(object) => restrict_object(object, common),
        Value::Array(items) => {
            items.retain(|item| item["class"].as_str().is_none_or(|class| common.contains(class)));
            items.iter_mut().for_each(|item| restrict(item, common));
        }
        _ => {}
    }
}

fn restrict_object(object: &mut Map<String, Value>, common: &BTreeSet<String>) {
    for (key, value) in object.iter_mut() {
        match (key.as_str(), &mut *value) {
            ("documentation", _) => *value = json!("…"),
            ("recommended_values", Value::Array(offered)) => offered.retain(|offered| {
                let offered = offered.as_str().unwrap();
                // A value that does not start with a letter is a version.
                !offered.starts_with(char::is_alphabetic) || common.contains(offered)
            }),
            ("message", Value::String(message)) => {
                const LIST: &str = "available connectors are: ";
                if let Some((start, list)) = message.split_once(LIST) {
                    assert!(list.starts_with("PluginDesc{klass=class "), "{list}");
                    *message = format!("{start}{LIST}");
                }
            }
            _ => restrict(value, common),
        }
    }
}

/// Returns the classes that both Kafka Connect and Towpath have.
fn common() -> BTreeSet<String> {
    let recorded = lines().into_iter().find(|line| line.n == 7).unwrap().answer;
    let recorded: BTreeSet<String> = recorded
        .as_array()
        .unwrap()
        .iter()
        .map(|plugin| plugin["class"].as_str().unwrap().to_owned())
        .collect();
    let set = plugins();
    let ours = set.list(false).iter().map(|plugin| plugin.class.to_owned());
    ours.filter(|class| recorded.contains(class)).collect()
}

fn assert_same(line: &Line, ours: (u64, Value), common: &BTreeSet<String>) {
    let (status, answer) = wanted(line);
    assert_eq!(ours.0, status, "status of line {}: {}", line.n, ours.1);
    // Compare as text, so that field order matters.
    let text = |answer| serde_json::to_string_pretty(&normalized(answer, common)).unwrap();
    let ours = text(ours.1).replace(INSTALL_ADVICE, "");
    assert_eq!(ours, text(answer), "line {}", line.n);
}

#[test]
fn plugin_lists_and_keys_match_kafka_connect_recordings() {
    let (common, set) = (common(), plugins());
    let mut replayed = Vec::new();
    for line in lines() {
        if line.method != "GET" || !line.path.starts_with("/connector-plugins") {
            continue;
        }
        let path = line.path.trim_start_matches("/connector-plugins");
        let ours = match path.strip_suffix("/config") {
            Some(name) => {
                // The control plane rejects unknown plugins, and its own replay compares that response.
                let Some(plugin) = set.find_any(name.trim_start_matches('/')) else {
                    continue;
                };
                (200, serde_json::to_value(keys_of(plugin)).unwrap())
            }
            None => {
                let listed = set.list(!path.contains("connectorsOnly")).iter().map(|plugin| {
json!({"class": plugin.class, "type": plugin.kind().name(), "version": plugin.version})
});
                (200, listed.collect())
            }
        };
        assert_same(&line, ours, &common);
        replayed.push(line.n);
    }
    assert_eq!(replayed, [6, 7, 8, 9, 10, 11, 12, 13, 14, 16, 17]);
}

#[test]
fn validation_responses_match_kafka_connect_recordings() {
    let common = common();
    let mut replayed = Vec::new();
    for line in lines() {
        if !line.path.ends_with("/config/validate") {
            continue;
        }
        let body: Value = serde_json::from_str(&line.body).unwrap();
        if body.as_object().unwrap().values().any(Value::is_object) {
            // Nested values are rejected earlier, when the request body is parsed.
            continue;
        }
        let message = line.answer["message"].as_str().unwrap_or_default();
        if message.contains("does not match request type") {
            // The control plane compares the path with the configuration.
            continue;
        }
        assert_same(&line, validated(&config(&body)), &common);
        replayed.push(line.n);
    }
    let all_but_21 = (19..=36).filter(|line| *line != 21);
    assert_eq!(replayed, all_but_21.collect::<Vec<u64>>());
}

/// Returns a recorded request's configuration, including the connector name. Returns `None` if the body is rejected
/// before validation.
fn submitted(line: &Line) -> Option<ConfigMap> {
    let body: Value = serde_json::from_str(&line.body).ok()?;
    let (name, mut object) = if line.path == "/connectors" {
        let name = body.get("name").and_then(Value::as_str).unwrap_or_default();
        (name.trim().to_owned(), body.get("config")?.as_object()?.clone())
    } else {
        let name = line
            .path
            .trim_start_matches("/connectors/")
            .strip_suffix("/config")?;
        (name.to_owned(), body.as_object()?.clone())
    };
    if object.get("name").is_some_and(|known| known != name.as_str()) {
        return None;
    }
    object.insert("name".to_owned(), Value::String(name));
    Some(config(&Value::Object(object)))
}

#[test]
fn configs_are_accepted_or_rejected_as_in_kafka_connect_recordings() {
    let common = common();
    let (mut accepted, mut rejected) = (0, Vec::new());
    for line in lines() {
        let writes = (line.method == "POST" && line.path == "/connectors")
            || (line.method == "PUT" && line.path.ends_with("/config"));
        let Some(submitted) = submitted(&line).filter(|_| writes) else {
            continue;
        };
        match (line.status, rejection(&submitted)) {
            (200 | 201, None) => accepted += 1,
            (200 | 201, Some(ours)) => panic!("line {} is accepted by Kafka Connect: {}", line.n, ours.1),
            // These requests are rejected for their body, media type or name, not their configuration.
            (_, None) => assert!([39, 49, 50, 51, 55].contains(&line.n), "line {}", line.n),
            (_, Some(ours)) => {
                assert_same(&line, ours, &common);
                rejected.push(line.n);
            }
        }
    }
    assert_eq!(accepted, 15);
    assert_eq!(rejected, [41, 42, 43, 52, 53, 54, 80, 125, 126]);
}

#[test]
fn patch_that_removes_a_required_key_is_rejected_as_in_kafka_connect() {
    let recorded = lines();
    let before = recorded.iter().find(|line| line.n == 129).unwrap();
    let patch = recorded.iter().find(|line| line.n == 131).unwrap();
    let mut patched = config(&before.answer);
    patched.remove("topic");
    assert_same(patch, rejection(&patched).unwrap(), &common());
}
