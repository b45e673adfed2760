//! Tests the queue of automatic reads, and the reports of withheld tables.

use std::collections::BTreeMap;

use towpath_connect::{ConnectorError, GapScope, OffsetMap};
use towpath_testkit::cdc::missing_data;

use super::withheld::REPORT_DELAY;
use super::*;
use crate::Notifier;
use crate::tests::settings;

#[test]
fn backfill_replaces_a_conditional_read_and_is_not_downgraded() {
    let queue = r#"[{"incremental_snapshot_collections_id": "a.t",
        "incremental_snapshot_collections_additional_condition": "id > 1"}]"#;
    let offset = OffsetMap::new().with("incremental_snapshot_collections", queue);
    let mut requests = Requests::from_offset(&offset).unwrap();
    requests.cursor.advance(vec!["5".to_owned()], None);
    requests.backfill("a.t", "test");
    requests.send_one_row("a.t");
    assert!(requests.take_restart() && !requests.wants_one_row());
    assert_eq!(
        (&requests.queue[0].condition, &requests.cursor.after),
        (&None, &None)
    );
}

#[test]
fn failed_backfill_is_reported_until_a_reload_succeeds() {
    let mut requests = Requests::default();
    let mut notifier = Notifier::new(&settings("")).unwrap();
    requests.backfill("a.t", "test");
    let error = ConnectorError::config("permission denied");
    requests.fail_table(error.into(), &mut notifier).unwrap();
    assert!(requests.is_withheld("a.t") && !requests.has_work());

    requests.reload("a.t", "test");
    assert!(!requests.is_withheld("a.t"));
    assert!(
        missing_data(&requests.findings())
            .unwrap()
            .contains("permission denied")
    );

    requests.finish_table("SUCCEEDED", &mut notifier);
    assert_eq!(requests.findings(), []);
}

