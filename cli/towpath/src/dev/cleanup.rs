//! Drops the slots and publications of the pipelines that end with this process. A forgotten slot fills its server's disk.

use std::time::Duration;

use towpath_connect::resource::CreatedResource;
use towpath_runtime::resources::{DropOutcome, drop_all};
use towpath_runtime::unit::Environment;

use crate::printer::Printer;

/// The limit for all pipelines together, so that an unreachable database does not prevent the exit.
const DROP_TIMEOUT: Duration = Duration::from_secs(8);

/// Call this after the worker has stopped.
pub(super) async fn run(environment: &Environment, printer: &mut Printer) {
    let sources = environment.diagnostics.resources().take().into_iter();
    let (ended, resumable): (Vec<_>, Vec<_>) =
        sources.partition(|source| environment.writes_to_built_in_broker(&source.config));
    for (resource, outcome) in drop_all(environment, &ended, DROP_TIMEOUT).await {
        let (what, statement) = (describe(&resource), &resource.drop_statement);
        match outcome {
            DropOutcome::Dropped => printer.line(&format!("Dropped {what}")),
            DropOutcome::Missing => {}
            DropOutcome::Failed(reason) => printer.error(&format!(
                "warning: could not drop {what}: {reason}\nhint: unless it is still needed, run `{statement}` there"
            )),
        }
    }
    for resource in resumable.iter().flat_map(|source| source.describe(environment)) {
        let (what, statement) = (describe(&resource), &resource.drop_statement);
        printer.error(&format!(
            "warning: did not drop {what}, because its pipeline's topic remains in Kafka\n\
             hint: unless the pipeline will continue, run `{statement}` there"
        ));
    }
}

fn describe(resource: &CreatedResource) -> String {
    format!("{} \"{}\" in {}", resource.kind, resource.name, resource.location)
}
