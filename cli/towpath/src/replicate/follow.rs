//! Reports the tables, lag and health of an ordered pipeline for as long as it runs. Unlike `--wait`, it keeps going
//! whatever problem the copy has.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use towpath_kcctl::embedded::{
    Error, LIVE, Printer, RECEIVING, UNKNOWN, progress, sanitize_line, seconds, table_copied_line,
    warn_of_changes,
};
use towpath_wire::v1::{CopyStatus, Pipeline, PipelineFinding};

use super::observer::Observer;
use super::reasons::NOTICE;
use super::snapshot::{HEALTHY, Phase, Snapshot};

/// The interval between lines in a log while a table loads.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between lines in a log while nothing changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(300);

struct Follower<'a> {
    printer: &'a Printer,
    /// Whether each table of each sink was live at its last report.
    was_live: BTreeMap<String, BTreeMap<String, bool>>,
    is_new: bool,
    /// The current reasons, without their changing numbers.
    reasons: Vec<String>,
    /// The phase and health that were last logged, and when.
    logged: Option<(String, Instant)>,
}

/// Reports on the pipeline continuously. Returns only if the pipeline is deleted or the cluster fails.
pub(super) async fn follow(printer: &Printer, mut observer: Observer<'_>, kcctl_hint: &str) -> Error {
    let mut follower = Follower {
        printer,
        was_live: BTreeMap::new(),
        is_new: observer.is_new,
        reasons: Vec::new(),
        logged: None,
    };

    loop {
        let snapshot = match Box::pin(observer.next()).await {
            Ok(snapshot) => snapshot,
            Err(error) => return error,
        };
        follower.show_tables(&snapshot.pipeline);
        follower.show_reasons(&snapshot.pipeline.reasons);
        printer.explain_kcctl(kcctl_hint);
        follower.show_state(snapshot);
    }
}

impl Follower<'_> {
    /// Prints the tables whose load has ended, but not those that an earlier run has loaded.
    fn show_tables(&mut self, pipeline: &Pipeline) {
        for target in &pipeline.targets {
            let place = match pipeline.targets.len() {
                1 => String::new(),
                _ => format!(" in {}", sanitize_line(&target.url)),
            };
            let known = self.was_live.entry(target.sink.clone()).or_default();
            // Skip this report, because an adopted copy reports the earlier pipeline's tables until the source has
            // listed its own.
            if self.is_new && known.is_empty() && target.activity.is_some() {
                continue;
            }
            let is_from_earlier_run = known.is_empty() && !self.is_new;
            for table in target.tables.iter().filter(|table| table.state != UNKNOWN) {
                let is_live = table.state == LIVE;
                let was_live = known.insert(table.name.clone(), is_live);
                if is_live && !was_live.unwrap_or(is_from_earlier_run) {
                    self.printer.note(&table_copied_line(table, &place));
                    warn_of_changes(self.printer, table, &place);
                }
            }
        }
    }

    fn show_reasons(&mut self, reasons: &[PipelineFinding]) {
        let known = std::mem::take(&mut self.reasons);
        for reason in reasons {
            let identity = reason.message.replace(char::is_numeric, "");
            if !known.contains(&identity) {
                if reason.severity == NOTICE {
                    self.printer.status(&format!("note: {}", reason.message));
                } else {
                    self.printer.warning(&reason.message);
                }
                if !reason.fix.is_empty() {
                    self.printer.status(&format!("hint: {}", reason.fix));
                }
            }
            self.reasons.push(identity);
        }
    }

    fn show_state(&mut self, Snapshot { phase, pipeline, .. }: Snapshot) {
        let status = CopyStatus {
            is_reported: true,
            has_all_tables: true,
            activity: pipeline.targets.iter().find_map(|target| target.activity.clone()),
            tables: pipeline
                .targets
                .into_iter()
                .flat_map(|target| target.tables)
                .collect(),
            ..CopyStatus::default()
        };
        let state = if phase == Phase::Starting && pipeline.verdict == HEALTHY {
            phase.title().to_owned()
        } else {
            format!("{}: {}", phase.title(), pipeline.verdict.to_lowercase())
        };
        let mut line = state.clone();
        line.extend(pipeline.lag_ms.map(|lag| format!(", {} behind", seconds(lag))));
        line.extend((!status.tables.is_empty()).then(|| format!("; tables: {}", progress(&status))));

        let is_loading = status.tables.iter().any(|table| table.load == RECEIVING);
        let interval = if is_loading { LOAD_INTERVAL } else { IDLE_INTERVAL };
        let is_due = match &self.logged {
            Some((logged, at)) => *logged != state || at.elapsed() >= interval,
            None => !status.tables.is_empty() || phase == Phase::Waiting,
        };
        if is_due {
            self.logged = Some((state, Instant::now()));
        }
        self.printer.state(line, is_due);
    }
}
