//! `acknowledge`: accepts a connector's known loss, so that it no longer affects its verdict or its runs.

use clap::Args;
use serde_json::json;

use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::Outcomes;
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct AcknowledgeArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    name: String,
    /// Tables of a source, or topics of a sink; all if none is named
    #[arg(value_name = "INPUT")]
    inputs: Vec<String>,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &AcknowledgeArgs) -> Result<(), CommandError> {
    let name = &args.name;
    let count = session
        .cluster
        .acknowledge_loss(name, args.inputs.clone())
        .await?;
    let message = match count {
        0 => format!("Nothing to acknowledge for connector {name}"),
        _ => format!("Acknowledged {count} known loss(es) of connector {name}; no data was repaired"),
    };
    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    outcomes.add(
        &message,
        json!({"name": name, "action": "acknowledged", "count": count}),
    );
    outcomes.finish();
    Ok(())
}
