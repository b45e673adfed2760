//! Checks a record's trace from a database row to a search engine and an HTTP endpoint, as received by a collector.

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use towpath_testkit::http::{Mock, reply};
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::Cluster;
use crate::java_plugins::debezium::Shop;
use crate::news_database::{News, merge, search};
use crate::traces::{Span, drawn, exporting_to, received};

const TIMEOUT: Duration = Duration::from_secs(60);

const ROW: &str = "\
towpath-worker: poll rows (internal)
  towpath-worker: convert (internal)
  towpath-worker: send traced-articles (producer)
    towpath-worker: process traced-articles (consumer)
      towpath-worker: convert (internal)
      towpath-worker: put documents (client)
      towpath-worker: write documents (internal)
        towpath-worker: POST (client)
";
const OWN_TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

#[tokio::test(flavor = "multi_thread")]
async fn record_trace_extends_from_database_row_to_search_document() {
    let servers = [
        Service::Kafka,
        Service::MariaDb,
        Service::OpenSearch,
        Service::Otelcol,
    ];
    let services = Services::require(&servers).await.unwrap();
    let collector = services.otelcol();
    let news = News::create(&services, "news_traced", 1).await;
    let cluster = Cluster::start_in(services.kafka_bootstrap(), exporting_to(&collector.grpc)).await;
    let mut source = news.source("traced-");
    merge(&mut source, json!({ "tracing.sampling.ratio": "1" }));
    cluster.rest.create("rows", source).await;
    let topics = json!({ "topics": "traced-articles" });
    cluster.rest.create("documents", search(&services, &topics)).await;
    let has_arrived = || async {
        let spans = received(&collector.received);
        let of_row = spans.iter().find(|span| span.name == "poll rows");
        let trace = of_row.map(|span| span.trace.clone()).unwrap_or_default();
        let of_trace: Vec<_> = spans.into_iter().filter(|span| span.trace == trace).collect();
        let drawn = drawn(&of_trace, "", 0);
        if drawn == ROW { Ok(()) } else { Err(drawn) }
    };
    wait_until("the trace", TIMEOUT, has_arrived).await.unwrap();
    check_messaging_attributes(&received(&collector.received), services.kafka_bootstrap());
    check_http_requests(&cluster, &collector.received).await;
}

