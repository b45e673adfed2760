//! Tests of how the tasks of an ordered copy start, exchange reports and are judged.

use std::time::Duration;

use towpath_connect::Severity;
use towpath_connect::copy::CopyReport;
use towpath_types::UnitState;

use crate::findings::{becomes, stays};
use crate::harness::Harness;

const SINK: [(&str, &str); 2] = [("copy.ordered", "true"), ("copy.source", "source")];
const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn ordered_source_creates_its_topic_and_gets_only_its_own_reports_until_the_session_ends() {
    let mut harness = Harness::exactly_once("ordered-source");
    let copies = harness.environment.diagnostics.copies().clone();
    let report = |run| CopyReport {
        run,
        ..CopyReport::default()
    };
    copies.receive("ordered-source", "a".to_owned(), |_| Some(report(1)));
    copies.receive("other-source", "b".to_owned(), |_| Some(report(2)));
    harness.script.with(|s| s.keeps_contexts = true);
    harness.start_source(&[("copy.ordered", "true"), ("topic.prefix", "shop")]);
    harness
        .until("it runs", |h| h.last_state() == Some(UnitState::Running))
        .await;

    let created = harness.kafka.created();
    assert!(
        created
            .iter()
            .any(|topic| topic.name == "shop.ordered" && topic.partitions == 1)
    );
    let context = harness.script.with(|s| s.source_context.take()).unwrap();
    assert!(!context.is_exactly_once());
    assert_eq!(context.copy_reports(), [report(1)]);
    let changed = || tokio::time::timeout(MINUTE, context.copy_reports_changed());
    assert!(changed().await.is_ok());
    assert!(changed().await.is_err());
    copies.end_session();
    assert!(changed().await.is_ok());
    assert_eq!(context.copy_reports(), []);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn ordered_sink_in_a_long_put_is_healthy_only_while_it_reports_an_activity() {
    let mut harness = Harness::new("ordered-put");
    let copies = harness.environment.diagnostics.copies().clone();
    harness
        .script
        .with(|s| (s.keeps_contexts, s.put_duration) = (true, 5 * MINUTE));
    harness.kafka.append("in", "a");
    harness.start_sink_with(&SINK);
    harness
        .until("it runs", |h| h.last_state() == Some(UnitState::Running))
        .await;
    let context = harness.script.with(|s| s.sink_context.take()).unwrap();

    let building = CopyReport {
        activity: Some("building an index".to_owned()),
        ..CopyReport::default()
    };
    context.report_copy(building.clone());
    assert_eq!(copies.outgoing()[&harness.unit()].1, building);
    stays(&harness, &[], MINUTE).await;
    context.report_copy(CopyReport::default());
    becomes(&harness, &[("no-progress", Severity::Degraded)]).await;

    drop(context);
    harness.crash().await;
    assert!(copies.outgoing().is_empty());
}

#[tokio::test(start_paused = true)]
async fn ordered_sink_gets_bytes_and_leaves_no_lasting_gap_for_a_recreated_topic() {
    let mut harness = Harness::new("ordered-gap");
    harness.kafka.set_topic_id("b/east");
    harness
        .store
        .notes
        .lock()
        .unwrap()
        .insert("topic/in/0".to_owned(), "5,5,9@a/east".to_owned());
    harness.kafka.append("in", "a");
    harness.start_sink_with(&SINK);
    harness.until("the record", |h| h.taken() == r#"b"a""#).await;
    stays(&harness, &[], MINUTE).await;
    harness.stop().await;
}
