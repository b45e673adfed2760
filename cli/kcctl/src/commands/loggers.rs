//! `get loggers`, `get logger`, `patch logger`.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use towpath_rest::logs::LoggerLevel;

use super::get;
use crate::api::LevelChange;
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::table::{self, Column};
use crate::version::{Feature, Version, require};

/// The name that means every logger.
const ALL: &str = "ALL";
const CLUSTER_SCOPE: Feature = Feature::new("Cluster-wide logging adjustments", Version::new(3, 7));

#[derive(Debug, Args)]
pub(crate) struct LoggerArgs {
    /// Name of the logger, or ALL for all loggers
    #[arg(value_name = "LOGGER NAME")]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PatchLoggerArgs {
    /// Name of the logger, or a prefix of several names; root for all loggers
    #[arg(value_name = "LOGGER NAME")]
    pub(crate) name: String,
    /// The new log level
    #[arg(short, long, ignore_case = true)]
    pub(crate) level: LogLevel,
    /// Change the worker that receives the request, or all workers. The control plane always changes all
    #[arg(short, long, ignore_case = true, default_value = "worker")]
    pub(crate) scope: LoggerScope,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum LogLevel {
    Off,
    Fatal,
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LoggerScope {
    Worker,
    Cluster,
}

pub(super) async fn list(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    show(session, output, &session.cluster.loggers().await?);
    Ok(())
}

pub(super) async fn one(session: &Session<'_>, args: &LoggerArgs) -> Result<(), CommandError> {
    if args.name.eq_ignore_ascii_case(ALL) {
        return list(session, args.output).await;
    }
    let logger = session.cluster.logger(&args.name).await?;
    show(
        session,
        args.output,
        &BTreeMap::from([(args.name.clone(), logger)]),
    );
    Ok(())
}

pub(super) async fn patch(session: &Session<'_>, args: &PatchLoggerArgs) -> Result<(), CommandError> {
    let level = args.level.to_possible_value().expect("no level is skipped");
    let change = LevelChange {
        logger: &args.name,
        level: level.get_name(),
        is_cluster_wide: args.scope == LoggerScope::Cluster,
    };

    if change.is_cluster_wide {
        require(&session.cluster, CLUSTER_SCOPE).await?;
    }

    let changed = session.cluster.set_log_level(change).await?;
    if args.output.format() != Format::Table {
        let logger = |name: String| {
            let level = change.level.to_owned();
            let last_modified = None;
            (name, LoggerLevel { level, last_modified })
        };
        show(session, args.output, &changed.into_iter().map(logger).collect());
    } else if change.is_cluster_wide {
        session.printer.note("Updated log level");
    } else if changed.is_empty() {
        let said = format!(
            "Nothing to change: {} has the level {} already",
            args.name, change.level
        );
        session.printer.note(&said);
    } else {
        session.printer.lines(&changed);
    }
    Ok(())
}

fn show(session: &Session<'_>, output: OutputArgs, loggers: &BTreeMap<String, LoggerLevel>) {
    match output.format() {
        Format::Table => {
            let columns = [Column::new("LOGGER"), Column::states("LEVEL")];
            let row = |(name, logger): (&String, &LoggerLevel)| vec![name.clone(), logger.level.clone()];
            let rows: Vec<_> = loggers.iter().map(row).collect();
            get::print_table(session, &table::render(&columns, &rows, session.printer.style()));
        }
        format => output::print(session.printer, format, loggers),
    }
}
