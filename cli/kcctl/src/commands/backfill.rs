//! `backfill`: asks the server to start or cancel an incremental snapshot.

use clap::Args;
use serde_json::json;
use towpath_rest::backfill::{BackfillRequest, NATIVE_KEY, reasons};
use towpath_rest::shell_word;
use towpath_types::TargetState;
use towpath_types::debezium::native_connector;

use crate::api::ApiError;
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
    // Kafka Connect lacks the route, so it cannot give this advice.
    if !is_native {
        return Err(refusal(args, reasons::NOT_NATIVE));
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
    let target = requested.inspect_err(|error| warn_of_unknown_outcome(session, name, error))?;

    report(session, args, target == TargetState::Running);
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

fn refusal(args: &BackfillArgs, reason: &'static str) -> CommandError {
    CommandError::NoBackfill {
        name: args.name.clone(),
        reason,
    }
}