#[tokio::test(start_paused = true)]
async fn failed_read_is_retried_after_a_pause_that_doubles() {
    let mut requests = Requests::default();
    let mut notifier = Notifier::new(&settings("")).unwrap();
    let interval = Duration::from_secs(10);
    for intervals in [1, 2, 4] {
        requests.schedule_reload("a.t", "test");
        let error = ConnectorError::data("NaN");
        requests.fail_table(error.into(), &mut notifier).unwrap();
        for _ in 0..intervals {
            assert!(!requests.is_retry_due("a.t", interval));
            tokio::time::advance(interval).await;
        }
        assert!(requests.is_retry_due("a.t", interval));
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_reload_is_reported_with_its_cause_and_is_not_downgraded() {
    let mut requests = Requests::default();
    requests.backfill("a.big", "test");
    requests.schedule_reload("a.t", "test");
    requests.backfill("a.t", "test");
    assert_eq!(requests.delayed_reloads(), None);
    tokio::time::advance(REPORT_DELAY).await;
    let text = missing_data(&requests.findings()).unwrap();
    assert!(
        text.contains("of a.t are") && text.contains("a.big is read"),
        "{text}"
    );
    requests.is_paused = true;
    assert!(
        missing_data(&requests.findings())
            .unwrap()
            .contains("resume-snapshot")
    );
}

#[test]
fn backfill_progress_counts_whole_tables_until_none_is_queued() {
    let mut requests = Requests::default();
    let mut notifier = Notifier::new(&settings("")).unwrap();
    let counts = |requests: &Requests| {
        let progress = requests.backfill_progress()?;
        Some((progress.tables_done, progress.tables, progress.rows_done))
    };

    requests.send_one_row("a.one");
    assert_eq!(counts(&requests), None);

    requests.backfill("a.t", "test");
    requests.schedule_reload("a.u", "test");
    for (rows, expected) in [(1, (0, 2, 0)), (5, (0, 2, 5)), (3, (1, 2, 8))] {
        requests.cursor.rows = rows;
        assert_eq!(counts(&requests), Some(expected));
        requests.finish_table("SUCCEEDED", &mut notifier);
    }
    assert_eq!(counts(&requests), None);

    requests.backfill("a.t", "test");
    assert_eq!(counts(&requests), Some((0, 1, 0)));
}

#[test]
fn reload_without_auto_backfill_is_an_ordinary_backfill_after_its_truncation() {
    for (skipped, extent) in [(&[][..], Some(Extent::Reload)), (&[Operation::Truncate], None)] {
        let mut requests = Requests::default();
        requests.send_one_row("a.u");
        requests.withhold_inconvertible("a.v", "NaN");
        requests.schedule_reload("a.v", "test");
        requests.schedule_reload("a.t", "test");
        requests.disable_auto_backfill(skipped);
        assert_eq!(requests.names(), ["a.t"]);
        assert!(requests.unread.names().contains("a.t") && !requests.awaits_truncation("a.t"));
        let abandoned = gaps(&requests, "abandoned-reload");
        assert_eq!(
            (abandoned.contains_key("a.v"), abandoned.contains_key("a.t")),
            (true, extent.is_none())
        );
        assert_eq!(requests.current_extent(), extent);
        requests.mark_truncated();
        assert_eq!(requests.current_extent(), None);
    }
}

#[test]
fn queued_reads_take_little_more_than_their_names_in_an_offset() {
    let mut requests = Requests::default();
    for number in 100..200 {
        requests.schedule_reload(&format!("a.t{number}"), "test");
    }
    assert!(requests.stored_bytes() < 2000, "{}", requests.stored_bytes());
    let mut offset = OffsetMap::new();
    requests.store_fields(&mut offset);
    let restored = Requests::from_offset(&offset).unwrap();
    assert_eq!(restored.names(), requests.names());
    assert!(restored.awaits_truncation("a.t100") && restored.awaits_truncation("a.t199"));
}

#[test]
fn run_fails_while_a_table_is_withheld_or_its_reload_is_paused() {
    let mut requests = Requests::default();
    requests.withhold("a.t", "it has no key");
    assert!(
        missing_data(&requests.findings())
            .unwrap()
            .contains("it has no key")
    );
    requests.reload("a.t", "test");
    requests.finish_table("SUCCEEDED", &mut Notifier::new(&settings("")).unwrap());
    assert_eq!(requests.findings(), []);
    requests.schedule_reload("a.u", "test");
    requests.is_paused = true;
    assert!(!requests.has_pending_reads());
    assert!(
        missing_data(&requests.findings())
            .unwrap()
            .contains("resume-snapshot")
    );
}

/// The occurrence of each table's gap with this cause.
fn gaps(requests: &Requests, cause: &str) -> BTreeMap<String, String> {
    let all = requests.findings().into_iter().filter_map(|finding| finding.gaps);
    let items = all.filter(|gaps| gaps.cause == cause).flat_map(|gaps| gaps.items);
    let entries = items.map(|gap| match gap.scope {
        GapScope::Table(table) => (table, gap.occurrence),
        other => panic!("{other:?} is not a table"),
    });
    entries.collect()
}

#[test]
fn reload_is_a_gap_across_restarts_until_the_table_is_refilled() {
    let mut requests = Requests::default();
    requests.schedule_reload("a.t", "test");
    requests.send_one_row("a.u");
    let waiting = gaps(&requests, "reload");
    requests.mark_truncated();
    let mut offset = OffsetMap::new();
    requests.store_fields(&mut offset);

    let mut restored = Requests::from_offset(&offset).unwrap();
    assert_ne!(gaps(&restored, "reload")["a.t"], waiting["a.t"]);
    restored.finish_table("SUCCEEDED", &mut Notifier::new(&settings("")).unwrap());
    assert_eq!(restored.findings(), []);
}

#[test]
fn unread_table_gets_another_occurrence_from_a_new_loss_but_not_from_a_restart() {
    let tables = [crate::TableId {
        namespace: "a".to_owned(),
        name: "t".to_owned(),
    }];
    let mut requests = Requests::default();
    let mut offset = OffsetMap::new();
    requests.add_missed(&tables);
    requests.store_fields(&mut offset);

    let mut restored = Requests::from_offset(&offset).unwrap();
    restored.add_unread(&tables);
    assert_eq!(restored.unread.gap("a.t"), requests.unread.gap("a.t"));

    restored.add_missed(&tables);
    assert_ne!(restored.unread.gap("a.t"), requests.unread.gap("a.t"));
}

#[test]
fn unread_table_is_backfilled_by_default_only_if_a_snapshot_would_read_all_of_it() {
    let tables = [crate::TableId {
        namespace: "a".to_owned(),
        name: "t".to_owned(),
    }];
    for (entries, is_read) in [
        ("", true),
        ("snapshot.mode=always snapshot.include.collection.list=a.t", true),
        (
            "snapshot.select.statement.overrides=a.u snapshot.select.statement.overrides.a.u=q",
            true,
        ),
        (
            "snapshot.select.statement.overrides=a.T snapshot.select.statement.overrides.a.T=q",
            false,
        ),
        ("snapshot.include.collection.list=a.u", false),
        ("snapshot.mode=no_data", false),
        ("auto.backfill=false", false),
    ] {
        let mut requests = Requests::default();
        requests.add_missed(&tables);

        requests.backfill_unread(&tables[0], &settings(entries), "test");
        requests.finish_table("SUCCEEDED", &mut Notifier::new(&settings("")).unwrap());

        assert_eq!(requests.is_unread(&tables[0]), !is_read, "{entries}");
    }
}
