//! The rules for source tasks.

use std::collections::{BTreeMap, BTreeSet};

use super::{Broken, Kafka, check_failures, check_no_overlap};
use crate::calls::scenario::{Boundary, Scenario, Source};
use crate::calls::trace::{Call, Mark, Taken, Thrown, Trace};

/// The expected outcomes of the records of one task instance.
#[derive(Default)]
struct Expected {
    written: BTreeSet<i64>,
    /// Records that are filtered or skipped.
    left_out: BTreeSet<i64>,
    /// Records that are written or not, depending on when an interval ended before the task failed.
    uncertain: BTreeSet<i64>,
    has_failed: bool,
}

pub(super) fn check(scenario: &Scenario, source: &Source, trace: &Trace, kafka: &Kafka, broken: &mut Broken) {
    let is_fatal = |call: &Call| is_fatal(scenario, call);
    check_failures(trace, is_fatal, broken);

    let offsets: BTreeMap<i64, i64> = kafka.written.iter().copied().collect();
    let is_ordered = kafka.written.is_sorted_by(|one, next| one.0 < next.0);
    broken.unless(is_ordered, "records are written once, in order", "see the topic");

    let mut allowed = BTreeSet::new();
    let mut last_written = None;
    for calls in trace.tasks() {
        check_polls(&calls, trace, is_fatal, broken);
        if source.boundary.is_some() {
            check_no_overlap(&calls, "with exactly-once, no calls overlap", broken);
        }
        if calls[0].has_returned() {
            let stored = calls[0].end.as_ref().and_then(|end| end.stored);
            broken.unless(
                stored >= last_written,
                "a task starts after the last written record",
                calls[0],
            );
        }

        let expected = Expected::from_calls(scenario, source, &calls);
        for number in &expected.written {
            let example = format!("record {number}");
            broken.unless(
                offsets.contains_key(number),
                "a polled record is written",
                example,
            );
        }
        if source.acknowledges {
            check_acknowledgements(&calls, &expected, &offsets, broken);
            check_commits(source, &calls, &expected, broken);
        }

        allowed.extend(expected.written.union(&expected.uncertain));
        last_written = allowed
            .iter()
            .copied()
            .rfind(|number| offsets.contains_key(number));
    }

    for number in offsets.keys() {
        let example = format!("record {number}");
        broken.unless(
            allowed.contains(number),
            "an aborted or unsent record is not written",
            example,
        );
    }
}

fn taken(call: &Call) -> &[(Taken, i64)] {
    call.end.as_ref().map_or(&[], |end| &end.taken)
}

fn is_fatal(scenario: &Scenario, call: &Call) -> bool {
    match call.name.as_str() {
        "start" => call.threw().is_some(),
        "poll" => {
            let is_invalid = taken(call).iter().any(|(kind, _)| *kind == Taken::Invalid);
            call.threw() == Some(Thrown::Fatal) || (is_invalid && !scenario.tolerates_errors)
        }
        _ => false,
    }
}

fn check_polls(calls: &[&Call], trace: &Trace, is_fatal: impl Fn(&Call) -> bool, broken: &mut Broken) {
    let mut has_failed = false;
    for call in calls.iter().filter(|call| call.name == "poll") {
        broken.unless(
            !has_failed,
            "a task is not polled after a fatal exception or record",
            call,
        );
        broken.unless(
            trace.state_at(call) != Some(Mark::Paused),
            "a paused task is not polled",
            call,
        );
        has_failed = is_fatal(call);
    }
}

impl Expected {
    fn from_calls(scenario: &Scenario, source: &Source, calls: &[&Call]) -> Self {
        let mut expected = Self {
            has_failed: calls.iter().any(|call| is_fatal(scenario, call)),
            ..Self::default()
        };
        // The records since the last commit, or without exactly-once since the last record.
        let mut open = Vec::new();
        'polls: for call in calls.iter().filter(|call| call.name == "poll") {
            for &(kind, number) in taken(call) {
                if kind == Taken::Invalid && !scenario.tolerates_errors {
                    break 'polls;
                }
                open.push((kind, number));
                if source.boundary.is_none() || kind == Taken::Last {
                    expected.commit(&mut open);
                }
            }

            let ends = call.end.as_ref().and_then(|end| end.ends.as_deref());
            if ends == Some("abort") {
                open.clear();
            } else if ends == Some("commit") || source.boundary == Some(Boundary::Poll) {
                expected.commit(&mut open);
            }
        }

        if source.boundary == Some(Boundary::Interval) && expected.has_failed {
            expected.uncertain = open.iter().map(|(_, number)| *number).collect();
        } else if source.boundary == Some(Boundary::Interval) {
            expected.commit(&mut open);
        }
        if source.boundary.is_some() {
            // Kafka Connect acknowledges a filtered or skipped record only once a later record is written.
            let last_written = expected.written.last().copied();
            expected.left_out.retain(|number| Some(*number) < last_written);
        }
        expected
    }

    fn commit(&mut self, open: &mut Vec<(Taken, i64)>) {
        for (kind, number) in open.drain(..) {
            match kind {
                Taken::Valid | Taken::Last => self.written.insert(number),
                Taken::Dropped | Taken::Invalid => self.left_out.insert(number),
            };
        }
    }
}

/// Checks the acknowledgements that a task has received. `offsets` has the Kafka offset of each written record.
fn check_acknowledgements(
    calls: &[&Call],
    expected: &Expected,
    offsets: &BTreeMap<i64, i64>,
    broken: &mut Broken,
) {
    let is_aborted = |number: i64| {
        let mut later = calls
            .iter()
            .skip_while(|call| taken(call).iter().all(|(_, own)| *own != number));
        later.any(|call| call.has_step("abort")) && !offsets.contains_key(&number)
    };

    let mut acknowledged = BTreeSet::new();
    for call in calls.iter().filter(|call| call.name == "commitRecord") {
        let number = call.number.unwrap_or_default();
        broken.unless(acknowledged.insert(number), "a record is acknowledged once", call);
        if !is_aborted(number) {
            let is_right = call.offset == offsets.get(&number).copied();
            broken.unless(
                is_right,
                "`commitRecord` has the offset of a written record, or none",
                call,
            );
        }
    }

    for number in expected.written.union(&expected.left_out) {
        let rule = "a written or dropped record is acknowledged before `stop`";
        broken.unless(acknowledged.contains(number), rule, format!("record {number}"));
    }
}

fn check_commits(source: &Source, calls: &[&Call], expected: &Expected, broken: &mut Broken) {
    let last_poll = calls.iter().rfind(|call| !taken(call).is_empty());
    let has_final_commit = match source.boundary {
        None => true,
        Some(Boundary::Poll | Boundary::Interval) => !expected.has_failed,
        Some(Boundary::Connector) => false,
    };
    if let Some(poll) = last_poll.filter(|_| has_final_commit) {
        let is_committed = calls
            .iter()
            .any(|call| call.name == "commit" && poll.has_ended_before(call));
        broken.unless(
            is_committed,
            "`commit` follows the last records before `stop`",
            poll,
        );
    }

    if matches!(source.boundary, Some(Boundary::Poll | Boundary::Interval)) {
        let mut unacknowledged = BTreeSet::new();
        for call in calls {
            let valid = taken(call).iter().filter(|(kind, _)| *kind == Taken::Valid);
            unacknowledged.extend(valid.map(|(_, number)| *number));
            unacknowledged.retain(|number| call.number != Some(*number));

            let rule = "with exactly-once, `commit` covers all valid records polled so far";
            broken.unless(call.name != "commit" || unacknowledged.is_empty(), rule, call);
        }
    }
}
