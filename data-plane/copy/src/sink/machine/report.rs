//! Builds the sink's report (for the source and for clients) and its health findings from the committed state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use prost::Message as _;
use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};
use towpath_connect::{Finding, FindingKind, Severity};
use tracing::{info, warn};

use super::ledger::Ledger;
use crate::keys::shell_word;
use crate::messages::{LoadRequest, Name, ResumableLoad, ScanState, StagingPhase, StreamState, Tie};
use crate::sink::settings::Settings;
use crate::sink::state::{Status, TableCopy, name_of};
use crate::sink::tables::Tables;
use crate::sink::target::{Action, TableFault};

/// How old the reported row counts may be. Each update copies the whole list of tables.
const ROW_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum time between rebuilds of the report's table list, per 100 tables. It bounds the CPU cost of reports.
const PAUSE_PER_HUNDRED_TABLES: Duration = Duration::from_millis(10);
/// How long the notice about a diverged table stays visible. The reload itself may be too quick to notice.
const DIVERGENCE_SHOWN_FOR: Duration = Duration::from_secs(15 * 60);
/// How long loads may make no progress before the sink is degraded.
const STALLED_AFTER: Duration = Duration::from_mins(5);
/// How many causes get a finding of their own. The report has the cause of every table.
const MAX_CAUSES: usize = 10;
const MAX_NAMES: usize = 3;

/// The last report. No entry up to its sequence has changed a table's state since the commit of its table list.
#[derive(Debug, Default)]
pub(super) struct Reporting {
    /// The cached table list of the report. `None` if it must be rebuilt.
    tables: Option<Arc<[TableReport]>>,
    /// The committed ties when `tables` was built. Ties can merge without a change of any table.
    ties: Vec<Tie>,
    row_counts_due_at: Option<Instant>,
    last: CopyReport,
    paused_until: Option<Instant>,
    divergence: Option<(Instant, TableFault)>,
}

/// The facts of a report that are not in the stored state.
#[derive(Debug)]
pub(super) struct Unstored {
    /// The highest run seen, even if uncommitted. The reader ignores lower runs, so the source must start a higher one.
    pub(super) run: u64,
    /// How far the open transaction has streamed. The source's load window then moves without a commit.
    pub(super) sequence: Option<u64>,
    /// Whether the definitions reflect the current rules.
    pub(super) follows_rules: bool,
    pub(super) activity: Option<String>,
}

