//! The rules for sink tasks.

use std::collections::{BTreeMap, BTreeSet};

use super::{Broken, Kafka, check_failures};
use crate::calls::scenario::{Action, Scenario, Sink, Variant};
use crate::calls::trace::{Call, Mark, Position, Thrown, Trace};
use crate::systems::Scripted;

/// The partition that the task seeks and pauses.
const BUSY: i32 = 0;

pub(super) fn check(scenario: &Scenario, sink: &Sink, trace: &Trace, kafka: &Kafka, broken: &mut Broken) {
    check_failures(trace, is_fatal, broken);
    for calls in trace.tasks() {
        check_partitions(&calls, broken);
        // After a dead letter has failed, Kafka Connect skips the task's last `preCommit` and `close`.
        if sink.variant != Variant::FullDeadLetters {
            check_closes(&calls, !scenario.has_action(Action::Scale), broken);
        }
        check_retries(&calls, broken);
        check_pauses(&calls, trace, broken);
        check_order(&calls, sink, broken);
        check_commit_rate(&calls, trace, broken);
    }

    for position in unwritten(sink, trace, &kafka.fed) {
        broken.unless(false, "every record is written", key_of(position));
    }
    check_dead_letters(sink, trace, kafka, broken);
}

pub(in crate::calls) fn key_of((partition, offset): Position) -> String {
    format!("{partition}@{offset}")
}

/// Returns the partitions that a task has open after these calls.
pub(in crate::calls) fn open_partitions(calls: &[&Call]) -> BTreeSet<i32> {
    let mut open = BTreeSet::new();
    calls.iter().for_each(|call| follow(&mut open, call));
    open
}

fn follow(open: &mut BTreeSet<i32>, call: &Call) {
    match call.name.as_str() {
        "open" => open.extend(&call.partitions),
        "close" => open.retain(|partition| !call.partitions.contains(partition)),
        _ => {}
    }
}

/// Returns the `fed` records that a buffering sink would not have written. Such a sink writes in `preCommit`, or in the
/// `close` that follows. It drops its buffer if `preCommit` throws, and when a partition closes.
pub(in crate::calls) fn unwritten(
    sink: &Sink,
    trace: &Trace,
    fed: &BTreeSet<Position>,
) -> BTreeSet<Position> {
    let mut unwritten = fed.clone();
    unwritten.retain(|(_, offset)| !sink.is_invalid(*offset));

    for calls in trace.tasks() {
        let mut buffer: BTreeSet<Position> = BTreeSet::new();
        for pair in calls.windows(2) {
            let call = pair[0];
            let next = pair[1];
            let is_of_call = |(partition, _): &Position| call.partitions.contains(partition);
            match (call.name.as_str(), call.has_returned()) {
                ("put", true) => buffer.extend(&call.records),
                ("preCommit", true) if next.name != "close" || next.has_returned() => {
                    unwritten.retain(|position| !(buffer.contains(position) && is_of_call(position)));
                }
                ("preCommit", false) | ("close", true) => buffer.retain(|position| !is_of_call(position)),
                _ => {}
            }
        }
    }
    unwritten
}

fn is_fatal(call: &Call) -> bool {
    match (call.name.as_str(), call.threw()) {
        ("put", Some(thrown)) => thrown != Thrown::Retriable,
        ("start" | "open" | "close", thrown) => thrown.is_some(),
        _ => false,
    }
}

fn check_partitions(calls: &[&Call], broken: &mut Broken) {
    let mut open = BTreeSet::new();
    let mut has_failed = false;
    for (index, call) in calls.iter().enumerate() {
        if call.is(&["open", "put", "emptyPut"]) {
            broken.unless(
                !has_failed,
                "a failed task is only flushed, closed and stopped",
                call,
            );
        }
        has_failed |= is_fatal(call);

        match call.name.as_str() {
            "open" => {
                let is_new = !call.partitions.is_empty() && call.partitions.is_disjoint(&open);
                broken.unless(is_new, "`open` gets partitions that are not open", call);
                broken.unless(
                    call.partitions.is_subset(&call.assignment),
                    "`assignment` is current",
                    call,
                );
            }
            "put" | "emptyPut" => {
                let is_open = call.records.iter().all(|(partition, _)| open.contains(partition));
                broken.unless(is_open, "`put` gets records of open partitions", call);
                broken.unless(call.assignment == open, "`assignment` is current", call);
            }
            "preCommit" if calls.get(index + 1).is_some_and(|next| next.name != "close") => {
                broken.unless(
                    call.partitions == open,
                    "`preCommit` gets all open partitions",
                    call,
                );
            }
            "close" => broken.unless(!call.partitions.is_empty(), "`close` gets partitions", call),
            _ => {}
        }
        follow(&mut open, call);
    }
}

fn check_closes(calls: &[&Call], is_only_task: bool, broken: &mut Broken) {
    let last = calls[calls.len() - 1];
    broken.unless(
        open_partitions(calls).is_empty(),
        "all partitions are closed before `stop`",
        last,
    );

    for pair in calls.windows(2) {
        let before = pair[0];
        let call = pair[1];
        if call.name == "close" {
            let is_flushed = before.name == "preCommit" && before.partitions == call.partitions;
            broken.unless(
                is_flushed,
                "`preCommit` precedes `close`, with the same partitions",
                call,
            );
        }
        if call.name == "stop" && before.name == "close" && is_only_task {
            broken.unless(
                call.assignment == before.partitions,
                "`assignment` is unchanged in `stop`",
                call,
            );
        }
    }
}