/// Inserts an outbox row without a trace context and then one with it. Only the second may be traced.
async fn outbox_row_continues_its_trace(trace: &str, settings: serde_json::Value) {
    const APPLICATION_SPAN: &str = "b7ad6b7169203331";
    let services = Services::require(&[Service::Kafka, Service::Postgres, Service::Otelcol])
        .await
        .unwrap();
    let collector = services.otelcol();
    let cluster = Cluster::start_in(services.kafka_bootstrap(), exporting_to(&collector.grpc)).await;
    let shop = Shop::create(&services, &format!("outbox_{trace}")).await;
    let name = &shop.database;
    let trace = format!("{trace}{:024x}", std::process::id());
    shop.sql(&format!(
        "CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text, tracingspancontext text); \
         INSERT INTO outbox VALUES (1, '{name}', 'a', 'plain', NULL), \
                                   (2, '{name}', 'a', 'traced', 'traceparent=00-{trace}-{APPLICATION_SPAN}-01')"
    ))
    .await;

    services.topics().create(name, 1, "delete").await.unwrap();

    let mut source = shop.native_source();
    let router = json!({
        "table.include.list": "public.outbox",
        "transforms": "outbox",
        "transforms.outbox.type": "io.debezium.transforms.outbox.EventRouter",
        "transforms.outbox.route.topic.replacement": "${routedByValue}",
    });
    merge(&mut source, router);
    merge(&mut source, settings);
    cluster.rest.create(name, source).await;
    let sink = json!({
        "connector.class": "FileStreamSink", "file": cluster.file("events.txt"), "topics": name,
        "value.converter.schemas.enable": "false", "value.converter": "JsonConverter",
    });
    cluster.rest.create(&format!("{name}-sink"), sink).await;

    let has_arrived = || async {
        let mut spans = received(&collector.received);
        spans.retain(|span| span.trace == trace);
        let drawn = drawn(&spans, APPLICATION_SPAN, 0);
        let expected = [
            format!(": poll {name} "),
            format!(": send {name} "),
            format!(": process {name} "),
        ];
        if expected.iter().all(|span| drawn.contains(span)) {
            Ok(())
        } else {
            Err(drawn)
        }
    };
    wait_until("the trace", TIMEOUT, has_arrived).await.unwrap();
    let mut sent = received(&collector.received);
    sent.retain(|span| span.name == format!("send {name}"));
    assert_eq!(sent.len(), 1, "{sent:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn outbox_trace_reaches_the_sink_although_the_source_samples_nothing() {
    outbox_row_continues_its_trace("a0a0a0a0", json!({ "tracing.sampling.ratio": "0" })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn outbox_rows_without_a_context_can_be_excluded_from_tracing() {
    let settings = json!({
        "tracing.sampling.ratio": "1",
        "transforms.outbox.tracing.with.context.field.only": "true",
    });
    outbox_row_continues_its_trace("b0b0b0b0", settings).await;
}

/// Returns the values of these attributes, separated by spaces. A missing one is `-`.
fn attributes(span: &Span, keys: &[&str]) -> String {
    let value = |key: &&str| {
        span.attributes
            .get(*key)
            .map_or(Some("-"), |value| value.as_str())
    };
    keys.iter().filter_map(value).collect::<Vec<_>>().join(" ")
}

fn check_messaging_attributes(spans: &[Span], bootstrap: &str) {
    let keys = [
        "server.address",
        "server.port",
        "messaging.destination.partition.id",
        "messaging.kafka.offset",
        "messaging.consumer.group.name",
    ];
    let server = bootstrap.split(',').next().unwrap().replace(':', " ");
    for (operation, group, client) in [
        ("send", "-", "producer"),
        ("process", "connect-documents", "consumer"),
    ] {
        let name = format!("{operation} traced-articles");
        let span = spans.iter().find(|span| span.name == name).unwrap();
        assert_eq!(attributes(span, &keys), format!("{server} 0 0 {group}"));
        assert!(
            attributes(span, &["messaging.client.id"]).contains(client),
            "{span:?}"
        );
    }
}

/// Sends the record to an endpoint that rejects the first request. Each attempt must have its own span.
async fn check_http_requests(cluster: &Cluster, file: &Path) {
    let mut statuses = [503].into_iter();
    let endpoint = Mock::start(move |_| reply(statuses.next().unwrap_or(200), ""));
    let with_own_header = Mock::start(|_| reply(200, ""));
    for (name, mock, headers) in [
        ("traced-hook", &endpoint, String::new()),
        (
            "traced-hook-own",
            &with_own_header,
            format!("traceparent: {OWN_TRACEPARENT}"),
        ),
    ] {
        let config = json!({
            "connector.class": "io.confluent.connect.http.HttpSinkConnector",
            "topics": "traced-articles",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "http.api.url": format!("{}/private", mock.url),
            "headers": headers,
            "retry.backoff.ms": "1",
        });
        cluster.rest.create(name, config).await;
    }
    let are_written = || async {
        let spans = received(file);
        let count = spans
            .iter()
            .filter(|span| span.name.starts_with("write traced-hook"))
            .count();
        if count == 2 {
            Ok(spans)
        } else {
            Err(format!("{count} writes"))
        }
    };
    let spans = wait_until("the writes", TIMEOUT, are_written).await.unwrap();
    let keys = [
        "http.response.status_code",
        "error.type",
        "http.request.resend_count",
    ];
    let attempts = endpoint.requests().into_iter().map(|request| {
        let is_parent = |span: &&Span| {
            request.header("traceparent") == Some(&format!("00-{}-{}-01", span.trace, span.id))
        };
        let span = spans.iter().find(is_parent).unwrap();
        assert!(!format!("{span:?}").contains("private"));
        attributes(span, &keys)
    });
    assert_eq!(attempts.collect::<Vec<_>>(), ["503 503 -", "200 - 1"]);
    let headers = &with_own_header.requests()[0].headers;
    assert_eq!(
        headers.get_all("traceparent").iter().collect::<Vec<_>>(),
        [OWN_TRACEPARENT]
    );
}
