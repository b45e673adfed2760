//! Checks the traces that a collector receives from real processes.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::{Cluster, Environment};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Span kinds, indexed by their OTLP numbers.
const KINDS: [&str; 6] = [
    "unspecified",
    "internal",
    "server",
    "client",
    "producer",
    "consumer",
];

/// A span that the collector has received.
#[derive(Debug, Clone)]
pub(crate) struct Span {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) kind: &'static str,
    pub(crate) trace: String,
    pub(crate) id: String,
    /// Empty for the root span.
    pub(crate) parent: String,
    pub(crate) attributes: BTreeMap<String, Value>,
}

/// Environment variables that make a process export its traces over gRPC with a short delay.
pub(crate) fn exporting_to(collector: &str) -> Environment {
    exporting(collector, "grpc")
}

fn exporting(collector: &str, protocol: &str) -> Environment {
    vec![
        ("OTEL_EXPORTER_OTLP_ENDPOINT", collector.to_owned()),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
        ("OTEL_BSP_SCHEDULE_DELAY", "200".to_owned()),
    ]
}

/// All spans in the file of a collector.
pub(crate) fn received(file: &Path) -> Vec<Span> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    // The last line may be incomplete.
    let lines = text
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok());
    lines.flat_map(|line| spans(&line)).collect()
}

