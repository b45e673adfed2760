//! Tests the preview of transforms in the web UI, with a worker that has a config provider.

use serde_json::json;
use towpath_testkit::{Service, Services};

use super::{start, unique};
use crate::browser::{Browser, ENTER};
use crate::cluster::Cluster;

const OUTPUT: &str = "[aria-label='Preview output']";
const PROVIDER: &str = "config.providers=file\nconfig.providers.file.class=FileConfigProvider\n";

#[tokio::test(flavor = "multi_thread")]
async fn tapped_and_typed_records_are_previewed_without_resolving_a_secret() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let (cluster, browser) = tokio::join!(
        Cluster::start_with_lines(services.kafka_bootstrap(), PROVIDER.to_owned()),
        Browser::start()
    );
    let (lines, secrets) = (cluster.file("lines.txt"), cluster.file("secrets.properties"));
    std::fs::write(&lines, "first line\n").unwrap();
    std::fs::write(&secrets, "token=s3cret-value\n").unwrap();
    let source = json!({"connector.class": "FileStreamSource", "file": lines, "topic": unique(&cluster)});
    cluster.rest.create("lines", source).await;
    browser
        .open(&format!("{}/ui#/connectors/lines/records", cluster.rest.base))
        .await;
    browser.sees(".timeline", "first line").await;

    let reference = format!("${{file:{}:token}}", secrets.display());
    let sink = json!({
        "connector.class": "FileStreamSink", "topics": "crm.public.leads", "transforms": "unwrap,wrap,add",
        "transforms.unwrap.type": "io.debezium.transforms.ExtractNewRecordState",
        "transforms.wrap.type": "org.apache.kafka.connect.transforms.HoistField$Value", "transforms.wrap.field": "in",
        "transforms.add.type": "org.apache.kafka.connect.transforms.InsertField$Value",
        "transforms.add.static.field": "token", "transforms.add.static.value": reference,
    });
    browser.open(&format!("{}/ui#/new/json", cluster.rest.base)).await;
    browser.fill("Configuration as JSON", &sink.to_string()).await;
    browser.press("Preview transforms", ENTER).await;
    browser.press("Run preview", ENTER).await;
    let unwrapped = json!({"in": {"id": 7, "customer": "Ada"}, "token": reference});
    browser.sees(OUTPUT, &unwrapped.to_string()).await;
    browser.sees(OUTPUT, r#"topic "crm.public.leads""#).await;
    browser.sees(OUTPUT, "does not resolve references").await;

    browser.press("Take records from", ENTER).await;
    browser
        .until(
            "return document.querySelector('.preview textarea').value.includes('first line')",
            &[],
        )
        .await;
    browser.press("Run preview", ENTER).await;
    browser.sees(OUTPUT, r#""in":"first line""#).await;

    for (samples, expected) in [
        (
            r#"{"topic": "t", "value": 9007199254740993}"#,
            r#""in":9007199254740993"#,
        ),
        (r#"{"value": 1}"#, "missing field `topic`"),
        ("{", "not valid JSON"),
    ] {
        browser.fill("Sample records as JSON", samples).await;
        browser.press("Run preview", ENTER).await;
        browser.sees(OUTPUT, expected).await;
    }
    browser.assert_no_faults().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expression_is_added_in_the_form_corrected_and_previewed() {
    let (cluster, browser) = start().await;
    let sink = json!({
        "name": "cards", "connector.class": "FileStreamSink", "topics": "orders", "transforms": "rule",
        "transforms.rule.type": "io.towpath.connect.transforms.Compute", "transforms.rule.hmac.secret": "pepper",
    });
    browser.open(&format!("{}/ui#/new/json", cluster.rest.base)).await;
    browser.fill("Configuration as JSON", &sink.to_string()).await;
    browser.press("Edit as a form", ENTER).await;
    browser
        .sees(".field:has([type=password])", "transforms.rule.hmac.secret")
        .await;

    // The field's name must not turn the expression into a password.
    let key = "transforms.rule.set.value.token";
    browser.fill("Find or name a key", key).await;
    browser.press(&format!("Add {key}"), ENTER).await;
    browser.sees(".field:has(input:not([type]))", key).await;
    browser.fill(key, "value.id = 7").await;
    browser
        .sees(".field:has([aria-invalid=true]:focus)", "at column 10")
        .await;
    browser.fill(key, "value.customer + value.card").await;
    browser.sees("footer", "is valid").await;

    browser.press("Preview transforms", ENTER).await;
    browser.press("Run preview", ENTER).await;
    browser.sees(OUTPUT, r#""token":"Ada4111""#).await;
    browser.assert_no_faults().await;
}
