//! `migrate plan`: prints, for each connector, what `migrate run` would do and what would block it.

use serde::Serialize;
use towpath_types::debezium::DEBEZIUM_VERSION;
use towpath_types::{Implementation, TargetState};

use super::args::AcceptedRisks;
use super::journal::Journal;
use super::sides::Sides;
use super::{debezium, fit, place};
use crate::args::OutputArgs;
use crate::failure::{CommandError, Side};
use crate::output::{self, Format};
use crate::table::{self, Column};
use crate::untrusted_text::{sanitize, sanitize_line};

const COLUMNS: [Column; 4] = [
    Column::new("NAME"),
    Column::new("CLUSTER"),
    Column::states("TARGET STATE"),
    Column::new("PLAN"),
];

#[derive(Default, Serialize)]
struct Line<'a> {
    name: &'a str,
    cluster: Option<Side>,
    target_state: Option<TargetState>,
    unfinished: bool,
    /// Whether Towpath would run the connector natively or in Java. Set only if the connector is ready to move.
    implementation: Option<Implementation>,
    problems: Vec<String>,
    differences: Vec<String>,
    /// Describes the sampled records that match Towpath's converters.
    sample: Option<String>,
}

pub(super) async fn print(
    sides: &Sides<'_>,
    journal: &Journal,
    names: &[String],
    accepted: AcceptedRisks,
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
            Err(CommandError::Migrate(error)) => line.problems.push(format!("{error}; {}", error.hint())),
            Err(failure) => return Err(failure),
        }
        lines.push(line);
    }

    let format = output.format();
    if format == Format::Table {
        let rows: Vec<_> = lines.iter().map(Line::row).collect();
        printer.line(&table::render(&COLUMNS, &rows, printer.style()));
        for line in &lines {
            for remark in line.problems.iter().chain(&line.differences).chain(&line.sample) {
                printer.line(&sanitize(&format!("{}: {remark}", line.name)));
            }
        }
    } else {
        output::print(printer, format, &lines);
    }

    if lines.iter().all(|line| line.problems.is_empty()) {
        Ok(())
    } else {
        Err(CommandError::Reported)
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

        if entry.owner == Side::Connect {
            let configs = place::configs(sides, self.name, entry.owner, recorded).await?;
            let config = debezium::with_version(sides, self.name, &configs.current).await?;
            let fit = fit::check(sides, self.name, &config, entry.state, accepted).await?;
            self.implementation = fit.implementation.filter(|_| fit.problems.is_empty());
            self.problems = fit.problems;
            self.differences = fit.differences;
            self.sample = fit.sample;
            if let Some(version) = config.get(DEBEZIUM_VERSION).filter(|_| config != configs.current) {
                self.differences.push(format!(
                    "`{DEBEZIUM_VERSION}` is set to `{version}`, the release in Kafka Connect"
                ));
            }
            if entry.had_failed {
                self.differences
                    .push("it has failed in Kafka Connect, and may fail in Towpath too".to_owned());
            }
        }
        Ok(())
    }

    fn row(&self) -> Vec<String> {
        let plan = match self.implementation {
            _ if self.unfinished => "unfinished move",
            _ if !self.problems.is_empty() => "cannot move",
            Some(Implementation::Native) => "runs natively",
            Some(Implementation::Java) => "runs as a Java plugin",
            None => "moved",
        };
        vec![
            sanitize_line(self.name),
            self.cluster.map(|side| side.to_string()).unwrap_or_default(),
            self.target_state
                .map(|state| state.to_string())
                .unwrap_or_default(),
            plan.to_owned(),
        ]
    }
}