fn spans(line: &Value) -> Vec<Span> {
    let mut found = Vec::new();
    for resource in list(&line["resourceSpans"]) {
        let service = attributes(&resource["resource"])["service.name"].clone();
        for span in list(&resource["scopeSpans"])
            .iter()
            .flat_map(|scope| list(&scope["spans"]))
        {
            let text = |name: &str| span[name].as_str().unwrap_or_default().to_owned();
            let kind = span["kind"].as_u64().unwrap_or_default();
            found.push(Span {
                service: service.as_str().unwrap_or_default().to_owned(),
                name: text("name"),
                kind: KINDS[usize::try_from(kind).unwrap()],
                trace: text("traceId"),
                id: text("spanId"),
                parent: text("parentSpanId"),
                attributes: attributes(span),
            });
        }
    }
    found
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn attributes(owner: &Value) -> BTreeMap<String, Value> {
    let attributes = list(&owner["attributes"]).iter().map(|attribute| {
        let value = attribute["value"]
            .as_object()
            .and_then(|value| value.values().next());
        let name = attribute["key"].as_str().unwrap_or_default().to_owned();
        (name, value.cloned().unwrap_or_default())
    });
    attributes.collect()
}

/// Renders the spans as an indented tree of `service: name (kind)`, with siblings sorted by service and name.
pub(crate) fn drawn(spans: &[Span], parent: &str, indent: usize) -> String {
    let mut children: Vec<&Span> = spans.iter().filter(|span| span.parent == parent).collect();
    children.sort_by_key(|span| (span.service.clone(), span.name.clone()));
    let lines = children.into_iter().map(|span| {
        let Span {
            service,
            name,
            kind,
            id,
            ..
        } = span;
        let below = drawn(spans, id, indent + 2);
        format!("{:indent$}{service}: {name} ({kind})\n{below}", "")
    });
    lines.collect()
}

const APPLIED: &str = "\
kcctl: kcctl apply (internal)
  kcctl: towpath.v1.Connectors/Create (client)
    towpath-control-plane: towpath.v1.Connectors/Create (server)
      towpath-control-plane: propose PutConnector (internal)
        towpath-worker: start connector (internal)
        towpath-worker: start task (internal)
          towpath-worker: configure grep (internal)
        towpath-worker: task_configs (internal)
  kcctl: towpath.v1.Connectors/GetWarnings (client)
    towpath-control-plane: towpath.v1.Connectors/GetWarnings (server)
  kcctl: towpath.v1.Connectors/List (client)
    towpath-control-plane: towpath.v1.Connectors/List (server)
  kcctl: towpath.v1.Plugins/Validate (client)
    towpath-control-plane: towpath.v1.Plugins/Validate (server)
  kcctl: towpath.v1.Verdicts/List (client)
    towpath-control-plane: towpath.v1.Verdicts/List (server)
  kcctl: towpath.v1.Workers/List (client)
    towpath-control-plane: towpath.v1.Workers/List (server)
";

#[tokio::test(flavor = "multi_thread")]
async fn one_trace_leads_from_kcctl_apply_to_the_running_task_and_its_plugin() {
    let services = Services::require(&[Service::Kafka, Service::Otelcol])
        .await
        .unwrap();
    let collector = services.otelcol();
    let mut environment = exporting_to(&collector.grpc);
    // The collector then compresses its responses too, and `kcctl` prints a warning if it cannot read them.
    environment.push(("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip".to_owned()));
    // The log level must not switch traces off.
    environment.push(("TOWPATH_LOG", "warn".to_owned()));
    let mut cluster =
        Cluster::launch_in(environment, services.kafka_bootstrap(), 0, &[], String::new()).await;
    cluster.add_custom_worker("examples/own_transform").await;
    // The name must differ from that of any other run on this collector.
    let name = format!("traced-apply-{}", towpath_testkit::process_tag());
    let mut config = file_source(&cluster, &name);
    config["transforms"] = json!("grep");
    config["transforms.grep.type"] = json!("com.example.Grep");
    config["transforms.grep.word"] = json!("one");
    let connector = json!({ "name": name, "config": config });
    let file = cluster.file("connector.json");
    std::fs::write(&file, connector.to_string()).unwrap();

    let (code, out, complaints) = cluster.kcctl(&["apply", "-f", file.to_str().unwrap()]).await;

    assert_eq!((code, complaints.as_str()), (Some(0), ""), "{out}");
    let trace = || {
        let spans = received(&collector.received);
        let ours = spans
            .iter()
            .find(|span| span.attributes.get("towpath.connector") == Some(&json!(name)));
        let ours = ours.map(|span| span.trace.clone());
        spans
            .into_iter()
            .filter(|span| Some(&span.trace) == ours.as_ref())
            .collect()
    };
    let spans = wait_for_shape(trace, "", APPLIED).await;
    let task = spans.iter().find(|span| span.name == "start task").unwrap();
    let expected = json!({ "towpath.connector": name, "towpath.task": "0" });
    assert_eq!(json!(task.attributes), expected);
    let plugin = spans.iter().find(|span| span.name == "configure grep").unwrap();
    assert_eq!(json!(plugin.attributes), json!({ "word": "one" }));
}

const CHANGED: &str = "\
towpath-control-plane: PUT /connectors/{connector}/config (server)
  towpath-control-plane: propose PutConnector (internal)
    towpath-worker: start connector (internal)
    towpath-worker: start task (internal)
    towpath-worker: task_configs (internal)
";

#[tokio::test(flavor = "multi_thread")]
async fn connector_update_continues_the_trace_of_the_http_client() {
    let services = Services::require(&[Service::Kafka, Service::Otelcol])
        .await
        .unwrap();
    let collector = services.otelcol();
    let environment = exporting(&collector.http, "http/protobuf");
    let cluster = Cluster::start_in(services.kafka_bootstrap(), environment).await;
    let mut config = file_source(&cluster, "traced-put");
    cluster.rest.create("traced-put", config.clone()).await;
    cluster.rest.wait_running("traced-put", 1).await;
    config["batch.size"] = json!("7");
    // The trace ID must differ from that of any other run on this collector.
    let (trace, parent) = (
        format!("{:032x}", towpath_testkit::process_tag()),
        "b7ad6b7169203331",
    );

    let answer = towpath_testkit::http::client()
        .put(format!("{}/connectors/traced-put/config", cluster.rest.base))
        .header("traceparent", format!("00-{trace}-{parent}-01"))
        .json(&config);
    assert_eq!(answer.send().await.unwrap().status(), 200);

    let belonging = || {
        received(&collector.received)
            .into_iter()
            .filter(|span| span.trace == trace)
            .collect()
    };
    let spans = wait_for_shape(belonging, parent, CHANGED).await;
    let request = spans.iter().find(|span| span.parent == parent).unwrap();
    assert_eq!(request.attributes["http.response.status_code"], json!("200"));
}

fn file_source(cluster: &Cluster, topic: &str) -> Value {
    let input = cluster.file("in.txt");
    std::fs::write(&input, "one\n").unwrap();
    json!({ "connector.class": "FileStreamSource", "file": input, "topic": topic, "tracing.enable": "false" })
}

/// Waits until the tree of spans under `parent` matches `shape`.
async fn wait_for_shape(spans: impl Fn() -> Vec<Span>, parent: &str, shape: &str) -> Vec<Span> {
    let has_arrived = || async {
        let spans = spans();
        let drawn = drawn(&spans, parent, 0);
        if drawn == shape { Ok(spans) } else { Err(drawn) }
    };
    wait_until("the trace", TIMEOUT, has_arrived).await.unwrap()
}
