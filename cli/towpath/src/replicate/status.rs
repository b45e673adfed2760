//! `towpath replicate --status`. It reads only the status files, so it starts no copy and needs no API.

mod stored;

use std::process::ExitCode;

use serde::Serialize;
use towpath_kcctl::embedded::{
    self, Column, CommandLog, LIVE, Pairs, Printer, render_table, sanitize_line, seconds, size, table_lines,
};
use towpath_rest::iso;
use towpath_telemetry::LogFormat;

use self::stored::StoredCopy;
use super::ReplicateArgs;
use super::reasons::NOTICE;
use super::snapshot::{FullDisk, HEALTHY, Phase, Snapshot};

/// The exit codes, which are those of `systemctl status`.
const UNHEALTHY: u8 = 1;
const STOPPED: u8 = 3;
const NOT_FOUND: u8 = 4;

#[derive(Serialize)]
struct Status {
    name: String,
    status: String,
    is_running: bool,
    directory: String,
    #[serde(flatten)]
    snapshot: Snapshot,
    #[serde(skip)]
    remove_command: String,
}

/// Shows the named copy, or lists all.
pub(crate) fn show_status(
    args: &ReplicateArgs,
    format: LogFormat,
    process_printer: &mut crate::printer::Printer,
) -> ExitCode {
    let is_json = format == LogFormat::Json;
    let printer = &Printer::embedded(is_json.then_some(CommandLog(format)));
    let name = Some(args.copy.pipeline.name.as_str()).filter(|name| !name.is_empty());
    if let Some(Err(error)) = name.map(|_| embedded::request(&args.copy.pipeline)) {
        return error.report(printer);
    }

    let found = stored::find(args, name, process_printer);
    let mut copies: Vec<_> = found.into_iter().map(Status::read).collect();
    copies.retain(|copy| name.is_none_or(|name| copy.name == name));
    if is_json {
        for copy in &copies {
            printer.document(&serde_json::to_string(copy).unwrap_or_default());
        }
    }

    match (name, copies.first()) {
        (Some(name), None) => {
            let hint = "check `--data-dir`; `towpath replicate --status` lists the copies";
            printer.error(&format!("there is no copy \"{name}\""), &[], Some(hint));
            ExitCode::from(NOT_FOUND)
        }
        (Some(_), Some(copy)) => {
            if !is_json {
                copy.print(printer);
            }
            copy.exit_code()
        }
        (None, _) => {
            if !is_json {
                list(printer, &copies);
            }
            ExitCode::SUCCESS
        }
    }
}

impl Status {
    fn read(copy: StoredCopy) -> Self {
        // A copy of an earlier release has no status file until it runs again.
        let bytes = std::fs::read(&copy.status_file).unwrap_or_default();
        let mut snapshot = serde_json::from_slice(&bytes).unwrap_or_else(|_| Snapshot {
            observed_ms: copy.written_ms,
            ..Snapshot::default()
        });
        if snapshot.pipeline.name.is_empty() {
            snapshot.pipeline.name = copy.name;
        }

        let status = if copy.is_running {
            // A process that can still write its status file describes its disk itself.
            let is_blocking = snapshot.is_outdated();
            let is_unreported = copy.is_disk_full && (is_blocking || !snapshot.has_full_disk());
            snapshot.update(is_unreported.then(|| FullDisk {
                directory: copy.directory.clone(),
                is_blocking,
            }));
            snapshot.health()
        } else {
            snapshot.phase = Phase::Stopped;
            snapshot.pipeline.lag_ms = None;
            "stopped".to_owned()
        };
        Self {
            name: snapshot.pipeline.name.clone(),
            status,
            is_running: copy.is_running,
            directory: copy.directory.display().to_string(),
            snapshot,
            remove_command: copy.remove_command,
        }
    }

    fn exit_code(&self) -> ExitCode {
        if !self.is_running {
            ExitCode::from(STOPPED)
        } else if self.snapshot.is_working() && self.snapshot.pipeline.verdict == HEALTHY {
            ExitCode::SUCCESS
        } else {
            ExitCode::from(UNHEALTHY)
        }
    }

    fn summary(&self) -> String {
        if self.is_running {
            return sanitize_line(&self.status);
        }
        format!(
            "stopped since {}",
            iso(self.snapshot.observed_ms).unwrap_or_default()
        )
    }

    fn print(&self, printer: &Printer) {
        let style = printer.style();
        let pipeline = &self.snapshot.pipeline;
        let mut pairs = Pairs::default();
        pairs.add("Name", sanitize_line(&self.name));
        pairs.add("Status", style.verdict(&self.summary()));
        if let Some(lag) = pipeline.lag_ms {
            pairs.add("Behind", seconds(lag));
        }
        if !pipeline.source_url.is_empty() {
            pairs.add("From", sanitize_line(&pipeline.source_url));
        }
        if let Some(slot) = &self.snapshot.slot {
            let retained = self.snapshot.retained_bytes.filter(|_| self.is_running);
            let retained = retained.map(|bytes| format!(", which retains {} of WAL", size(bytes)));
            pairs.add(
                "Slot",
                sanitize_line(slot) + retained.as_deref().unwrap_or_default(),
            );
        }
        pairs.add("Files", sanitize_line(&self.directory));
        printer.lines(&pairs.lines(|key| style.heading(key)));

        let when = if self.is_running { "" } else { ", at the stop" };
        for target in &pipeline.targets {
            let live = target.tables.iter().filter(|table| table.state == LIVE).count();
            let all = target.tables.len();
            let url = sanitize_line(&target.url);
            printer.line(&format!("To {url}: {live} of {all} tables live{when}"));
            printer.lines(&table_lines(&target.tables, style));
        }

        for reason in &pipeline.reasons {
            let label = if reason.severity == NOTICE {
                "Note"
            } else {
                "Problem"
            };
            printer.line(&format!("{label}{when}: {}", sanitize_line(&reason.message)));
            if !reason.fix.is_empty() {
                printer.line(&format!("    Fix: {}", sanitize_line(&reason.fix)));
            }
        }
        if !self.is_running {
            self.print_remains(printer);
        }
    }

    fn print_remains(&self, printer: &Printer) {
        let is_source_known = !self.snapshot.pipeline.source_url.is_empty();
        printer.line(match self.snapshot.slot {
            Some(_) => "The slot retains all WAL since the stop, which can fill the source's disk",
            None if is_source_known => {
                "If the source's binlog expires meanwhile, the tables are loaded again"
            }
            None => "A PostgreSQL source retains all WAL since the stop, which can fill its disk",
        });
        printer.line(&format!(
            "Repeat the copy's command to continue, or run `{}` to end it",
            sanitize_line(&self.remove_command)
        ));
    }
}

fn list(printer: &Printer, copies: &[Status]) {
    if copies.is_empty() {
        return printer.status("There are no copies; for one in another directory, add `--data-dir`");
    }

    let row = |copy: &Status| {
        let pipeline = &copy.snapshot.pipeline;
        let targets: Vec<_> = pipeline
            .targets
            .iter()
            .map(|target| target.url.as_str())
            .collect();
        let cells = [
            copy.name.clone(),
            copy.summary(),
            pipeline.lag_ms.map(seconds).unwrap_or_default(),
            pipeline.source_url.clone(),
            targets.join(", "),
        ];
        Vec::from(cells.map(|cell| sanitize_line(&cell)))
    };
    let rows: Vec<_> = copies.iter().map(row).collect();
    let columns = ["NAME", "STATUS", "BEHIND", "FROM", "TO"].map(Column::new);
    printer.line(&render_table(&columns, &rows, printer.style()));
}
