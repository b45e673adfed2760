//! The rules that Kafka Connect's calls obey. This file has the rules for connectors, and those that apply to all
//! tasks.

mod sink;
mod source;

use std::collections::BTreeSet;

pub(super) use self::sink::{key_of, open_partitions, unwritten};
use super::scenario::{Kind, Scenario};
use super::trace::{Call, Mark, Position, Trace};

/// What Kafka has after a scenario.
#[derive(Default)]
pub(super) struct Kafka {
    /// The number and the offset of each committed record of a source.
    pub(super) written: Vec<(i64, i64)>,
    /// The records that a sink must write.
    pub(super) fed: BTreeSet<Position>,
    /// The keys in a sink's DLQ.
    pub(super) dead_letters: BTreeSet<String>,
}

/// The broken rules, each with its first example.
#[derive(Default)]
struct Broken(Vec<(&'static str, String)>);

impl Broken {
    fn unless(&mut self, holds: bool, rule: &'static str, example: impl std::fmt::Display) {
        if !holds && self.0.iter().all(|(known, _)| *known != rule) {
            self.0.push((rule, example.to_string()));
        }
    }
}

pub(super) fn broken(scenario: &Scenario, trace: &Trace, kafka: &Kafka) -> Vec<String> {
    let mut broken = Broken::default();
    check_connectors(trace, &mut broken);
    for calls in trace.tasks() {
        check_task(&calls, trace, &mut broken);
    }
    match &scenario.kind {
        Kind::Source(source) => source::check(scenario, source, trace, kafka, &mut broken),
        Kind::Sink(sink) => sink::check(scenario, sink, trace, kafka, &mut broken),
    }

    let rules = broken.0.into_iter();
    rules
        .map(|(rule, example)| format!("{rule} ({example})"))
        .collect()
}

fn check_connectors(trace: &Trace, broken: &mut Broken) {
    let instances = trace.connectors();
    for calls in &instances {
        let mut is_started = false;
        for call in calls.iter().filter(|call| call.name != "taskConfigs") {
            // Unlike Kafka Connect, Towpath also stops a connector whose `start` has thrown. Both are allowed.
            let is_start = call.name == "connectorStart";
            broken.unless(
                is_start != is_started,
                "a connector's `start` and `stop` alternate",
                call,
            );
            broken.unless(
                call.has_own_loader,
                "a connector runs with its class loader",
                call,
            );
            is_started = is_start;
        }
    }

    // Skip the remaining checks if a connector failed, because it is then replaced, as is one whose start is cancelled.
    let calls = || instances.iter().flatten();
    if calls().any(|call| call.threw().is_some() || call.has_step("raise")) {
        return;
    }
    for (line, _) in trace.marks.iter().filter(|(_, mark)| *mark == Mark::Resuming) {
        let starts = calls().filter(|call| call.name == "connectorStart" && call.line > *line);
        if let Some(start) = starts.min_by_key(|call| call.line) {
            let is_old = calls().any(|call| call.instance == start.instance && call.line < *line);
            broken.unless(is_old, "a resumed connector is the same instance", start);
        }
    }
}

fn check_task(calls: &[&Call], trace: &Trace, broken: &mut Broken) {
    // Ignore `commit` when finding the last call, because Kafka Connect's periodic `commit` has its own thread, and can
    // be late.
    let first = calls[0];
    let last = calls.iter().rfind(|call| call.name != "commit").unwrap_or(&first);
    let count = |name: &str| calls.iter().filter(|call| call.name == name).count();
    broken.unless(
        first.name == "start" && count("start") == 1,
        "`start` is the first call",
        first,
    );
    broken.unless(
        last.name == "stop" && count("stop") == 1,
        "`stop` is the last call",
        last,
    );
    broken.unless(
        first.has_own_config != Some(false),
        "`configs` returns the task's configuration",
        first,
    );

    let is_paused = matches!(trace.state_at(first), Some(Mark::Paused | Mark::Stopped));
    broken.unless(!is_paused, "a paused task is not started", first);
    if first.threw().is_some() {
        let is_only_stopped = calls.iter().all(|call| call.is(&["start", "stop", "commit"]));
        broken.unless(
            is_only_stopped,
            "a task whose `start` has thrown is only stopped",
            first,
        );
    }

    let own_thread: Vec<&Call> = calls
        .iter()
        .filter(|call| !call.is(&["commit", "commitRecord"]))
        .copied()
        .collect();
    check_no_overlap(
        &own_thread,
        "a task's calls, except its commits, never overlap",
        broken,
    );
    for call in own_thread {
        broken.unless(
            call.thread == first.thread,
            "a task's calls have one thread",
            call,
        );
        broken.unless(call.has_own_loader, "a task runs with its class loader", call);
    }
}

fn check_no_overlap(calls: &[&Call], rule: &'static str, broken: &mut Broken) {
    for pair in calls.windows(2) {
        broken.unless(pair[0].has_ended_before(pair[1]), rule, pair[1]);
    }
}

/// Checks that tasks fail only after a call that `is_fatal`.
fn check_failures(trace: &Trace, is_fatal: impl Fn(&Call) -> bool, broken: &mut Broken) {
    for (line, _) in trace.marks.iter().filter(|(_, mark)| *mark == Mark::TaskFailed) {
        let has_cause = trace.calls.iter().any(|call| call.line < *line && is_fatal(call));
        broken.unless(
            has_cause,
            "other exceptions do not fail a task",
            format!("line {line}"),
        );
    }
}
