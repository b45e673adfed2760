//! Tests of the findings that units report for the health verdict.

use std::time::Duration;

use towpath_connect::Severity::{Degraded, Failing, Notice};
use towpath_connect::{ConnectorError, Finding, FindingKind, Gap, GapScope, Severity};
use towpath_runtime::diagnostics::{GapReport, UnitFinding};
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

/// A cause must be named, and must clear, within 15 seconds. The worker's report takes one of them.
const DEADLINE: Duration = Duration::from_secs(14);
const MINUTE: Duration = Duration::from_secs(60);
const TOLERANT_JSON: [(&str, &str); 3] = [
    ("errors.tolerance", "all"),
    ("value.converter", "org.apache.kafka.connect.json.JsonConverter"),
    ("value.converter.schemas.enable", "false"),
];

fn findings(harness: &Harness) -> Vec<UnitFinding> {
    let units = harness.environment.diagnostics.findings();
    units.into_iter().flat_map(|unit| unit.findings).collect()
}

fn has_exactly(harness: &Harness, expected: &[(&str, Severity)]) -> bool {
    let found = findings(harness);
    found
        .iter()
        .map(|one| (one.code, one.severity))
        .eq(expected.iter().copied())
}

/// Waits for exactly these findings, and returns them.
pub(crate) async fn becomes(harness: &Harness, expected: &[(&str, Severity)]) -> Vec<UnitFinding> {
    let reached = harness.until("the findings", |h| has_exactly(h, expected));
    let reached = tokio::time::timeout(DEADLINE, reached).await;
    assert!(reached.is_ok(), "{expected:?}: {:#?}", findings(harness));
    findings(harness)
}

pub(crate) async fn stays(harness: &Harness, expected: &[(&str, Severity)], time: Duration) {
    let changed = harness.until("a change", |h| !has_exactly(h, expected));
    let changed = tokio::time::timeout(time, changed).await;
    assert!(changed.is_err(), "{expected:?}: {:#?}", findings(harness));
}

fn outage(attempts: usize) -> Vec<ConnectorError> {
    let error = |_| ConnectorError::retriable("cannot connect").with_source("connection refused");
    (0..attempts).map(error).collect()
}

