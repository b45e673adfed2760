//! `get loggers`, `get logger`, `patch logger`.

use std::collections::BTreeMap;

use super::{Session, get};
use crate::api::{LevelChange, Logger};
use crate::args::{LoggerArgs, LoggerScope, OutputArgs, PatchLoggerArgs};
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::table::{self, Column};
use crate::version::{Feature, Version, require};

/// The name that means every logger.
const ALL: &str = "ALL";
const CLUSTER_SCOPE: Feature = Feature::new("Cluster-wide logging adjustments", Version::new(3, 7));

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
    let change = LevelChange {
        logger: &args.name,
        level: args.level.word(),
        is_cluster_wide: args.scope == LoggerScope::Cluster,
    };
    if change.is_cluster_wide {
        require(session.cluster.as_ref(), CLUSTER_SCOPE).await?;
    }
    let changed = session.cluster.set_log_level(change).await?;
    if args.output.output.unwrap_or_default() != Format::Table {
        let logger = |name: String| {
            let level = change.level.to_owned();
            let last_modified = None;
            (name, Logger { level, last_modified })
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
        changed.iter().for_each(|name| session.printer.line(name));
    }
    Ok(())
}

fn show(session: &Session<'_>, output: OutputArgs, loggers: &BTreeMap<String, Logger>) {
    match output.output.unwrap_or_default() {
        Format::Table => {
            let columns = [Column::new("LOGGER"), Column::states("LEVEL")];
            let row = |(name, logger): (&String, &Logger)| vec![name.clone(), logger.level.clone()];
            let rows: Vec<_> = loggers.iter().map(row).collect();
            get::print_table(session, &table::render(&columns, &rows, session.printer.style()));
        }
        format => output::print(session.printer, format, loggers),
    }
}