fn check_retries(calls: &[&Call], broken: &mut Broken) {
    let has_timeout = calls.iter().any(|call| call.has_step("timeout"));
    let mut rejected: Option<&Call> = None;
    let mut tries_since_commit = 0;
    for call in calls {
        match call.name.as_str() {
            "put" | "emptyPut" => {
                let is_same = rejected.is_none_or(|rejected| rejected.records == call.records);
                broken.unless(is_same, "a rejected batch is put again", call);

                tries_since_commit += usize::from(rejected.is_some());
                let rule = "without a timeout, a rejected batch waits for the next commit";
                broken.unless(has_timeout || tries_since_commit <= 2, rule, call);
                rejected = (call.threw() == Some(Thrown::Retriable)).then_some(call);
            }
            "preCommit" => tries_since_commit = 0,
            "close" => rejected = None,
            _ => {}
        }
    }
}

/// Returns each `put` that has new records, rather than those of a rejected batch.
fn new_puts<'c>(calls: &[&'c Call]) -> impl Iterator<Item = &'c Call> {
    let puts: Vec<&Call> = calls
        .iter()
        .filter(|call| call.is(&["put", "emptyPut"]))
        .copied()
        .collect();
    let mut rejected: &[Position] = &[];
    puts.into_iter().filter(move |call| {
        let is_new = !call.records.iter().all(|record| rejected.contains(record));
        rejected = if call.has_returned() { &[] } else { &call.records };
        is_new
    })
}

fn check_pauses(calls: &[&Call], trace: &Trace, broken: &mut Broken) {
    for put in new_puts(calls) {
        broken.unless(
            trace.state_at(put) != Some(Mark::Paused),
            "a paused task gets no records",
            put,
        );

        let mut is_paused = false;
        for call in calls.iter().take_while(|call| call.line < put.line) {
            // A pause survives a rebalance only if the task gets the partition back.
            is_paused &= call.name != "open" || call.assignment.contains(&BUSY);
            is_paused = call
                .end
                .as_ref()
                .and_then(|end| end.is_paused)
                .unwrap_or(is_paused);
        }
        let has_busy = put.records.iter().any(|(partition, _)| *partition == BUSY);
        broken.unless(
            !(is_paused && has_busy),
            "a paused partition delivers no records",
            put,
        );
    }
}

fn check_order(calls: &[&Call], sink: &Sink, broken: &mut Broken) {
    let new_puts: BTreeSet<usize> = new_puts(calls).map(|put| put.line).collect();
    // The next offset of each partition for which that is known.
    let mut next: BTreeMap<i32, i64> = BTreeMap::new();
    for call in calls {
        if call.name == "close" || (call.name == "preCommit" && !call.has_returned()) {
            next.retain(|partition, _| !call.partitions.contains(partition));
        }

        for &(partition, offset) in call.records.iter().filter(|_| new_puts.contains(&call.line)) {
            let expected = next.insert(partition, offset + 1);
            let expected = expected.map(|expected| expected + i64::from(sink.is_invalid(expected)));
            let rule = "records continue after the previous one, or at the sought offset";
            broken.unless(expected.is_none_or(|expected| expected == offset), rule, call);
        }
        next.extend(call.end.iter().filter_map(|end| Some((BUSY, end.sought?))));
    }
}

fn check_commit_rate(calls: &[&Call], trace: &Trace, broken: &mut Broken) {
    let first = calls[0];
    let last = calls[calls.len() - 1];
    let is_request = |call: &Call| {
        let is_honored = call.name != "preCommit" && call.has_step("requestCommit");
        is_honored || call.has_step("requestCommitLater") || call.name == "close"
    };
    let requests = calls.iter().filter(|call| is_request(call)).count() + trace.marks.len();

    let periodic = (last.ms - first.ms) / Scripted::COMMIT_INTERVAL_MS + 2;
    let commits = calls.iter().filter(|call| call.name == "preCommit").count();
    let rule = "a commit request during `preCommit` causes no further commit";
    broken.unless(
        commits as u64 <= periodic + requests as u64,
        rule,
        format!("{commits} commits"),
    );
}

fn check_dead_letters(sink: &Sink, trace: &Trace, kafka: &Kafka, broken: &mut Broken) {
    for call in &trace.calls {
        let Some(end) = &call.end else { continue };
        let Some(key) = &end.reported else { continue };

        let is_written = kafka.dead_letters.contains(key);
        if end.is_report_written {
            broken.unless(
                is_written,
                "a report's future completes only with its dead letter",
                call,
            );
        } else if sink.variant == Variant::DeadLetters {
            broken.unless(is_written, "a reported record has a dead letter", call);
        }
    }

    for position in kafka.fed.iter().filter(|(_, offset)| sink.is_invalid(*offset)) {
        let key = key_of(*position);
        broken.unless(
            kafka.dead_letters.contains(&key),
            "an invalid record has a dead letter",
            key,
        );
    }
}