#[tokio::test(start_paused = true)]
async fn sink_is_unavailable_while_its_start_fails_and_healthy_when_idle() {
    let mut harness = Harness::new("finding-start");
    harness.script.with(|s| s.start_errors = outage(100));
    harness.start_sink();
    let found = becomes(&harness, &[("unavailable", Failing)]).await;
    assert_eq!(found[0].message, "cannot connect: connection refused");
    stays(&harness, &[("unavailable", Failing)], MINUTE).await;
    harness.script.with(|s| s.start_errors.clear());
    becomes(&harness, &[]).await;
    stays(&harness, &[], MINUTE).await;
    assert!(!harness.has_trace());
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_is_unavailable_while_it_cannot_read_its_offsets() {
    let mut harness = Harness::new("finding-offsets");
    harness.kafka.hide_committed(true);
    harness.start_sink();
    becomes(&harness, &[("unavailable", Failing)]).await;
    harness.kafka.hide_committed(false);
    becomes(&harness, &[]).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_is_unavailable_only_in_a_lasting_outage_and_not_while_paused() {
    let mut harness = Harness::new("finding-poll");
    harness.script.with(|s| s.poll_errors = outage(3));
    harness.start_source(&[]);
    stays(&harness, &[], DEADLINE).await;
    harness.script.with(|s| s.poll_errors = outage(100));
    becomes(&harness, &[("unavailable", Failing)]).await;
    harness.units.set_target(&harness.unit(), TargetState::Paused);
    becomes(&harness, &[]).await;
    harness.script.with(|s| s.poll_errors.clear());
    harness.units.set_target(&harness.unit(), TargetState::Running);
    stays(&harness, &[], DEADLINE).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn skipped_records_degrade_a_sink_until_it_recovers_and_do_not_flap() {
    let skipped = |severity| [("skipped-records", severity)];
    let mut harness = Harness::new("finding-skips");
    harness.kafka.append("in", "{");
    harness.start_sink_with(&TOLERANT_JSON);
    let found = becomes(&harness, &skipped(Degraded)).await.remove(0);
    let message = &found.message;
    assert!(
        message.contains("offset 0 of topic \"in\"") && message.contains("JsonConverter"),
        "{message}"
    );
    assert_eq!(found.key.as_deref(), Some("value.converter"));
    stays(&harness, &skipped(Degraded), MINUTE).await;
    harness.kafka.append("in", "\"a\"");
    becomes(&harness, &skipped(Notice)).await;

    for _ in 0..3 {
        harness.kafka.append("in", "{");
        becomes(&harness, &skipped(Degraded)).await;
        stays(&harness, &skipped(Degraded), DEADLINE).await;
        harness.kafka.append("in", "\"a\"");
        stays(&harness, &skipped(Degraded), MINUTE).await;
    }
    harness
        .until("the recovery", |h| has_exactly(h, &skipped(Notice)))
        .await;
    assert!(findings(&harness)[0].message.contains("4 records"));

    (0..5).for_each(|_| harness.kafka.append("in", "{"));
    becomes(&harness, &skipped(Failing)).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_recovers_from_a_skip_with_one_record_right_after_it() {
    let mut harness = Harness::new("finding-recovery");
    harness.kafka.append("in", "\"a\"");
    harness.kafka.append("in", "{");
    harness.start_sink_with(&TOLERANT_JSON);
    harness.until("the first batch", |h| h.taken() == "a").await;
    harness.kafka.append("in", "\"b\"");
    becomes(&harness, &[("skipped-records", Degraded)]).await;
    becomes(&harness, &[("skipped-records", Notice)]).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_makes_no_progress_only_while_its_calls_are_very_slow() {
    let mut harness = Harness::new("finding-slow");
    harness.kafka.limit_batches(1);
    (0..30).for_each(|_| harness.kafka.append("in", "a"));
    harness.script.with(|s| s.put_duration = Duration::from_secs(2));
    harness.start_sink();
    stays(&harness, &[], DEADLINE).await;
    harness.script.with(|s| s.put_duration = Duration::from_secs(12));
    let found = becomes(&harness, &[("no-progress", Degraded)]).await;
    assert!(found[0].message.contains("`put`"), "{found:?}");
    stays(&harness, &[("no-progress", Degraded)], MINUTE).await;
    harness.script.with(|s| s.put_duration = Duration::ZERO);
    let is_done = |h: &Harness| h.script.with(|s| s.taken.len() == 30);
    harness.until("the backlog is delivered", is_done).await;
    becomes(&harness, &[]).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_reports_the_findings_of_open_during_a_long_first_put() {
    let mut harness = Harness::new("finding-open");
    harness.kafka.append("in", "a");
    let stale = Finding::new(FindingKind::MissingInput, Degraded, "message", "fix");
    harness
        .script
        .with(|s| (s.open_findings, s.put_duration) = (vec![stale], MINUTE));
    harness.start_sink();
    becomes(&harness, &[("missing-input", Degraded)]).await;
    harness
        .until("the first put", |h| h.script.with(|s| s.taken.len() == 1))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_that_pauses_itself_makes_no_progress_only_with_a_backlog() {
    let mut harness = Harness::new("finding-backlog");
    harness.script.with(|s| s.pauses = true);
    harness.start_sink();
    stays(&harness, &[], MINUTE).await;
    harness.kafka.append("in", "a");
    becomes(&harness, &[("no-progress", Degraded)]).await;
    harness.script.with(|s| s.pauses = false);
    becomes(&harness, &[]).await;

    harness.units.set_target(&harness.unit(), TargetState::Paused);
    harness
        .until("the pause", |h| h.last_state() == Some(UnitState::Paused))
        .await;
    for _ in 0..3 {
        harness.kafka.append("in", "b");
        stays(&harness, &[], DEADLINE).await;
    }
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_makes_no_progress_while_its_flushes_fail() {
    let mut harness = Harness::new("finding-flush");
    harness.kafka.append("in", "a");
    harness.script.with(|s| s.pre_commit_errors = outage(100));
    harness.start_sink();
    let found = becomes(&harness, &[("no-progress", Degraded)]).await;
    assert!(found[0].message.ends_with("connection refused"), "{found:?}");
    harness.script.with(|s| s.pre_commit_errors.clear());
    becomes(&harness, &[]).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_makes_no_progress_while_kafka_acknowledges_nothing() {
    for mut harness in [
        Harness::new("finding-acks"),
        Harness::exactly_once("finding-acks-eos"),
    ] {
        harness.kafka.hold_acks(true);
        harness.script.with(|s| s.numbers = 5);
        harness.start_source(&[]);
        becomes(&harness, &[("no-progress", Degraded)]).await;
        harness.kafka.hold_acks(false);
        becomes(&harness, &[]).await;
        harness.stop().await;
    }
    let mut harness = Harness::new("finding-linger");
    harness.kafka.hold_acks(true);
    harness.script.with(|s| s.numbers = 5);
    harness.start_source(&[("producer.override.linger.ms", "60000")]);
    stays(&harness, &[], MINUTE).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn paused_tasks_keep_only_the_plugin_findings_that_cannot_be_stale() {
    let finding = |kind| Finding::new(kind, Degraded, "message", "fix");
    let (missing, retained) = (("missing-input", Degraded), ("retained-log", Degraded));
    for name in ["finding-source", "finding-sink"] {
        let mut harness = Harness::new(name);
        let reported = [FindingKind::MissingInput, FindingKind::RetainedLog].map(finding);
        harness.script.with(|s| s.findings = reported.to_vec());
        match name {
            "finding-source" => harness.start_source(&[]),
            _ => harness.start_sink(),
        }
        becomes(&harness, &[missing, retained]).await;
        harness.units.set_target(&harness.unit(), TargetState::Paused);
        becomes(&harness, &[retained]).await;
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_connector_keeps_its_configuration_warnings_but_not_its_findings() {
    let mut harness = Harness::new("finding-settings");
    let no_table = Finding::new(FindingKind::MissingInput, Failing, "no table", "");
    harness.script.with(|s| s.findings = vec![no_table]);
    let settings = [("task.max", "2"), ("password", "${env:PASSWORD}")];
    harness.start_unit(harness.connector(), "test.NumberSourceConnector", &settings);
    let warnings = [("setting", Notice), ("unresolved-reference", Degraded)];
    becomes(&harness, &[("missing-input", Failing), warnings[0], warnings[1]]).await;
    harness
        .units
        .set_target(&harness.connector(), TargetState::Stopped);
    let found = becomes(&harness, &warnings).await;
    assert_eq!(found[1].key.as_deref(), Some("password"));
    harness.stop().await;

    harness.script.with(|s| s.findings.clear());
    harness.start_source(&settings);
    becomes(&harness, &warnings[1..]).await;
    harness.stop().await;
}

fn unread() -> Finding {
    Finding::new(FindingKind::NeedsBackfill, Degraded, "unread", "")
}

fn tables(count: usize) -> impl Iterator<Item = Gap> {
    (0..count).map(|number| Gap::new(GapScope::Table(format!("t{number}")), ""))
}

/// Acts as a leader that stores the unit's report, if there is one.
fn store_gaps(harness: &Harness) -> Option<GapReport> {
    let queue = harness.environment.diagnostics.gap_queue();
    let (unit, report) = queue.take_due().pop()?;
    queue.mark_stored(&unit);
    Some(report)
}

#[tokio::test(start_paused = true)]
async fn gap_outlasts_its_task_and_its_session_and_holds_back_commits_until_it_is_stored() {
    let mut harness = Harness::new("gap");
    let queue = harness.environment.diagnostics.gap_queue().clone();
    let committed = |h: &Harness| h.kafka.committed("connect-gap", "in");
    harness.kafka.append("in", "a");
    harness
        .script
        .with(|s| s.findings = vec![unread().with_gaps("lost", tables(1))]);
    harness.start_sink();
    stays(&harness, &[], MINUTE).await;
    harness.stop().await;
    assert_eq!((harness.taken().as_str(), committed(&harness)), ("a", None));
    assert_eq!([queue.take_due().len(), queue.take_due().len()], [1, 0]);

    queue.resend_all();
    let report = store_gaps(&harness).unwrap();
    let ids = Vec::from_iter(report.detected["lost"].gaps.values().copied());
    assert_eq!(ids, [7_615_255_976_194_535_319], "stored IDs must not change");
    harness.start_sink();
    harness
        .until("the second report", |h| store_gaps(h).is_some())
        .await;
    harness.until("the commit", |h| committed(h) == Some(1)).await;
    harness.stop().await;
    assert_eq!(store_gaps(&harness), None);
}

#[tokio::test(start_paused = true)]
async fn tracked_gaps_are_reported_in_batches_and_end_only_after_a_successful_poll() {
    let mut harness = Harness::new("gap-tracked");
    harness.start_source(&[]);
    let mut reports = Vec::new();
    for remaining in (1..=25).rev() {
        harness
            .script
            .with(|s| s.findings = vec![unread().with_tracked_gaps("reload", tables(remaining))]);
        stays(&harness, &[], Duration::from_secs(1)).await;
        reports.extend(store_gaps(&harness));
    }
    assert_eq!(reports.len(), 3);
    harness.script.with(|s| s.poll_errors = outage(100));
    becomes(&harness, &[("unavailable", Failing)]).await;
    harness.script.with(|s| s.findings.clear());
    stays(&harness, &[("unavailable", Failing)], MINUTE).await;
    assert_eq!(store_gaps(&harness), None);
    harness.script.with(|s| s.poll_errors.clear());
    let is_repaired = |report: GapReport| report.lists_all_tracked && report.tracked.is_empty();
    harness
        .until("the repair", |h| store_gaps(h).is_some_and(is_repaired))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_is_a_late_writer_only_with_records_in_flight_after_its_lease() {
    for (name, loses_lease, is_held_before, is_held_after, is_late) in [
        ("late-idle", true, false, false, false),
        ("late-outage", false, true, true, false),
        ("late-acknowledged", true, true, false, true),
        ("late-unacknowledged", true, true, true, true),
    ] {
        let mut harness = Harness::new(name);
        let diagnostics = harness.environment.diagnostics.clone();
        harness.kafka.hold_acks(is_held_before);
        harness.script.with(|s| s.numbers = 5);
        harness.start_source(&[]);
        stays(&harness, &[], Duration::from_secs(3)).await;
        if loses_lease {
            diagnostics.mark_lease_lost(tokio::time::Instant::now());
        }
        harness.kafka.hold_acks(is_held_after);
        harness.stop().await;
        let epoch = store_gaps(&harness).and_then(|report| report.late_writer_epoch);
        assert_eq!(epoch.is_some(), is_late, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn task_is_degraded_while_it_starts_slowly() {
    for (name, backfills, effect) in [
        ("finding-slow-start", "false", "it moves no data"),
        ("finding-slow-copy-start", "true", "the copy gets no changes"),
    ] {
        let mut harness = Harness::new(name);
        harness.script.with(|s| s.start_hangs = true);
        harness.start_source(&[("auto.backfill", backfills)]);
        stays(&harness, &[], 2 * DEADLINE).await;
        let found = becomes(&harness, &[("no-progress", Degraded)]).await;
        let expected = format!("it is still starting after 30 seconds, so {effect}");
        assert_eq!(found[0].message, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn started_connector_instance_is_not_a_slow_start() {
    let mut harness = Harness::new("finding-started-instance");
    harness.start_connector();
    stays(&harness, &[], MINUTE).await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn ordered_source_is_unavailable_while_its_start_fails() {
    let mut harness = Harness::new("finding-ordered-start");
    harness.script.with(|s| s.start_errors = outage(100));
    harness.start_source(&[("copy.ordered", "true"), ("topic.prefix", "shop")]);
    let found = becomes(&harness, &[("unavailable", Failing)]).await;
    assert_eq!(found[0].message, "cannot connect: connection refused");
    stays(&harness, &[("unavailable", Failing)], MINUTE).await;
    harness.script.with(|s| s.start_errors.clear());
    becomes(&harness, &[]).await;
    harness.stop().await;
}