/// Why a table is not live. The variants are ordered from most to least important.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause<'a> {
    Parked {
        reason: &'a str,
        fix: &'a str,
    },
    Reload(&'a str),
    Held,
    /// Ready to take changes, but [tied](super::ties) to this table, which is not.
    Waiting(&'a Name),
    /// A first load with `copy.replaces`.
    Takeover,
    FirstLoad,
}

impl Reporting {
    pub(super) fn note_change(
        &mut self,
        before: Option<&TableCopy>,
        after: Option<&TableCopy>,
        now: Instant,
    ) {
        let tokens = |table: &TableCopy| {
            table
                .wanted
                .as_ref()
                .map(|wanted| (wanted.generation, wanted.refresh))
        };
        if let Some(table) = after.filter(|table| tokens(table) != before.and_then(tokens)) {
            // Drop the divergence notice: the source has announced a change that explains it, such as an attached partition.
            self.divergence
                .take_if(|(_, fault)| fault.number == table.progress.number);
        }

        let without_rows = |table| {
            table_report(table).map(|report| TableReport {
                loaded_rows: 0,
                changed: Vec::new(),
                ..report
            })
        };
        if before.and_then(without_rows) == after.and_then(without_rows) {
            self.row_counts_due_at.get_or_insert(now + ROW_COUNT_INTERVAL);
            return;
        }

        self.tables = None;
        let (Some(before), Some(after)) = (before, after) else {
            return;
        };
        let table = after.source_name();
        if after.progress.restarts > before.progress.restarts {
            let restarts = after.progress.restarts;
            warn!(%table, restarts, reason = after.progress.restart_reason, "load starts over");
        }

        let reason = after.reason();
        match after.status() {
            status if status == before.status() && reason == before.reason() => {}
            Status::Parked => warn!(%table, reason, "table parked"),
            Status::Loading if reason.is_empty() => {}
            Status::Loading if !after.needs_load() => info!(%table, "table is waiting"),
            Status::Loading => info!(%table, reason, "table needs a load"),
            Status::Live => info!(%table, "table is live"),
            Status::Released => info!(%table, "table is no longer copied"),
        }
    }

    /// When the outdated table list may be rebuilt. `None` if the list is current.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.paused_until.filter(|_| self.tables.is_none())
    }

    pub(super) fn note_divergence(&mut self, fault: &TableFault, now: Instant) {
        self.divergence = Some((now, fault.clone()));
    }

    pub(super) fn report(&mut self, ledger: &Ledger, unstored: Unstored, now: Instant) -> CopyReport {
        if self.row_counts_due_at.take_if(|due_at| *due_at <= now).is_some() {
            self.tables = None;
        }
        if self.ties != ledger.committed().ties {
            self.ties.clone_from(&ledger.committed().ties);
            self.tables = None;
        }
        if self.due_at().is_some_and(|due_at| now < due_at) {
            // Repeat the whole last report, because the source must not see a new sequence with an old table list.
            return self.last.clone();
        }

        let tables = self.tables.get_or_insert_with(|| {
            let tables = table_reports(ledger);
            let hundreds = u32::try_from(tables.len() / 100).unwrap_or(u32::MAX);
            self.paused_until = Some(now + PAUSE_PER_HUNDRED_TABLES * hundreds);
            tables
        });

        let stream = ledger.committed();
        let is_stored = unstored.run == stream.run;
        let sequence = unstored.sequence.unwrap_or(stream.sequence);
        self.last = CopyReport {
            run: unstored.run,
            sequence: if is_stored { sequence } else { 0 },
            wants_start: is_stored && stream.wants_start,
            position: stream.position,
            commit_time: stream.time,
            has_catalog: is_stored && stream.has_catalog && unstored.follows_rules,
            request: stream.request,
            activity: unstored.activity,
            tables: Arc::clone(tables),
        };
        self.last.clone()
    }

    /// Explains why tables are not live, or were reloaded.
    pub(super) fn findings(&self, ledger: &Ledger, settings: &Settings, now: Instant) -> Vec<Finding> {
        let source = &settings.source;
        let mut findings = Vec::new();
        if ledger.committed().wants_start {
            let message = format!(
                "no table takes changes, because a part of the change stream is missing; the sink has asked \
                 \"{source}\" to start again, and will reload the tables if it has missed changes"
            );
            let fix = "if this recurs without a source failure, increase the topic's `retention.ms` or \
                       `retention.bytes`, or without Kafka, `--log-limit`";
            findings.push(
                Finding::new(FindingKind::RecordsLost, Severity::Degraded, message, fix).being_repaired(),
            );
        }

        let awaited = awaited_tables(ledger);
        let mut causes = BTreeMap::<_, Vec<_>>::new();
        for table in ledger.tables().all_committed() {
            let cause = match (cause_of(table), awaited.get(&table.progress.number)) {
                (None, _) => continue,
                (Some(_), Some(name)) => Cause::Waiting(name),
                (Some(Cause::FirstLoad), None) if settings.replaces.is_some() => Cause::Takeover,
                (Some(cause), None) => cause,
            };
            causes.entry(cause).or_default().push(table.source_name());
        }

        let mut causes = causes.into_iter();
        findings.extend(
            causes
                .by_ref()
                .take(MAX_CAUSES)
                .map(|(cause, names)| cause.to_finding(names)),
        );
        let others: Vec<_> = causes.flat_map(|(_, names)| names).collect();
        if !others.is_empty() {
            let message = format!("{} not live either", subject(others));
            findings.push(Finding::new(
                FindingKind::IncompleteCopy,
                Severity::Notice,
                message,
                "",
            ));
        }

        findings.extend(self.divergence_notice(ledger.tables(), now));
        findings
    }

    fn divergence_notice(&self, tables: &Tables, now: Instant) -> Option<Finding> {
        let (at, fault) = self.divergence.as_ref()?;
        let table = tables
            .committed(fault.number)
            .filter(|table| table.status() == Status::Live)?;
        let message = format!(
            "table \"{}\" was reloaded: {}",
            table.source_name(),
            fault.problem.reason
        );
        let notice = Finding::new(
            FindingKind::NeedsBackfill,
            Severity::Notice,
            message,
            &fault.problem.fix,
        );
        (now < *at + DIVERGENCE_SHOWN_FOR).then_some(notice)
    }
}

