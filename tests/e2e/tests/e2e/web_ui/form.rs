//! Tests the guided form: the catalog, its examples, key groups, suggestions and the review of changes.

use std::collections::BTreeSet;
use std::path::Path;

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use towpath_testkit::{Service, Services, free_port};

use super::{file_source, start, unique};
use crate::browser::Browser;
use crate::cluster::Cluster;

const DOMAIN: &str = ".example.com";

/// Replaces a placeholder as a user would, but with the address of a closed local port.
fn fill_in(key: &str, placeholder: &str, port: u16, key_file: &Path) -> String {
    match (key, placeholder.split_once(DOMAIN)) {
        ("database.hostname", _) => "127.0.0.1".to_owned(),
        ("database.port", _) => port.to_string(),
        ("gcs.credentials.path" | "file", _) => key_file.display().to_string(),
        (_, Some((before, after))) => {
            let scheme = before.trim_end_matches(char::is_alphanumeric);
            let path = after.trim_start_matches(|c: char| c == ':' || c.is_ascii_digit());
            format!("{scheme}127.0.0.1:{port}{path}")
        }
        // Azure's account key must be Base64.
        _ if placeholder.starts_with("${") => "c2VjcmV0".to_owned(),
        _ => placeholder.to_owned(),
    }
}

/// Returns the errors and the warnings of a configuration.
async fn validate(cluster: &Cluster, config: &Value) -> (Vec<String>, Value) {
    let class = config["connector.class"].as_str().unwrap();
    let path = format!("/connector-plugins/{class}/config/validate?warnings=true");
    let (status, body) = cluster.rest.call(Method::PUT, &path, Some(config)).await;
    assert_eq!(status, StatusCode::OK, "{class}: {body}");
    let keys = body["configs"].as_array().unwrap().iter();
    let errors = keys.flat_map(|key| key["value"]["errors"].as_array().cloned().unwrap_or_default());
    let warnings = body["warnings"].as_array().unwrap().iter();
    (
        errors.map(|error| error.to_string()).collect(),
        warnings
            .filter(|warning| warning["kind"] != "WORKER")
            .cloned()
            .collect(),
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn every_native_connector_example_validates_except_for_connection_errors() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let cluster = Cluster::start(services.kafka_bootstrap(), 1).await;
    let classes = |list: &Value| -> BTreeSet<String> {
        let entries = list.as_array().unwrap().iter();
        entries.map(|entry| entry["class"].to_string()).collect()
    };
    let examples = cluster.rest.get("/ui/examples.json").await;
    assert_eq!(
        classes(&examples),
        classes(&cluster.rest.get("/connector-plugins").await)
    );

    let (port, key_file) = (free_port().unwrap(), cluster.file("gcs.json"));
    let user =
        json!({"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"});
    std::fs::write(&key_file, user.to_string()).unwrap();
    for example in examples.as_array().unwrap() {
        let mut config = example["config"].clone();
        assert!(
            !config.to_string().contains(DOMAIN),
            "an address must be a placeholder, or opening the form would connect to it: {config}"
        );
        config["connector.class"] = example["class"].clone();
        for (key, placeholder) in example["placeholders"].as_object().unwrap() {
            config[key] = fill_in(key, placeholder.as_str().unwrap(), port, &key_file).into();
        }
        let (errors, warnings) = validate(&cluster, &config).await;
        let is_unreachable = |error: &String| error.to_lowercase().contains("connection refused");
        assert!(errors.iter().all(is_unreachable), "{config}: {errors:#?}");
        assert_eq!(warnings, json!([]), "{config}");
    }
}

async fn texts(browser: &Browser, selector: &str) -> Vec<String> {
    let script = "return [...document.querySelectorAll(arguments[0])].map((e) => e.firstChild.textContent)";
    serde_json::from_value(browser.run(script, &[selector]).await).unwrap()
}

async fn open_an_example(browser: &Browser) {
    browser.fill("Find a connector", "write-ahead").await;
    assert_eq!(texts(browser, ".tiles a").await, ["PostgreSQL CDC"]);
    browser.click("PostgreSQL CDC").await;
    // The list of further keys comes with the first validation, which finds the required keys missing.
    browser.sees(".catalog summary", "Plugin versions").await;
    assert_eq!(
        texts(browser, ".catalog summary").await.last().unwrap(),
        "Plugin versions"
    );
    assert_eq!(
        texts(browser, ".field label").await[..5],
        [
            "name",
            "database.hostname",
            "database.port",
            "database.user",
            "database.password"
        ]
    );
    assert_eq!(texts(browser, "main .bad").await, [""; 0]);

    browser.fill("database.port", "x\t").await;
    browser.sees(".field .bad", "database.port").await;
    assert_eq!(texts(browser, ".field:has(.bad) label").await, ["database.port"]);
    browser.click("Create").await;
    browser.click("Close").await;
    browser.sees(".field:has(.bad) label", "database.hostname").await;
    // An address is not validated while it is typed, and is no longer missing either.
    browser.fill("database.hostname", "127.0.0.1").await;
    assert_eq!(texts(browser, ".field:has(:focus) .bad").await, [""; 0]);
    for (password, kind) in [("${env:PASSWORD}", "text"), ("${s3cret}", "password")] {
        browser.fill("database.password", password).await;
        assert_eq!(browser.run("return document.activeElement.type", &[]).await, kind);
    }
    browser.run("window.confirm = () => true", &[]).await;
    browser.click("‹ Catalog").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn form_creates_a_connector_and_shows_a_diff_before_saving_changes() {
    let (cluster, browser) = start().await;
    let topic = unique(&cluster);
    cluster.rest.create("source", file_source(&cluster)).await;
    browser.open(&format!("{}/ui#/new", cluster.rest.base)).await;
    open_an_example(&browser).await;

    browser.click("File sink").await;
    browser.fill("name", &topic).await;
    browser.fill("topics", "first,").await;
    let suggestion = "return document.activeElement.list?.options[0].value";
    assert_eq!(browser.until(suggestion, &[]).await, format!("first,{topic}"));
    browser.fill("topics", &topic).await;
    browser.sees("footer", "Not set: file").await;
    let file = cluster.file("out.txt");
    browser.fill("file", file.to_str().unwrap()).await;
    browser.click("Create").await;

    let path = format!("/connectors/{topic}/config");
    browser.click("Configuration").await;
    browser.click("Error Handling").await;
    browser.click("Add errors.tolerance").await;
    browser.fill("errors.tolerance", "all").await;
    browser.click("Save").await;
    browser.sees("dialog tr:has(ins)", "errors.tolerance").await;
    browser.click("Cancel").await;
    assert_eq!(cluster.rest.get(&path).await.get("errors.tolerance"), None);
    browser.click("Save").await;
    browser.click("Save changes").await;
    browser.sees("#notice", "Saved").await;
    assert_eq!(cluster.rest.get(&path).await["errors.tolerance"], "all");
    browser.assert_no_faults().await;
}
