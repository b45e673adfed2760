//! Turns a worker's report into log entries. They hold only what has changed, so a repeated report writes nothing.

use std::collections::BTreeSet;

use towpath_state::{
    Change, ClusterState, Connector, GapScope, LossChange, LossStep, LossText, Losses, Notes, Notice,
    TaskTopics,
};
use towpath_types::{ConnectorName, TaskNumber, UnitId, WorkerId};
use towpath_wire::parts::parts;
use towpath_wire::v1;

use super::advice::is_cdc_source;
use super::holds::TRUNCATION;
use super::{mirrors, omissions};
use crate::health::{MAX_TEXT_BYTES, truncated};

/// The maximum length of a cause, code, key, table or topic.
const MAX_NAME_BYTES: usize = 512;
/// The approximate size of a gap in a log entry, without its name.
const GAP_BYTES: usize = 50;
/// The maximum size of a note's key and value. A larger value removes the note.
const MAX_NOTE_BYTES: usize = 4096;

/// Returns the changes to log, in order. The epoch is not checked, because a loss is real even if its task has ended.
pub(crate) fn changes_for_report(
    state: &ClusterState,
    worker: &WorkerId,
    unit: &UnitId,
    mut report: v1::GapReport,
) -> Vec<Change> {
    let name = unit.connector_name();
    let task = unit.task_number();
    let Some(connector) = state.connector(name.as_str()) else {
        return Vec::new();
    };

    let leaving = || {
        state
            .leaving()
            .find(|(id, _)| *id == unit)
            .map(|(_, owner)| owner)
    };
    if state
        .owner_of(unit)
        .or_else(leaving)
        .is_some_and(|owner| owner != worker)
    {
        // Ignore the previous worker's lists, because the task's new worker may already have sent newer ones.
        report.tracked = Vec::new();
        report.lists_all_tracked = false;
        report.notes.clear();
        // Record late writes only for CDC sources. Other sources promise only at-least-once delivery, and no
        // verification could clear their gap.
        let epoch = report.late_writer_epoch.filter(|_| is_cdc_source(connector));
        report
            .detected
            .extend(epoch.map(|epoch| late_writes(worker, epoch)));
    }

    let for_mirrors = |group: &mut v1::GapGroup| group.is_for_mirrors;
    let mut passed_on: Vec<_> = report.detected.extract_if(.., for_mirrors).collect();
    passed_on.extend(report.tracked.extract_if(.., for_mirrors));
    let omitted = passed_on
        .iter()
        .flat_map(|group| omissions::notes(state, (name, connector), group));
    report.notes.extend(omitted);

    let known = &connector.losses;
    let detected = report.detected.iter().map(|group| (group, false));
    let groups = detected.chain(report.tracked.iter().map(|group| (group, true)));
    let mut steps = groups
        .flat_map(|(group, is_tracked)| openings(known, group, task, is_tracked))
        .collect::<Vec<_>>();

    // Remove gaps after opening the new ones, so that the connector is not healthy in between if a gap only changes its
    // cause.
    let ids = repaired(known, &report, task);
    steps.extend((!ids.is_empty()).then_some(LossStep::Remove { ids }));
    // Change the notes after the gaps, so that a crash in between leaves the note from which a task detects them again.
    steps.extend(changed_notes(&connector.notes, report.notes));

    let is_detection = |step: &LossStep| {
        matches!(
            step,
            LossStep::Open {
                is_tracked: false,
                ..
            }
        )
    };
    let own = steps
        .into_iter()
        .map(|step| loss_change(name, is_detection(&step), step));
    let others = passed_on
        .iter()
        .flat_map(|group| changes_for_mirrors(state, connector, group));
    others.chain(own).collect()
}

/// Returns the changes to log before a task's topics are recorded.
pub(crate) fn changes_for_topics(state: &ClusterState, used: &TaskTopics) -> Vec<Change> {
    let name = used.unit.connector_name();
    let Some(sink) = state
        .connector(name.as_str())
        .filter(|sink| mirrors::is_mirror(sink))
    else {
        return Vec::new();
    };

    let new = used.topics.iter().filter(|topic| !sink.topics.contains(*topic));
    let group = omissions::gaps_in(state, &new.cloned().collect());
    let steps = openings(&sink.losses, &group, None, false);
    steps
        .into_iter()
        .map(|step| loss_change(name, true, step))
        .collect()
}

fn loss_change(connector: &ConnectorName, has_notice: bool, step: LossStep) -> Change {
    let mut notices = Vec::new();
    if let (true, LossStep::Open { text, .. }) = (has_notice, &step) {
        notices.push(Notice::for_connector(
            "LOSS_DETECTED",
            connector,
            text.message.clone(),
        ));
    }
    let connector = connector.clone();
    let changes = vec![LossChange { connector, step }];
    Change::Losses { changes, notices }
}

