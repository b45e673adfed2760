//! `backfill`: requests or cancels an incremental snapshot by adding a signal to the connector's offset. The server does
//! that if it can, and otherwise this command does.

use clap::Args;
use serde_json::json;
use towpath_rest::backfill::{BackfillRequest, NATIVE_KEY, drops_slot_on_stop, reasons, retain_current};
use towpath_rest::shell_word;
use towpath_types::debezium::native_connector;
use towpath_types::{ConnectorConfig, TargetState};

use super::lifecycle::await_stopped;
use crate::api::{ApiError, Change, Offsets};
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::Outcomes;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct BackfillArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    name: String,
    /// Captured tables, each as `schema.table`, or as `database.table` for MySQL and MariaDB
    #[arg(value_name = "TABLE", required_unless_present = "cancel")]
    tables: Vec<String>,
    /// An SQL condition that selects the rows of each table
    #[arg(long = "where", value_name = "CONDITION")]
    condition: Option<String>,
    /// Cancel the unfinished backfills of the tables, or of all tables if none is named
    #[arg(long, conflicts_with = "condition")]
    cancel: bool,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &BackfillArgs) -> Result<(), CommandError> {
    let cluster = &session.cluster;
    let name = args.name.as_str();
    let status = cluster.status(name).await?;
    let config = cluster.connector(name).await?.config;
    let class = config.get("connector.class").unwrap_or_default();
    let is_native = match &status.implementation {
        Some(chosen) => chosen.eq_ignore_ascii_case("native") && native_connector(class).is_some(),
        // The class has only one implementation.
        None => {
            let keys = cluster.plugin_keys(class).await?;
            keys.iter()
                .any(|key| key.get("name").is_some_and(|name| name == NATIVE_KEY))
        }
    };
    if !is_native {
        return Err(refusal(args, reasons::NOT_NATIVE));
    }
    if drops_slot_on_stop(&config) {
        return Err(refusal(args, reasons::DROPS_SLOT));
    }

    let request = BackfillRequest {
        tables: args.tables.clone(),
        condition: args.condition.clone(),
        cancel: args.cancel,
    };
    if request.is_too_large() {
        return Err(refusal(args, reasons::TOO_LARGE));
    }

    let requested = cluster.backfill(name, &request).await;
    let requested = requested.inspect_err(|error| warn_of_unknown_outcome(session, name, error));
    let is_running = match requested? {
        Some(target) => target == TargetState::Running,
        None => signal_while_stopped(session, args, &config, &request).await?,
    };

    report(session, args, is_running);
    if !args.cancel && status.tasks.iter().any(|task| task.status.state == "FAILED") {
        session.printer.warning(&format!(
            "the task had failed, and the backfill waits until the cause is fixed; see `kcctl describe connector {}`",
            shell_word(name)
        ));
    }
    Ok(())
}

/// Warns if the server may have stopped the connector without reporting the result. A follower responds with 503 if it
/// loses the leader.
pub(super) fn warn_of_unknown_outcome(session: &Session<'_>, name: &str, error: &ApiError) {
    if let ApiError::Lost { .. } | ApiError::TimedOut { .. } | ApiError::Refused { status: 503, .. } = error {
        session.printer.warning(&format!(
            "the request may have been stored, and may have left the connector stopped; check with \
             `kcctl describe connector {}`",
            shell_word(name)
        ));
    }
}

/// Stops the connector, stores the signal and restores the connector's state, with one request for each step. Returns
/// whether the connector was resumed.
async fn signal_while_stopped(
    session: &Session<'_>,
    args: &BackfillArgs,
    config: &ConnectorConfig,
    request: &BackfillRequest,
) -> Result<bool, CommandError> {
    let cluster = &session.cluster;
    let name = args.name.as_str();
    // Use the stored target state, because the status does not show that a failed or unassigned connector is paused,
    // and it lags behind a recent change.
    let stored = cluster.stored(true).await?.remove(name);
    let restore = match stored.and_then(|connector| connector.state) {
        Some(TargetState::Stopped) => None,
        Some(TargetState::Paused) => Some((Change::Pause, "pause")),
        Some(TargetState::Running) => Some((Change::Resume, "resume")),
        None => return Err(refusal(args, "the cluster does not report its target state")),
    };

    let argument = shell_word(name);
    if let Some((_, verb)) = restore {
        session.printer.warning(&format!(
            "stopping connector {name} for a moment; if this command is interrupted, run \
             `kcctl {verb} connector {argument}`, and then repeat it"
        ));
        cluster.change(name, Change::Stop).await?;
    }

    let requested = store_signal(session, args, config, request).await;
    if let Some((change, verb)) = restore
        && let Err(error) = cluster.change(name, change).await
    {
        let outcome = if requested.is_ok() {
            "was"
        } else {
            "may not have been"
        };
        let what = if args.cancel { "cancellation" } else { "backfill" };
        session.printer.warning(&format!(
            "the {what} {outcome} requested, and the connector is still stopped; run `kcctl {verb} connector {argument}`"
        ));
        return requested.and(Err(error.into()));
    }

    requested?;
    Ok(matches!(restore, Some((Change::Resume, _))))
}

fn report(session: &Session<'_>, args: &BackfillArgs, is_running: bool) {
    let name = &args.name;
    let tables = if args.tables.is_empty() {
        "all tables".to_owned()
    } else {
        args.tables.join(", ")
    };
    let (action, message) = if args.cancel {
        ("canceled", format!("Canceled the backfill of {tables}"))
    } else if is_running {
        let hint = format!(
            "`kcctl logs {}` shows when each table is complete",
            shell_word(name)
        );
        ("requested", format!("Requested a backfill of {tables}; {hint}"))
    } else {
        let hint = "it starts when the connector is resumed";
        ("requested", format!("Requested a backfill of {tables}; {hint}"))
    };

    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    outcomes.add(
        &message,
        json!({"name": name, "action": action, "tables": args.tables}),
    );
    outcomes.finish();
}

/// Stores the signal in the offset, after the connector has checked the tables and the condition.
async fn store_signal(
    session: &Session<'_>,
    args: &BackfillArgs,
    config: &ConnectorConfig,
    request: &BackfillRequest,
) -> Result<(), CommandError> {
    await_stopped(session, &args.name).await?;
    let mut offsets = session.cluster.offsets(&args.name).await?.offsets;
    retain_current(&mut offsets, config, |entry| entry.partition["server"].as_str());
    let Some(offset) = offsets.first_mut().and_then(|entry| entry.offset.as_object_mut()) else {
        return Err(refusal(args, reasons::NO_OFFSET));
    };
    request.add_to(offset).map_err(|reason| refusal(args, reason))?;
    session
        .cluster
        .alter_offsets(&args.name, &Offsets { offsets })
        .await?;
    Ok(())
}

fn refusal(args: &BackfillArgs, reason: &'static str) -> CommandError {
    CommandError::NoBackfill {
        name: args.name.clone(),
        reason,
    }
}
