//! Checks a record's trace from a database row to a search engine document, as received by a collector.

use std::time::Duration;

use serde_json::json;
use towpath_testkit::{Service, Services, wait_until};

use crate::cluster::Cluster;
use crate::news_database::{News, merge, search};
use crate::traces::{drawn, exporting_to, received};

const TIMEOUT: Duration = Duration::from_secs(60);

const ROW: &str = "\
towpath-worker: poll rows (internal)
  towpath-worker: convert (internal)
  towpath-worker: send traced-articles (producer)
    towpath-worker: process traced-articles (consumer)
      towpath-worker: convert (internal)
      towpath-worker: put documents (client)
";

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
}
