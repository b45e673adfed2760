//! `patch connector`.

use towpath_types::ConnectorConfig;

use super::{Session, describe, selection};
use crate::args::PatchArgs;
use crate::failure::CommandError;
use crate::output::Format;

pub(super) async fn connectors(session: &Session<'_>, args: &PatchArgs) -> Result<(), CommandError> {
    if args.set.is_empty() && args.remove.is_empty() {
        return Err(CommandError::NothingToPatch);
    }
    let mut patch: ConnectorConfig = args.set.iter().cloned().collect();
    for key in &args.remove {
        patch.insert_null(key);
    }
    let names = selection::names(session, &args.selection).await?;
    let format = args.output.output.unwrap_or_default();
    for (index, name) in names.iter().enumerate() {
        if let Err(error) = session.cluster.patch_config(name, &patch).await {
            return Err(CommandError::not_done(&names, index, "patched", error.into()));
        }
        if format == Format::Table {
            session.printer.note("New connector configuration:");
        }
        describe::describe(session, std::slice::from_ref(name), false, format).await?;
    }
    Ok(())
}
