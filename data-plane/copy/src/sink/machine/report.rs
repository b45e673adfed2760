//! Describes the committed state to the source, to clients, and to the connector's verdict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use towpath_connect::copy::{CopyReport, LoadState, TableReport, TableState};
use towpath_connect::{Finding, FindingKind, Severity};
use tracing::{info, warn};

use super::Machine;
use crate::keys::shell_word;
use crate::messages::{Name, StagingPhase};
use crate::sink::state::{Status, TableCopy};
use crate::sink::target::TableFault;

/// How old the reported row counts may be. Each update copies the whole list of tables.
const ROW_COUNT_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two changed lists of tables, for each hundred tables, which bounds the CPU time that reports take.
const PAUSE_PER_HUNDRED_TABLES: Duration = Duration::from_millis(10);
/// How long a notice recalls a divergence, whose reload may be too quick for anyone to see.
const DIVERGENCE_SHOWN_FOR: Duration = Duration::from_secs(15 * 60);
/// How many causes get a finding of their own. The report has the cause of every table.
const MAX_CAUSES: usize = 10;
const MAX_NAMES: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Reporting {
    /// The last reported tables, unless they have changed.
    tables: Option<Arc<[TableReport]>>,
    row_counts_due_at: Option<Instant>,
    last: CopyReport,
    paused_until: Option<Instant>,
    divergence: Option<(Instant, TableFault)>,
}

/// Why a table is not live, with the most important first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause<'a> {
    Parked {
        reason: &'a str,
        fix: &'a str,
    },
    Reload(&'a str),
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
            // The source has explained the divergence, for example by an attached partition.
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
        let (table, reason) = (after.source_name(), after.reason());
        match after.status() {
            status if status == before.status() && reason == before.reason() => {}
            Status::Parked => warn!(%table, reason, "table parked"),
            Status::Loading if reason.is_empty() => {}
            Status::Loading => info!(%table, reason, "table needs a load"),
            Status::Live => info!(%table, "table is live"),
            Status::Released => info!(%table, "table is no longer copied"),
        }
    }

    /// When changed tables may be reported, if there are any.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.paused_until.filter(|_| self.tables.is_none())
    }

    pub(super) fn note_divergence(&mut self, fault: &TableFault, now: Instant) {
        self.divergence = Some((now, fault.clone()));
    }
}

impl Machine {
    pub fn report(&mut self) -> CopyReport {
        let (reporting, stream) = (&mut self.reporting, &self.committed);
        if reporting
            .row_counts_due_at
            .take_if(|due_at| *due_at <= self.now)
            .is_some()
        {
            reporting.tables = None;
        }
        if reporting.due_at().is_some_and(|due_at| self.now < due_at) {
            // The source needs the sequence and the tables of the same instant.
            return reporting.last.clone();
        }
        let tables = reporting.tables.get_or_insert_with(|| {
            let tables: Arc<[_]> = self.tables.all_committed().filter_map(table_report).collect();
            let hundreds = u32::try_from(tables.len() / 100).unwrap_or(u32::MAX);
            reporting.paused_until = Some(self.now + PAUSE_PER_HUNDRED_TABLES * hundreds);
            tables
        });
        // A run that never commits still makes the reader ignore all lower ones, so the source must learn of it.
        let run = self.input.reader.cursor().run;
        let is_stored = run == stream.run;
        reporting.last = CopyReport {
            run,
            sequence: if is_stored { stream.sequence } else { 0 },
            wants_start: is_stored && stream.wants_start,
            position: stream.position,
            commit_time: stream.time,
            has_catalog: is_stored && stream.has_catalog,
            request: stream.request,
            activity: self
                .group
                .is_unfinished
                .then(|| "applying a large transaction".to_owned()),
            tables: Arc::clone(tables),
        };
        reporting.last.clone()
    }

    pub fn findings(&self) -> Vec<Finding> {
        let (stream, source) = (&self.committed, &self.settings.source);
        if let Some(origin) = &stream.refused_origin {
            return vec![self.refusal(origin)];
        }
        let mut findings = Vec::new();
        if stream.wants_start {
            let message = format!(
                "no table takes changes, because the topic lacks records; the sink has asked connector \"{source}\" to \
                 start again, and will reload the tables if it has missed changes"
            );
            let fix = "if this recurs, increase the topic's `retention.ms` or `retention.bytes`";
            findings.push(
                Finding::new(FindingKind::RecordsLost, Severity::Degraded, message, fix).being_repaired(),
            );
        }
        let mut causes = BTreeMap::<_, Vec<_>>::new();
        for (cause, name) in self
            .tables
            .all_committed()
            .filter_map(|table| Some((cause_of(table)?, table.source_name())))
        {
            let is_takeover = cause == Cause::FirstLoad && self.settings.replaces.is_some();
            let cause = if is_takeover { Cause::Takeover } else { cause };
            causes.entry(cause).or_default().push(name);
        }
        let mut causes = causes.into_iter();
        findings.extend(
            causes
                .by_ref()
                .take(MAX_CAUSES)
                .map(|(cause, names)| cause.to_finding(names)),
        );
        let others = Vec::from_iter(causes.flat_map(|(_, names)| names));
        if !others.is_empty() {
            let message = format!("{} not live either", subject(others));
            findings.push(Finding::new(
                FindingKind::IncompleteCopy,
                Severity::Notice,
                message,
                "",
            ));
        }
        findings.extend(self.divergence_notice());
        findings.extend(self.cast_findings());
        findings
    }

    fn refusal(&self, origin: &str) -> Finding {
        let (stream, source) = (&self.committed, &self.settings.source);
        let (database, alternative) = if stream.is_forked {
            (
                "a server that lacks transactions that were copied, as after a failover or a restore"
                    .to_owned(),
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
        Finding::new(FindingKind::IncompleteCopy, Severity::Failing, message, fix)
    }

    fn divergence_notice(&self) -> Option<Finding> {
        let (at, fault) = self.reporting.divergence.as_ref()?;
        let table = self
            .tables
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
        (self.now < *at + DIVERGENCE_SHOWN_FOR).then_some(notice)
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
            Self::Takeover => (
                Severity::Degraded,
                format!("{subject} being loaded; any copy in the default format is stale until then"),
            ),
            Self::FirstLoad => (
                Severity::Notice,
                format!("{subject} being loaded, and not visible yet"),
            ),
        };
        Finding::new(FindingKind::NeedsBackfill, severity, message, "").being_repaired()
    }
}

fn cause_of(table: &TableCopy) -> Option<Cause<'_>> {
    if let Some(problem) = table.problem() {
        return Some(Cause::Parked {
            reason: &problem.reason,
            fix: &problem.fix,
        });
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
    let listed = Vec::from_iter(names.iter().take(MAX_NAMES).map(|name| format!("\"{name}\""))).join(", ");
    match names.len() {
        1 => format!("table {listed} is"),
        count if count <= MAX_NAMES => format!("tables {listed} are"),
        count => format!("tables {listed} and {} more are", count - MAX_NAMES),
    }
}

fn table_report(table: &TableCopy) -> Option<TableReport> {
    let progress = &table.progress;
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
        load: match progress.phase() {
            StagingPhase::Unspecified | StagingPhase::Following => LoadState::None,
            StagingPhase::Empty => LoadState::Wanted,
            StagingPhase::Rows | StagingPhase::Changes => LoadState::Receiving,
        },
        changed: table.changed_values(),
        loaded_rows: progress.loaded_rows,
        estimated_rows: progress.estimated_rows,
        refresh: table.visible.as_ref().map_or(0, |visible| visible.refresh),
    })
}