/// Opens a source's gaps in the sinks that apply its deletes.
fn changes_for_mirrors(state: &ClusterState, source: &Connector, group: &v1::GapGroup) -> Vec<Change> {
    let mut changes = Vec::new();
    for (name, sink) in mirrors::sinks(state, source) {
        let notes = (group.cause == TRUNCATION).then(|| mirrors::table_notes(source, sink, &group.gaps));
        let notes = notes.filter(|notes| !notes.is_empty());
        changes.extend(notes.map(|notes| loss_change(name, false, LossStep::SetNotes(notes))));

        let group = v1::GapGroup {
            gaps: mirrors::gaps_by_topic(source, &sink.topics, &group.gaps),
            ..group.clone()
        };

        // A cascade recurs with each delete, so only the first occurrence gets a notice.
        let loss = sink.losses.get(&group.cause);
        let is_new = loss.is_none_or(|loss| loss.open_gaps().next().is_none());
        let steps = openings(&sink.losses, &group, None, false);
        changes.extend(steps.into_iter().map(|step| loss_change(name, is_new, step)));
    }
    changes
}

/// Returns the gap for records that a task's previous run may have written late. Kafka does not fence a source without
/// exactly-once, and nothing shows in which order it appended the two runs' records.
fn late_writes(worker: &WorkerId, epoch: u64) -> v1::GapGroup {
    v1::GapGroup {
        cause: "late-writes".to_owned(),
        reason: Some(v1::HealthReason {
            code: "incomplete-copy".to_owned(),
            message: format!(
                "worker \"{worker}\" still had records in flight when it lost its lease and another worker took over \
                 the task, so older changes may have overwritten newer ones"
            ),
            ..v1::HealthReason::default()
        }),
        gaps: vec![v1::ReportedGap {
            id: epoch,
            ..v1::ReportedGap::default()
        }],
        is_being_repaired: false,
        needs_resync: true,
        is_for_mirrors: false,
    }
}

fn changed_notes(known: &Notes, reported: Vec<v1::Note>) -> Vec<LossStep> {
    let changes = reported.into_iter().filter_map(|v1::Note { key, mut value }| {
        if key.len() + value.len() > MAX_NOTE_BYTES {
            value.clear();
        }
        (known.get(&key) != value).then_some((key, value))
    });
    let batches = parts(changes, |(key, value): &(String, String)| key.len() + value.len());
    batches.into_iter().map(LossStep::SetNotes).collect()
}

fn openings(
    known: &Losses,
    group: &v1::GapGroup,
    task: Option<TaskNumber>,
    is_tracked: bool,
) -> Vec<LossStep> {
    let cause = truncated(&group.cause, MAX_NAME_BYTES);
    let reason = group.reason.clone().unwrap_or_default();
    let text = LossText {
        code: truncated(&reason.code, MAX_NAME_BYTES),
        message: truncated(&reason.message, MAX_TEXT_BYTES),
        fix: truncated(&reason.fix, MAX_TEXT_BYTES),
        key: reason.key.map(|key| truncated(&key, MAX_NAME_BYTES)),
        is_being_repaired: group.is_being_repaired,
        needs_resync: group.needs_resync,
    };

    let loss = known.get(&cause);
    let gaps = group.gaps.iter().map(|gap| (scope(gap), gap.id));
    let new = gaps.filter(|(scope, id)| {
        loss.and_then(|loss| loss.gaps.get(scope))
            .is_none_or(|gap| gap.id != *id)
    });
    let mut batches = parts(new, |(scope, _): &(GapScope, u64)| GAP_BYTES + scope.name.len());
    if batches.is_empty() && is_tracked && loss.is_some_and(|loss| loss.text != text) {
        batches.push(Vec::new());
    }

    let step = |gaps| LossStep::Open {
        cause: cause.clone(),
        text: text.clone(),
        task,
        is_tracked,
        gaps,
    };
    batches.into_iter().map(step).collect()
}

fn repaired(known: &Losses, report: &v1::GapReport, task: Option<TaskNumber>) -> BTreeSet<u64> {
    let mut ids = BTreeSet::new();
    for group in &report.repaired {
        let stored = |gap| Some(known.get(&group.cause)?.gaps.get(&scope(gap))?.id);
        ids.extend(group.gaps.iter().filter_map(stored));
    }
    if report.lists_all_tracked {
        let gaps = known.all().flat_map(|loss| loss.gaps.values());
        ids.extend(
            gaps.filter(|gap| gap.is_tracked && gap.task == task)
                .map(|gap| gap.id),
        );
    }
    for gap in report
        .detected
        .iter()
        .chain(&report.tracked)
        .flat_map(|group| &group.gaps)
    {
        ids.remove(&gap.id);
    }
    ids
}

fn scope(gap: &v1::ReportedGap) -> GapScope {
    GapScope {
        name: truncated(&gap.name, MAX_NAME_BYTES),
        partition: gap.partition,
    }
}
