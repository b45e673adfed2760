//! Finds the connectors that `--prune` deletes, and refuses to prune if the input may be incomplete or its source name
//! may belong to another directory too.

use std::collections::HashSet;

use super::plan::source_of;
use crate::api::StoredConnectors;
use crate::documents::{Input, MayHold, SOURCE_FILE};
use crate::failure::{ApplyError, listed};
use crate::printer::Printer;
use crate::untrusted_text::sanitize_line;

/// Returns the connectors that the input's sources have applied and no longer define.
pub(super) fn obsolete(
    input: &Input,
    given: Option<&str>,
    stored: &StoredConnectors,
) -> Result<Vec<String>, ApplyError> {
    if let Some(path) = input.without_source.first() {
        return Err(ApplyError::NoSource(path.clone()));
    }
    let mut skipped = input.skipped.iter();
    if let Some(skipped) = skipped.find(|skipped| skipped.may_hold == MayHold::Anything) {
        return Err(ApplyError::Incomplete(skipped.origin.clone()));
    }
    let defined = defined_names(input, given);
    let mut obsolete = Vec::new();
    for source in &input.sources {
        obsolete.extend(no_longer_defined(input, source, &defined, stored)?);
    }
    Ok(obsolete)
}

/// Removes the source name from the documents whose source `--prune` would refuse, and warns. Recording that name would
/// make this directory look like the owner of another directory's connectors, and the next `--prune` would delete them.
pub(in crate::commands) fn withhold_doubtful_sources(
    input: &mut Input,
    given: Option<&str>,
    stored: &StoredConnectors,
    printer: &Printer,
) {
    let defined = defined_names(input, given);
    let mut doubtful = HashSet::new();
    for source in input.source_directories.keys() {
        let reason = match no_longer_defined(input, source, &defined, stored) {
            Ok(_) => continue,
            Err(ApplyError::NothingInCommon { gone, .. }) => format!(
                "none of its connectors is in this directory ({}); if they belong to another directory, change the name \
                 in `{SOURCE_FILE}`, and otherwise delete them",
                listed(&gone)
            ),
            Err(_) => format!("several directories have that name; give each its own in `{SOURCE_FILE}`"),
        };
        printer.warning(&sanitize_line(&format!(
            "source `{source}` is not recorded, because {reason}"
        )));
        doubtful.insert(source.clone());
    }

    for document in &mut input.documents {
        document
            .source
            .take_if(|source| doubtful.contains(source.as_str()));
    }
}

/// Returns the names of the input's connectors, including the skipped ones.
fn defined_names<'a>(input: &'a Input, given: Option<&'a str>) -> HashSet<&'a str> {
    let skipped = input
        .skipped
        .iter()
        .filter_map(|skipped| match &skipped.may_hold {
            MayHold::Connector(name) => Some(name.as_str()),
            MayHold::Nothing | MayHold::Anything => None,
        });
    let applied = input.documents.iter().filter_map(|one| one.name_or(given));
    applied.chain(skipped).collect()
}

fn no_longer_defined(
    input: &Input,
    source: &str,
    defined: &HashSet<&str>,
    stored: &StoredConnectors,
) -> Result<Vec<String>, ApplyError> {
    let directories = input.source_directories.get(source);
    if directories.is_some_and(|directories| directories.len() > 1) {
        return Err(ApplyError::SharedSource(source.to_owned()));
    }
    let applied = stored
        .iter()
        .filter(|(name, connector)| source_of(name, &connector.config) == Some(source));
    let (kept, gone): (Vec<String>, Vec<String>) = applied
        .map(|(name, _)| name.clone())
        .partition(|name| defined.contains(name.as_str()));
    // Refuse to prune if no connector would remain, which suggests a copied source file or a wrong checkout.
    if kept.is_empty() && !gone.is_empty() {
        let name = source.to_owned();
        return Err(ApplyError::NothingInCommon { name, gone });
    }
    Ok(gone)
}