impl Cause<'_> {
    fn to_finding(self, names: Vec<&Name>) -> Finding {
        let subject = subject(names);
        let (severity, message) = match self {
            Self::Parked { reason, fix } => {
                let message = format!("{subject} parked: {reason}");
                return Finding::new(FindingKind::IncompleteCopy, Severity::Degraded, message, fix);
            }
            Self::Reload(reason) => (Severity::Degraded, format!("{subject} being reloaded: {reason}")),
            Self::Held => (
                Severity::Degraded,
                format!(
                    "{subject} waiting for an index build, a merge or another table, or applying queued changes"
                ),
            ),
            Self::Waiting(awaited) => (Severity::Degraded, format!("{subject} {}", waiting_for(awaited))),
            Self::Takeover => (
                Severity::Degraded,
                format!(
                    "{subject} being loaded; any earlier topic-per-table copy gets no updates until then"
                ),
            ),
            Self::FirstLoad => (
                Severity::Notice,
                format!("{subject} being loaded, and not visible yet"),
            ),
        };
        Finding::new(FindingKind::NeedsBackfill, severity, message, "").being_repaired()
    }
}

/// Reports the tables that wait for rows, if no load has advanced for too long.
pub(super) fn stalled_loads(tables: &Tables, idle: Duration) -> Option<Finding> {
    if idle < STALLED_AFTER {
        return None;
    }

    let is_waiting =
        |table: &&TableCopy| table.needs_load() && table.problem().is_none() && !table.is_publishable();
    let names = Vec::from_iter(
        tables
            .all_committed()
            .filter(is_waiting)
            .map(TableCopy::source_name),
    );
    (!names.is_empty()).then(|| {
        let minutes = STALLED_AFTER.as_secs() / 60;
        let message = format!("{} waiting for rows, and no load has advanced for over {minutes} minutes", subject(names));
        let fix = "check the source connector's health; if the sink's lag is growing, give the target more resources, \
                   or copy fewer tables";
        Finding::new(FindingKind::NoProgress, Severity::Degraded, message, fix)
    })
}

/// The finding that replaces all others while the sink refuses to follow connector `source`.
pub(super) fn refusal(stream: &StreamState, source: &str) -> Option<Finding> {
    let origin = stream.refused_origin.as_ref()?;
    let (database, alternative) = if stream.is_forked {
        (
            "a server that lacks transactions that were copied, as after a failover or a restore".to_owned(),
            "save any rows that only the copy has, then",
        )
    } else {
        (
            format!(
                "another database ({origin}) than the one that was copied ({})",
                stream.origin
            ),
            "point the source at the copied database again, or",
        )
    };

    let message = format!("no table takes changes, because connector \"{source}\" now reads {database}");
    let fix = format!(
        "{alternative} run `kcctl resync {}` to overwrite the copy",
        shell_word(source)
    );
    Some(Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Failing,
        message,
        fix,
    ))
}

/// For the number of each table that waits only for its tie, the name of a table that delays the tie.
fn awaited_tables(ledger: &Ledger) -> BTreeMap<u64, &Name> {
    let committed = |number: &u64| ledger.tables().committed(*number);
    let is_ready =
        |table: &&TableCopy| table.problem().is_none() && (table.hold.visible != 0 || table.is_publishable());

    let mut awaited = BTreeMap::new();
    for tie in &ledger.committed().ties {
        let unready = tie
            .tables
            .iter()
            .filter_map(committed)
            .filter(|table| !is_ready(table));
        if let Some(cause) = unready.min_by_key(|table| table.problem().is_none()) {
            let waiting = tie
                .tables
                .iter()
                .chain(&tie.unpublished)
                .filter_map(committed)
                .filter(is_ready);
            awaited.extend(waiting.map(|table| (table.progress.number, cause.source_name())));
        }
    }
    awaited
}

