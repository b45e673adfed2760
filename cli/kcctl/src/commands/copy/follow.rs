//! Reports the tables, lag and health of an ordered pipeline for as long as it runs. Unlike `--wait`, it keeps going
//! whatever problem the copy has.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_wire::v1::{CopyStatus, Pipeline, PipelineFinding};

use super::{LIVE, RECEIVING, progress, seconds, table_copied_line, warn_of_changes};
use crate::api::{ApiError, if_found};
use crate::commands::diagnosis::without_class;
use crate::printer::Printer;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between lines in a log while a table loads.
const LOAD_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between lines in a log while nothing changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(300);
/// How long after the start a failure may still be caused by the previous settings, such as an old password.
const START_GRACE: Duration = Duration::from_secs(3);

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
pub(crate) async fn follow(session: &Session<'_>, name: &str, is_new: bool, kcctl_hint: &str) -> ApiError {
    let mut follower = Follower {
        printer: session.printer,
        was_live: BTreeMap::new(),
        is_new,
        reasons: Vec::new(),
        logged: None,
    };

    let began_at = Instant::now();
    let mut answered_at = began_at;
    loop {
        match describe(session, name).await {
            Ok(pipeline) if pipeline.verdict == "FAILING" && began_at.elapsed() < START_GRACE => {}
            Ok(pipeline) => {
                answered_at = Instant::now();
                follower.show_tables(&pipeline);
                follower.show_reasons(&pipeline.reasons);
                session.printer.explain_kcctl(kcctl_hint);
                follower.show_state(pipeline, began_at.elapsed());
            }
            Err(error) if error.is_transient() && answered_at.elapsed() < session.timeout => {}
            Err(error) => return error,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Describes the pipeline, and adds the errors of tasks that cannot start, as when a database is down after a reboot.
/// The verdict omits those errors at first.
async fn describe(session: &Session<'_>, name: &str) -> Result<Pipeline, ApiError> {
    let mut pipeline = session.cluster.pipeline(name).await?;
    let sinks = pipeline.targets.iter().map(|target| &target.sink);
    for connector in sinks.chain([&pipeline.source]) {
        let status = if_found(session.cluster.status(connector).await)?;
        let task = status.and_then(|mut status| status.tasks.pop());
        let retrying = task.filter(|task| task.status.state == "RESTARTING");
        if let Some(trace) = retrying.and_then(|task| task.status.trace) {
            "FAILING".clone_into(&mut pipeline.verdict);
            pipeline.reasons.retain(|reason| reason.connector != *connector);
            pipeline.reasons.push(PipelineFinding {
                connector: connector.clone(),
                message: without_class(&trace).trim().to_owned(),
                fix: "the copy continues automatically once the cause is gone".to_owned(),
                ..PipelineFinding::default()
            });
        }
    }
    Ok(pipeline)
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
            for table in &target.tables {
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
            let message = with_flags(&format!("{}: {}", reason.connector, reason.message));
            let identity = message.replace(char::is_numeric, "");
            if !known.contains(&identity) {
                let label = if reason.severity == "NOTICE" {
                    "note"
                } else {
                    "warning"
                };
                self.printer.status(&format!("{label}: {message}"));
                if reason.code == "failed" {
                    self.printer
                        .status("hint: fix the cause, then stop this command and run it again");
                } else if !reason.fix.is_empty() {
                    self.printer.status(&format!("hint: {}", with_flags(&reason.fix)));
                }
            }
            self.reasons.push(identity);
        }
    }

    fn show_state(&mut self, pipeline: Pipeline, elapsed: Duration) {
        let is_healthy = pipeline.verdict == "HEALTHY";
        // Only a change or heartbeat from after the start shows that the source works.
        let is_from_earlier_run = !self.is_new
            && pipeline
                .lag_ms
                .is_some_and(|lag| Duration::from_millis(lag) > elapsed);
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
        let phase = match pipeline.state.as_str() {
            "PAUSED" => "Paused",
            "STOPPED" => "Stopped",
            _ if pipeline.verdict == "FAILING" => "Waiting",
            _ if pipeline.is_complete && is_healthy && is_from_earlier_run => "Starting",
            _ if pipeline.is_complete => "Following changes",
            _ if status.tables.is_empty() => "Starting",
            _ => "Copying",
        };
        let health = pipeline.verdict.to_lowercase();
        let mut line = if phase == "Starting" && is_healthy {
            phase.to_owned()
        } else {
            format!("{phase}: {health}")
        };
        line.extend(pipeline.lag_ms.map(|lag| format!(", {} behind", seconds(lag))));
        line.extend((!status.tables.is_empty()).then(|| format!("; tables: {}", progress(&status))));

        let is_loading = status.tables.iter().any(|table| table.load == RECEIVING);
        let interval = if is_loading { LOAD_INTERVAL } else { IDLE_INTERVAL };
        let state = format!("{phase} {health}");
        let is_due = match &self.logged {
            Some((logged, at)) => *logged != state || at.elapsed() >= interval,
            None => !status.tables.is_empty(),
        };
        if is_due {
            self.logged = Some((state, Instant::now()));
        }
        self.printer.state(line, is_due);
    }
}

/// Sanitizes a connector's text, and names the command's flags instead of the keys that are generated from them.
fn with_flags(text: &str) -> String {
    let flags = [
        ("`database.hostname`", "the host in `--from`"),
        ("`database.port`", "the port in `--from`"),
        ("`database.dbname`", "the database in `--from`"),
        ("`database.user`", "the user in `--from`"),
        ("`database.password`", "the password in `--from`"),
        ("`connection.url`", "`--to`"),
        ("`connection.user`", "the user in `--to`"),
        ("`connection.username`", "the user in `--to`"),
        ("`connection.password`", "the password in `--to`"),
    ];
    flags
        .into_iter()
        .fold(sanitize_line(text), |line, (key, flag)| line.replace(key, flag))
}
