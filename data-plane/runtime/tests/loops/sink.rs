//! Tests of sink tasks: no record is lost, order is preserved, and commits never run ahead of the written records.

use towpath_connect::ConnectorError;
use towpath_runtime::unit::Hold;
use towpath_types::{TargetState, UnitState};

use crate::harness::Harness;

fn appended(harness: &Harness, values: std::ops::Range<i32>) {
    for n in values {
        harness.kafka.append("in", n.to_string());
    }
}

fn numbers(range: std::ops::Range<i32>) -> String {
    range.map(|n| n.to_string()).collect::<Vec<_>>().join(" ")
}

#[tokio::test(start_paused = true)]
async fn records_are_put_in_order_and_committed_at_the_end() {
    let mut harness = Harness::new("sink-all");
    harness.kafka.limit_batches(7);
    appended(&harness, 0..40);
    harness.start_sink();
    harness
        .until("all are taken", |h| h.taken() == numbers(0..40))
        .await;
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-all", "in") == Some(40)
        })
        .await;
    harness.stop().await;
    let events = harness.events();
    assert_eq!(events.first().map(String::as_str), Some("open 1"));
    assert_eq!(events[events.len() - 2..], ["close 1", "stop"]);
}

#[tokio::test(start_paused = true)]
async fn retriable_put_error_redelivers_the_same_batch() {
    let mut harness = Harness::new("sink-again");
    harness.kafka.limit_batches(3);
    harness
        .script
        .with(|s| s.put_errors = (0..4).map(|_| ConnectorError::retriable("away")).collect());
    appended(&harness, 0..9);
    harness.start_sink();
    harness
        .until("all are taken", |h| h.taken() == numbers(0..9))
        .await;
    let puts: Vec<String> = harness
        .events()
        .into_iter()
        .filter(|e| e.starts_with("put"))
        .collect();
    assert_eq!(
        puts,
        ["put 0 1 2"; 5]
            .iter()
            .chain(&["put 3 4 5", "put 6 7 8"])
            .copied()
            .collect::<Vec<_>>()
    );
    harness.stop().await;
}

fn put_sizes(harness: &Harness) -> Vec<usize> {
    let events = harness.events();
    let puts = events.iter().filter_map(|event| event.strip_prefix("put "));
    puts.map(|values| values.split(' ').count()).collect()
}

#[tokio::test(start_paused = true)]
async fn batches_grow_with_the_backlog_of_a_sink_that_accepts_large_ones() {
    let mut harness = Harness::new("sink-grows");
    harness.kafka.limit_batches(2);
    harness.script.with(|s| s.accepts_large_batches = true);
    appended(&harness, 0..100);
    harness.start_sink();

    harness
        .until("all are taken", |h| h.taken() == numbers(0..100))
        .await;
    harness.stop().await;
    assert_eq!(put_sizes(&harness), [2, 4, 8, 16, 32, 32, 6]);
}

#[tokio::test(start_paused = true)]
async fn declined_large_batch_fails_and_commits_like_batches_of_the_default_size() {
    let mut harness = Harness::new("sink-declines");
    harness.kafka.limit_batches(2);
    harness.script.with(|s| {
        s.accepts_large_batches = true;
        s.refused = ["10".to_owned()].into();
    });
    appended(&harness, 0..100);
    harness.start_sink();

    harness
        .until("the task has stopped", |h| {
            h.events().contains(&"stop".to_owned())
        })
        .await;
    assert_eq!(put_sizes(&harness), [2, 4, 8, 2, 2, 2]);
    assert_eq!(harness.kafka.pauses(), 0);
    assert_eq!(harness.taken(), numbers(0..10));
    assert_eq!(harness.kafka.committed("connect-sink-declines", "in"), Some(10));
}

#[tokio::test(start_paused = true)]
async fn parts_of_a_declined_batch_are_retried_and_later_batches_stay_small() {
    let mut harness = Harness::new("sink-parts");
    harness.kafka.limit_batches(2);
    harness.script.with(|s| s.accepts_large_batches = true);
    appended(&harness, 0..2);
    harness.start_sink();
    harness
        .until("two are taken", |h| h.taken() == numbers(0..2))
        .await;

    harness
        .script
        .with(|s| s.put_errors = (0..2).map(|_| ConnectorError::retriable("down")).collect());
    appended(&harness, 2..12);
    harness
        .until("all are taken", |h| h.taken() == numbers(0..12))
        .await;

    harness.stop().await;
    assert_eq!(put_sizes(&harness), [2, 4, 2, 2, 2, 2, 2, 2]);
    assert_eq!(harness.kafka.committed("connect-sink-parts", "in"), Some(12));
}