fn cause_of(table: &TableCopy) -> Option<Cause<'_>> {
    if let Some(problem) = table.problem() {
        return Some(Cause::Parked {
            reason: &problem.reason,
            fix: &problem.fix,
        });
    }
    if table.hold.visible != 0 && !table.needs_load() {
        return Some(Cause::Held);
    }
    let cause = table
        .visible
        .as_ref()
        .map_or(Cause::FirstLoad, |_| Cause::Reload(table.reason()));
    table.needs_load().then_some(cause)
}

/// Returns `table "a" is` or `tables "a", "b", "c" and 5 more are`.
fn subject(mut names: Vec<&Name>) -> String {
    names.sort_unstable();
    let listed: Vec<_> = names
        .iter()
        .take(MAX_NAMES)
        .map(|name| format!("\"{name}\""))
        .collect();
    let listed = listed.join(", ");
    match names.len() {
        1 => format!("table {listed} is"),
        count if count <= MAX_NAMES => format!("tables {listed} are"),
        count => format!("tables {listed} and {} more are", count - MAX_NAMES),
    }
}

fn waiting_for(awaited: &Name) -> String {
    format!("waiting for table \"{awaited}\", so that readers see whole transactions")
}

/// The report's table list. The reason of a table that waits only for another names that table.
fn table_reports(ledger: &Ledger) -> Arc<[TableReport]> {
    let awaited = awaited_tables(ledger);
    let reports = ledger.tables().all_committed().filter_map(|table| {
        let mut report = table_report(table)?;
        if let Some(name) = awaited.get(&table.progress.number) {
            report.reason = waiting_for(name);
        }
        Some(report)
    });
    reports.collect()
}

fn table_report(table: &TableCopy) -> Option<TableReport> {
    if let Some(source) = &table.omitted {
        return Some(super::selection::omitted_report(source));
    }

    let progress = &table.progress;
    let resumable = table.hold.load.as_ref();
    let load = match (progress.phase(), resumable.map(ResumableLoad::state)) {
        (StagingPhase::Empty, _) | (_, Some(ScanState::Wanted)) => LoadState::Wanted,
        (StagingPhase::Rows | StagingPhase::Changes, _) | (_, Some(ScanState::Receiving)) => {
            LoadState::Receiving
        }
        (StagingPhase::Unspecified | StagingPhase::Following, _) => LoadState::None,
    };

    let request = (load == LoadState::Wanted).then(|| LoadRequest {
        mode: Some(progress.load_mode),
        scan: resumable.and_then(|load| load.request.clone()),
    });

    Some(TableReport {
        id: progress.id?,
        state: match table.status() {
            Status::Loading => TableState::Loading,
            Status::Live => TableState::Live,
            Status::Parked => TableState::Parked,
            Status::Released => return None,
        },
        name: table.source_name().to_string(),
        reason: table.reason().to_owned(),
        fix: table
            .problem()
            .map(|problem| problem.fix.clone())
            .unwrap_or_default(),
        behind_since: progress.behind_since,
        load,
        load_request: request.map(|request| request.encode_to_vec()).unwrap_or_default(),
        is_resumed: resumable.is_some() && load == LoadState::Wanted,
        restarts: progress.restarts,
        restart_reason: progress.restart_reason.clone(),
        changed: table.changed_values(),
        loaded_rows: progress.loaded_rows,
        estimated_rows: progress.estimated_rows,
        refresh: table.visible.as_ref().map_or(0, |visible| visible.refresh),
    })
}

/// Describes a potentially slow action for the sink's report. Returns `None` for other actions.
pub(in crate::sink) fn activity(action: &Action) -> Option<String> {
    let (doing, place) = match action {
        Action::Create(place) => ("creating", place),
        Action::Index { staging, .. } => ("building the indexes of", staging),
        Action::Prune(place, _) => ("deleting a dropped partition's rows from", place),
        Action::Alter(alterations) => ("altering", &alterations.first()?.place),
        Action::Publish(publication) => ("publishing", &publication.staging),
        Action::Write(sets) => ("emptying", &sets.iter().find(|set| set.truncates)?.place),
        Action::Begin { .. }
        | Action::Load(..)
        | Action::Rename(..)
        | Action::Drop(_)
        | Action::SetAside(_)
        | Action::Append(_)
        | Action::Trim(_)
        | Action::NoWait
        | Action::Commit(_)
        | Action::Rollback => return None,
    };
    Some(format!("{doing} table \"{}\"", name_of(&place.definition)))
}
