//! `migrate plan`: prints a verdict for each connector: whether it is ready to move, differs in Towpath, or is blocked.

use serde::Serialize;
use towpath_types::debezium::DEBEZIUM_VERSION;
use towpath_types::{Implementation, TargetState};

use super::args::AcceptedRisks;
use super::fit::Fit;
use super::journal::Journal;
use super::sides::Sides;
use super::{debezium, fit, place};
use crate::args::OutputArgs;
use crate::failure::{CommandError, MigrateError, Side};
use crate::output::{self, Format};
use crate::printer::Printer;
use crate::table::{self, Column};
use crate::untrusted_text::{sanitize, sanitize_line};

const COLUMNS: [Column; 5] = [
    Column::new("NAME"),
    Column::new("CLUSTER"),
    Column::states("TARGET STATE"),
    // These cells are single words, so each connector keeps to one line.
    Column::new("PLUGIN").wrapped(),
    Column::new("VERDICT"),
];
/// The number of causes or differences that a verdict names. The others are counted.
const MAX_NAMED: usize = 3;

#[derive(Default, Serialize)]
struct Line<'a> {
    name: &'a str,
    cluster: Option<Side>,
    target_state: Option<TargetState>,
    unfinished: bool,
    /// Whether Towpath would run the connector natively or in Java. Set only if the connector is ready to move.
    implementation: Option<Implementation>,
    blocked_by: Vec<String>,
    differs_in: Vec<String>,
    problems: Vec<String>,
    /// The differences, followed by the warnings and the Debezium release.
    differences: Vec<String>,
    #[serde(skip)]
    warning_count: usize,
    /// Describes the sampled records that match Towpath's converters.
    sample: Option<String>,
}

pub(super) async fn print(
    sides: &Sides<'_>,
    journal: &Journal,
    names: &[String],
    accepted: AcceptedRisks,
    verbose: bool,
    output: OutputArgs,
) -> Result<(), CommandError> {
    let printer = sides.towpath.printer;
    let mut lines = Vec::new();
    for name in names {
        printer.waiting_for(format!("the validation of {}", sanitize_line(name)));
        let mut line = Line {
            name,
            unfinished: journal.unfinished(name).is_some(),
            ..Line::default()
        };
        match line.fill(sides, journal, accepted).await {
            Ok(()) => {}
            Err(CommandError::Migrate(error)) => {
                line.add(Fit::blocked(cause(&error), format!("{error}; {}", error.hint())));
            }
            Err(failure) => return Err(failure),
        }
        lines.push(line);
    }

    match output.format() {
        Format::Table => print_table(printer, &lines, verbose),
        format => output::print(printer, format, &lines),
    }

    if lines.iter().all(|line| line.problems.is_empty()) {
        Ok(())
    } else {
        Err(CommandError::Reported)
    }
}

fn print_table(printer: &Printer, lines: &[Line<'_>], verbose: bool) {
    let rows: Vec<_> = lines.iter().map(Line::row).collect();
    printer.line(&table::render(&COLUMNS, &rows, printer.style()));

    for line in lines {
        let notes = line.differences.iter().chain(&line.sample).filter(|_| verbose);
        for remark in line.problems.iter().chain(notes) {
            printer.line(&sanitize(&format!("{}: {remark}", line.name)));
        }
    }

    let has_more = |line: &Line<'_>| !line.differs_in.is_empty() || line.warning_count > 0;
    if !verbose && lines.iter().any(has_more) {
        printer.status("add `--verbose` to see each difference and warning");
    }
}

/// Names the subject of an error, in words that follow "blocked by".
fn cause(error: &MigrateError) -> &'static str {
    if matches!(
        error,
        MigrateError::NameConflict
            | MigrateError::Edited(_)
            | MigrateError::Hidden(_)
            | MigrateError::Unfit(_)
    ) {
        "its configuration"
    } else {
        "its state"
    }
}

/// Names the first items, and counts the others.
fn summary(items: &[String]) -> String {
    let (named, others) = items.split_at(items.len().min(MAX_NAMED));
    let named = sanitize_line(&named.join(", "));
    match others.len() {
        0 => named,
        count => format!("{named} and {count} more"),
    }
}

impl Line<'_> {
    async fn fill(
        &mut self,
        sides: &Sides<'_>,
        journal: &Journal,
        accepted: AcceptedRisks,
    ) -> Result<(), CommandError> {
        let recorded = journal.get(self.name);
        let entry = place::locate(sides, self.name, recorded).await?;
        self.cluster = Some(entry.owner);
        self.target_state = Some(entry.state);
        if entry.owner == Side::Towpath {
            return Ok(());
        }

        let configs = place::configs(sides, self.name, entry.owner, recorded).await?;
        let config = debezium::with_version(sides, self.name, &configs.current).await?;
        let mut fit = fit::check(sides, self.name, &config, entry.state, accepted).await?;
        if entry.had_failed {
            fit.warnings
                .push("it has failed in Kafka Connect, and may fail in Towpath too".to_owned());
        }
        self.add(fit);

        if let Some(version) = config.get(DEBEZIUM_VERSION).filter(|_| config != configs.current) {
            self.differences.push(format!(
                "`{DEBEZIUM_VERSION}` is set to `{version}`, the release in Kafka Connect"
            ));
        }
        Ok(())
    }

    fn add(&mut self, fit: Fit) {
        self.implementation = fit.implementation.filter(|_| fit.problems.is_empty());
        self.blocked_by = fit.blocked_by;
        self.differs_in = fit.differs_in;
        self.problems = fit.problems;
        self.warning_count = fit.warnings.len();
        self.differences = [fit.differences, fit.warnings].concat();
        self.sample = fit.sample;
    }

    fn verdict(&self) -> String {
        if self.unfinished {
            return "unfinished move".to_owned();
        }
        if !self.blocked_by.is_empty() {
            return format!("blocked by {}", summary(&self.blocked_by));
        }
        if self.cluster == Some(Side::Towpath) {
            return "moved".to_owned();
        }

        let verdict = match &self.differs_in[..] {
            [] => "ready".to_owned(),
            aspects => format!("differs in {}", summary(aspects)),
        };
        match self.warning_count {
            0 => verdict,
            1 => format!("{verdict} (1 warning)"),
            count => format!("{verdict} ({count} warnings)"),
        }
    }

    fn row(&self) -> Vec<String> {
        let plugin = match self.implementation {
            Some(Implementation::Native) => "native",
            Some(Implementation::Java) => "Java",
            None => "",
        };
        vec![
            sanitize_line(self.name),
            self.cluster.map(|side| side.to_string()).unwrap_or_default(),
            self.target_state
                .map(|state| state.to_string())
                .unwrap_or_default(),
            plugin.to_owned(),
            self.verdict(),
        ]
    }
}