#[tokio::test(start_paused = true)]
async fn seek_in_a_retriable_put_replaces_the_batch() {
    let mut harness = Harness::new("sink-seek-retry");
    harness.script.with(|s| {
        (s.seek_to, s.seek_in_put) = (Some(4), Some(1));
        s.put_errors = vec![ConnectorError::retriable("the target was restored")];
    });
    appended(&harness, 0..6);
    harness.start_sink();
    harness
        .until("records are taken", |h| !h.taken().is_empty())
        .await;
    harness.stop().await;
    assert_eq!(harness.taken(), numbers(1..6));
}

#[tokio::test(start_paused = true)]
async fn seek_in_the_last_put_moves_the_final_commit_back() {
    let mut harness = Harness::new("sink-seek-stop");
    harness
        .script
        .with(|s| (s.seek_in_put, s.put_duration) = (Some(1), std::time::Duration::from_secs(2)));
    appended(&harness, 0..6);
    harness.start_sink();
    harness
        .until("the put has begun", |h| {
            h.script.with(|s| s.seek_in_put.is_none())
        })
        .await;
    harness.stop().await;
    assert_eq!(harness.kafka.committed("connect-sink-seek-stop", "in"), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_revoked_partition_is_committed_before_it_is_closed() {
    let mut harness = Harness::new("sink-revoked");
    appended(&harness, 0..5);
    harness.start_sink();
    harness
        .until("all are taken", |h| h.taken() == numbers(0..5))
        .await;
    harness.script.with(|s| s.events.clear());
    harness.kafka.rebalance();
    harness
        .until("it is opened again", |h| {
            h.events().contains(&"open 1".to_owned())
        })
        .await;
    let events: Vec<String> = harness.events();
    assert_eq!(events[..3], ["pre_commit", "close 1", "open 1"]);
    assert_eq!(harness.kafka.committed("connect-sink-revoked", "in"), Some(5));
    harness.stop().await;
    assert_eq!(harness.taken(), numbers(0..5), "nothing came twice");
}

#[tokio::test(start_paused = true)]
async fn commit_is_limited_to_the_offsets_from_pre_commit() {
    let mut harness = Harness::new("sink-written");
    harness.script.with(|s| s.written_up_to = Some(3));
    appended(&harness, 0..10);
    harness.start_sink();
    harness
        .until("all are taken", |h| h.taken() == numbers(0..10))
        .await;
    harness
        .until("the written part is committed", |h| {
            h.kafka.committed("connect-sink-written", "in") == Some(3)
        })
        .await;
    harness.crash().await;
    harness.script.with(|s| {
        s.written_up_to = None;
        s.taken.clear();
    });
    harness.start_sink();
    harness
        .until("the rest comes again", |h| h.taken() == numbers(3..10))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_pre_commit_rewinds_to_the_last_committed_offset() {
    let mut harness = Harness::new("sink-rewind");
    appended(&harness, 0..4);
    harness.start_sink();
    harness
        .until("a commit is made", |h| {
            h.kafka.committed("connect-sink-rewind", "in") == Some(4)
        })
        .await;
    harness.script.with(|s| {
        s.pre_commit_errors
            .push(ConnectorError::retriable("flush failed"));
    });
    appended(&harness, 4..6);
    harness
        .until("they came again", |h| {
            h.taken() == format!("{} 4 5", numbers(0..6))
        })
        .await;
    harness
        .until("all is committed", |h| {
            h.kafka.committed("connect-sink-rewind", "in") == Some(6)
        })
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn sink_recovers_from_retriable_put_and_pre_commit_errors() {
    let mut harness = Harness::new("sink-rewind-paused");
    appended(&harness, 0..2);
    harness.start_sink();
    harness
        .until("a commit is made", |h| {
            h.kafka.committed("connect-sink-rewind-paused", "in") == Some(2)
        })
        .await;
    harness.script.with(|s| {
        s.put_errors = (0..9).map(|_| ConnectorError::retriable("away")).collect();
        s.pre_commit_errors
            .push(ConnectorError::retriable("flush failed"));
    });
    appended(&harness, 2..4);
    harness
        .until("all is committed", |h| {
            h.kafka.committed("connect-sink-rewind-paused", "in") == Some(4)
        })
        .await;
    assert!(harness.script.with(|s| s.pre_commit_errors.is_empty()));
    assert_eq!(harness.taken(), numbers(0..4));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_pre_commit_rewinds_to_the_start_without_committed_offsets() {
    let mut harness = Harness::new("sink-rewind-begin");
    harness.script.with(|s| {
        s.pre_commit_errors
            .push(ConnectorError::retriable("flush failed"));
    });
    appended(&harness, 0..4);
    harness.start_sink();
    harness
        .until("they came again", |h| {
            h.taken() == format!("{0} {0}", numbers(0..4))
        })
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn non_retriable_put_error_fails_the_task_with_a_trace_and_no_data_loss() {
    let mut harness = Harness::new("sink-fails");
    appended(&harness, 0..3);
    harness.start_sink();
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-fails", "in") == Some(3)
        })
        .await;
    harness.script.with(|s| {
        s.put_errors
            .push(ConnectorError::external("the index is read-only"));
    });
    appended(&harness, 3..6);
    harness
        .until("the task has failed", |h| {
            h.last_state() == Some(UnitState::Failed)
        })
        .await;
    assert!(
        harness
            .trace()
            .starts_with("org.apache.kafka.connect.errors.ConnectException: Exiting WorkerSinkTask")
    );
    assert!(harness.trace().contains("the index is read-only"));
    assert_eq!(harness.kafka.committed("connect-sink-fails", "in"), Some(3));
    harness.stop().await;
    harness.start_sink();
    harness
        .until("a restart takes them", |h| h.taken() == numbers(0..6))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn fenced_task_restarts_if_still_assigned() {
    let mut harness = Harness::new("sink-fenced");
    appended(&harness, 0..3);
    harness.start_sink();
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-fenced", "in") == Some(3)
        })
        .await;
    harness.kafka.fence_members();
    appended(&harness, 3..6);
    harness
        .until("the others are committed", |h| {
            h.kafka.committed("connect-sink-fenced", "in") == Some(6)
        })
        .await;
    assert_eq!(harness.taken(), numbers(0..6));
    assert_eq!(harness.trace(), "");
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn task_fenced_while_opening_partitions_restarts() {
    let mut harness = Harness::new("sink-fenced-opening");
    appended(&harness, 0..3);
    harness.start_sink();
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-fenced-opening", "in") == Some(3)
        })
        .await;
    harness.kafka.fence_at_rebalance();
    appended(&harness, 3..6);
    harness
        .until("the others are committed", |h| {
            h.kafka.committed("connect-sink-fenced-opening", "in") == Some(6)
        })
        .await;
    assert_eq!(harness.trace(), "");
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn fenced_task_fails_without_consuming_if_revoked() {
    let mut harness = Harness::new("sink-over");
    appended(&harness, 0..3);
    harness.start_sink();
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-over", "in") == Some(3)
        })
        .await;
    harness.store.refuse_commits();
    harness.kafka.fence_members();
    appended(&harness, 3..6);
    harness
        .until("the task has failed", |h| {
            h.last_state() == Some(UnitState::Failed)
        })
        .await;
    let trace = harness.trace();
    assert!(
        trace.contains("Cannot start sink task sink-over-0 as it has already been revoked from this worker"),
        "{trace}"
    );
    assert_eq!(harness.taken(), numbers(0..3));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn partitions_open_only_after_committed_offsets_are_fetched() {
    let mut harness = Harness::new("sink-unknown");
    appended(&harness, 0..3);
    harness.start_sink();
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-unknown", "in") == Some(3)
        })
        .await;
    harness.kafka.hide_committed(true);
    harness.kafka.rebalance();
    appended(&harness, 3..6);
    harness
        .until("the partition has gone", |h| {
            h.events().iter().any(|e| e == "close 1")
        })
        .await;
    harness.units.set_target(&harness.unit(), TargetState::Paused);
    harness
        .until("it is paused meanwhile", |h| {
            h.last_state() == Some(UnitState::Paused)
        })
        .await;
    harness.units.set_target(&harness.unit(), TargetState::Running);
    harness
        .until("it goes on waiting", |h| {
            h.last_state() == Some(UnitState::Running)
        })
        .await;
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert_eq!(harness.taken(), numbers(0..3));
    let opened = |h: &Harness| h.events().iter().filter(|e| *e == "open 1").count();
    assert_eq!(opened(&harness), 1, "a task is told when they can be read");
    harness.kafka.hide_committed(false);
    harness
        .until("the others are committed", |h| {
            h.kafka.committed("connect-sink-unknown", "in") == Some(6)
        })
        .await;
    assert_eq!(harness.taken(), numbers(0..6));
    assert_eq!(opened(&harness), 2);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn held_topic_waits_through_pauses_and_rebalances_while_others_continue() {
    let mut harness = Harness::new("sink-held");
    harness.start_sink_with(&[("topics", "in,other")]);
    harness.kafka.append("in", "a");
    harness.until("the first record", |h| h.taken() == "a").await;

    let mut hold = Hold {
        topics: vec!["in".into()],
        is_suspended: false,
    };
    harness.units.set_hold(&harness.unit(), &hold);
    harness.kafka.append("in", "b");
    harness.kafka.append("other", "c");
    harness
        .until("the other topic", |h| h.taken().ends_with('c'))
        .await;

    for (target, state) in [
        (TargetState::Paused, UnitState::Paused),
        (TargetState::Running, UnitState::Running),
    ] {
        harness.units.set_target(&harness.unit(), target);
        harness
            .until("the state", |h| h.last_state() == Some(state))
            .await;
    }
    harness.kafka.rebalance();
    harness.kafka.append("other", "d");
    harness
        .until("the other topic", |h| h.taken().ends_with('d'))
        .await;
    assert!(!harness.taken().contains('b'), "{}", harness.taken());

    hold.is_suspended = true;
    harness.units.set_hold(&harness.unit(), &hold);
    harness
        .until("the held record", |h| h.taken().ends_with('b'))
        .await;
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn task_can_be_stopped_while_fetching_committed_offsets() {
    let mut harness = Harness::new("sink-no-answer");
    appended(&harness, 0..3);
    harness.kafka.hide_committed(true);
    harness.start_sink();
    harness
        .until("it runs", |h| h.last_state() == Some(UnitState::Running))
        .await;
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    harness.stop().await;
    assert_eq!(harness.trace(), "");
    assert_eq!(harness.events(), ["close 0", "stop"]);
}

#[tokio::test(start_paused = true)]
async fn sink_managed_offsets_set_the_start_position() {
    let mut harness = Harness::new("sink-own-offsets");
    harness.script.with(|s| s.seek_to = Some(2));
    appended(&harness, 0..6);
    harness.start_sink();
    harness
        .until("all are committed", |h| {
            h.kafka.committed("connect-sink-own-offsets", "in") == Some(6)
        })
        .await;
    assert_eq!(harness.taken(), numbers(2..6));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn retriable_open_error_is_retried_without_a_task_restart() {
    let mut harness = Harness::new("sink-open-away");
    harness
        .script
        .with(|s| s.open_errors = (0..3).map(|_| ConnectorError::retriable("away")).collect());
    appended(&harness, 0..3);
    harness.start_sink_with(&[("restart.policy", "none")]);
    harness
        .until("all are taken", |h| h.taken() == numbers(0..3))
        .await;
    assert_eq!(harness.script.with(|s| s.starts), 1);
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn failed_offset_commit_is_retried_later() {
    let mut harness = Harness::new("sink-commit");
    harness.kafka.fail_commits(true);
    appended(&harness, 0..3);
    harness.start_sink();
    harness
        .until("all are taken", |h| h.taken() == numbers(0..3))
        .await;
    harness
        .until("a commit was tried", |h| {
            h.events().iter().filter(|e| *e == "pre_commit").count() > 2
        })
        .await;
    assert_eq!(harness.kafka.committed("connect-sink-commit", "in"), None);
    harness.kafka.fail_commits(false);
    harness
        .until("it is made up for", |h| {
            h.kafka.committed("connect-sink-commit", "in") == Some(3)
        })
        .await;
    assert_eq!(harness.last_state(), Some(UnitState::Running));
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn task_context_shows_a_pause() {
    let mut harness = Harness::new("sink-context-pause");
    harness.script.with(|s| s.keeps_contexts = true);
    appended(&harness, 0..1);
    harness.start_sink();
    harness
        .until("a record is taken", |h| !h.taken().is_empty())
        .await;
    let context = harness.script.with(|s| s.sink_context.take()).unwrap();
    for (target, state) in [
        (TargetState::Paused, UnitState::Paused),
        (TargetState::Running, UnitState::Running),
    ] {
        harness.units.set_target(&harness.unit(), target);
        harness
            .until("the new state", |h| h.last_state() == Some(state))
            .await;
        assert_eq!(context.is_paused_by_user(), state == UnitState::Paused);
    }
    drop(context);
    harness.stop().await;
}
