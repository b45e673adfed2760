//! Drops the slots and publications of the pipelines that end with this process. A forgotten slot fills its server's disk.

use std::time::Duration;

use towpath_connect::resource::CreatedResource;
use towpath_runtime::resources::{DropOutcome, drop_all};
use towpath_runtime::unit::Environment;

use crate::printer::Printer;

/// The limit for all pipelines together, so that an unreachable database does not prevent the exit.
const DROP_TIMEOUT: Duration = Duration::from_secs(8);

/// Drops the pipelines' slots and publications. Call this after the worker has stopped.
pub(super) async fn run(environment: &Environment, printer: &mut Printer) {
    let sources = environment.diagnostics.resources().take();
    let mut seen: Vec<_> = sources
        .iter()
        .flat_map(|source| source.resources.clone())
        .collect();
    for mut source in environment.diagnostics.used_slots().take() {
        source.resources.retain(|slot| !seen.contains(slot));
        for slot in source.describe(environment) {
            warn_kept(&slot, "this process did not create it", printer);
        }
        seen.extend(source.resources);
    }

    let (ended, resumable): (Vec<_>, Vec<_>) = sources
        .into_iter()
        .partition(|source| environment.uses_local_log(&source.config));
    for (resource, outcome) in drop_all(environment, &ended, DROP_TIMEOUT).await {
        let what = describe(&resource);
        let statement = &resource.drop_statement;
        match outcome {
            DropOutcome::Dropped => printer.line(&format!("Dropped {what}")),
            DropOutcome::Missing => {}
            DropOutcome::Failed(reason) => printer.error(&format!(
                "warning: could not drop {what}: {reason}\nhint: unless it is still needed, run `{statement}` there"
            )),
        }
    }

    for resource in resumable.iter().flat_map(|source| source.describe(environment)) {
        warn_kept(&resource, "its pipeline's topic remains in Kafka", printer);
    }
}

fn warn_kept(resource: &CreatedResource, reason: &str, printer: &mut Printer) {
    printer.error(&format!(
        "warning: did not drop {}, because {reason}\nhint: unless the pipeline will continue, run `{}` there",
        describe(resource),
        resource.drop_statement
    ));
}

fn describe(resource: &CreatedResource) -> String {
    format!("{} \"{}\" in {}", resource.kind, resource.name, resource.location)
}
