//! Finds the connectors that `--prune` deletes, and refuses to prune if the input may be incomplete.

use std::collections::HashSet;

use super::plan::source_of;
use crate::api::StoredConnectors;
use crate::documents::{Input, MayHold};
use crate::failure::ApplyError;

/// Returns the connectors that the input's sources have applied and no longer define.
pub(super) fn obsolete(
    input: &Input,
    given: Option<&str>,
    stored: &StoredConnectors,
) -> Result<Vec<String>, ApplyError> {
    if let Some(path) = input.without_source.first() {
        return Err(ApplyError::NoSource(path.clone()));
    }
    let mut defined: HashSet<&str> = input
        .documents
        .iter()
        .filter_map(|one| one.name_or(given))
        .collect();
    for skipped in &input.skipped {
        match &skipped.may_hold {
            MayHold::Nothing => {}
            MayHold::Connector(name) => defined.extend([name.as_str()]),
            MayHold::Anything => return Err(ApplyError::Incomplete(skipped.origin.clone())),
        }
    }
    let mut obsolete = Vec::new();
    for source in &input.sources {
        let applied = stored
            .iter()
            .filter(|(name, connector)| source_of(name, &connector.config) == Some(source.as_str()));
        let (kept, gone): (Vec<String>, Vec<String>) = applied
            .map(|(name, _)| name.clone())
            .partition(|name| defined.contains(name.as_str()));
        // This is what a copied source file or a wrong checkout looks like.
        if kept.is_empty() && !gone.is_empty() {
            let name = source.clone();
            return Err(ApplyError::NothingInCommon { name, gone });
        }
        obsolete.extend(gone);
    }
    Ok(obsolete)
}
