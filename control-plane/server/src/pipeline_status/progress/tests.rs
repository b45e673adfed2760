//! Tests of the lag and the completeness that follow from a series of samples.

use tokio::time::advance;
use towpath_types::ConnectorConfig;

use super::*;
use crate::pipeline_status::tables;

const VERSION: Version = (Epoch(1), Epoch(2));
const SECOND: Duration = Duration::from_secs(1);

fn source(settled: u64, loaded_at: Option<u64>) -> Positions {
    let capture = v1::CaptureStatus {
        lag_ms: loaded_at.map(|_| 1000),
        loaded_at,
        has_all_tables: true,
        ..Default::default()
    };
    Positions {
        at: Instant::now(),
        version: VERSION,
        settled,
        capture,
    }
}

/// Returns whether the copy is complete after a sample in which the sink has this backlog.
fn measure(progress: &mut Progress, source: Positions, backlog: std::ops::Range<i64>) -> bool {
    let partition = v1::PartitionBacklog {
        topic: "shop.public.orders".to_owned(),
        next: backlog.start,
        end: backlog.end,
        ..Default::default()
    };
    let version = source.version;
    progress.note_positions(source.clone(), None);
    progress.note_offsets(source, vec![partition]);
    progress.is_complete(Some(version))
}

#[test]
fn copy_is_complete_only_once_all_loaded_rows_are_committed() {
    let progress = &mut Progress::default();
    assert!(!measure(progress, source(3, None), 3..3), "the snapshot runs");
    assert!(!measure(progress, source(4, Some(5)), 4..4), "a row is in flight");
    assert!(
        !measure(progress, source(5, Some(5)), 4..5),
        "a row is uncommitted"
    );
    assert!(measure(progress, source(7, Some(5)), 5..7));
    assert!(
        !measure(progress, source(9, Some(9)), 7..9),
        "a backfill ran between two samples"
    );
    assert!(measure(progress, source(9, Some(9)), 9..9));
    let mut withheld = source(9, Some(9));
    withheld.capture.has_withheld = true;
    assert!(!measure(progress, withheld, 9..9));
}

#[test]
fn samples_from_before_a_change_or_resync_prove_nothing() {
    let progress = &mut Progress::default();
    let version = (Epoch(3), Epoch(2));
    assert!(measure(progress, source(9, Some(9)), 9..9));
    assert!(!progress.is_complete(None) && !progress.is_complete(Some(version)));
    assert!(!measure(
        progress,
        Positions {
            version,
            ..source(2, Some(2))
        },
        9..11
    ));
    progress.note_offsets(source(9, Some(9)), Vec::new());
    assert!(!progress.is_complete(Some(version)));
}

#[tokio::test(start_paused = true)]
async fn sink_that_stays_behind_constant_writes_completes_and_shows_its_lag() {
    let progress = &mut Progress::default();
    for second in 0..500 {
        advance(SECOND).await;
        let is_complete = measure(progress, source(100, Some(100)), second..second + 100);
        assert_eq!(is_complete, second >= 100);
        let lag = progress.lag().map(|lag| lag.as_secs());
        assert_eq!(
            lag.map(|lag| (101..120).contains(&lag)),
            is_complete.then_some(true),
            "{lag:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lag_grows_while_the_sink_makes_no_progress() {
    let idle = || v1::TaskPosition {
        backlog: Some(0),
        partitions: 1,
        ..Default::default()
    };
    for (task, seconds) in [
        (Some(idle()), 1),
        (
            Some(v1::TaskPosition {
                backlog: Some(1),
                ..idle()
            }),
            61,
        ),
        (
            Some(v1::TaskPosition {
                backlog: None,
                ..idle()
            }),
            61,
        ),
        (
            Some(v1::TaskPosition {
                partitions: 0,
                ..idle()
            }),
            61,
        ),
        (
            Some(v1::TaskPosition {
                age_ms: 60_000,
                ..idle()
            }),
            60,
        ),
        (None, 61),
    ] {
        let mut progress = Progress::default();
        progress.note_positions(source(5, Some(5)), Some(&[idle()]));
        advance(SECOND * 60).await;
        progress.note_positions(source(6, Some(5)), task.as_ref().map(std::slice::from_ref));
        assert_eq!(progress.lag(), Some(SECOND * seconds), "{task:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_lag_has_a_lower_bound_only_while_the_copy_is_blocked() {
    let mut progress = Progress::default();
    for (is_blocked, expected) in [(true, Some(SECOND)), (true, Some(SECOND * 2)), (false, None)] {
        progress.note_blocked(is_blocked, None);
        advance(SECOND).await;
        assert_eq!((progress.lag(), progress.least_lag()), (None, expected));
    }
}

#[test]
fn tables_have_their_own_states_and_a_removed_table_has_none() {
    let mut progress = Progress::default();
    let mut sample = source(5, None);
    measure(&mut progress, sample.clone(), 5..5);
    let captured = [
        ("a", Some(5), None),
        ("b", Some(6), None),
        ("c", None, None),
        ("d", Some(5), Some("no key")),
    ];
    sample.capture.tables = Vec::from(captured.map(|(name, loaded_at, withheld)| v1::CapturedTable {
        name: format!("public.{name}"),
        rows: 0,
        loaded_at,
        withheld: withheld.map(str::to_owned),
    }));

    let config = ConnectorConfig::from_iter([("topic.prefix", "shop")]);
    let mut target = v1::PipelineTarget::default();
    tables::describe(&config, sample.capture, &progress, &mut target);
    let states: Vec<_> = target.tables.iter().map(|table| table.state.as_str()).collect();
    assert_eq!(states, ["LIVE", "LOADING", "LOADING", "PARKED"]);
    assert_eq!(target.tables[3].reason.as_deref(), Some("no key"));
}

#[tokio::test(start_paused = true)]
async fn remaining_time_follows_the_observed_rate() {
    let start = LoadStart::new(None, 100);
    advance(SECOND * 2).await;
    let start = LoadStart::new(Some(start), 300);
    assert_eq!(start.remaining_ms(300, 1000), Some(7000));
    assert_eq!(start.remaining_ms(300, 200), None, "the estimate was too low");
    assert_eq!(
        LoadStart::new(Some(start), 150).remaining_ms(150, 1000),
        None,
        "the load has restarted"
    );
}

#[test]
fn later_sample_corrects_a_lag_that_was_too_low() {
    let mut progress = Progress::default();
    measure(&mut progress, source(5, Some(5)), 5..5);
    let mut behind = source(6, Some(5));
    behind.capture.lag_ms = Some(600_000);
    measure(&mut progress, behind, 6..6);
    assert!(progress.lag() >= Some(SECOND * 600));
}
