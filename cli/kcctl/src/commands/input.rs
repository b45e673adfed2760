//! The connectors in the files that `apply`, `diff` and `delete` are given.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

use clap::Args;

use crate::documents::{Document, DocumentError, Input, MayHold};
use crate::failure::CommandError;
use crate::printer::Printer;
use crate::untrusted_text::sanitize_line;

#[derive(Debug, Args)]
pub(crate) struct StrimziArgs {
    /// Skip KafkaConnector resources whose label strimzi.io/cluster names another cluster
    #[arg(long, value_name = "NAME", requires = "files")]
    strimzi_cluster: Option<String>,
}

/// Reads `files`, and warns about every skipped file and ignored field. Returns at least one document, and at most one
/// for each connector name.
pub(super) fn read(
    printer: &Printer,
    files: &[PathBuf],
    strimzi: &StrimziArgs,
) -> Result<Input, CommandError> {
    let mut input = Input::default();
    let result = input
        .read(files)
        .and_then(|()| select_cluster(&mut input, strimzi.strimzi_cluster.as_deref()))
        .and_then(|()| remove_duplicates(&mut input));

    for skipped in &input.skipped {
        printer.warning(&sanitize_line(&format!(
            "skipped {}: {}",
            skipped.origin, skipped.reason
        )));
    }
    for warning in &input.warnings {
        printer.warning(&sanitize_line(warning));
    }

    result?;
    if input.documents.is_empty() {
        return Err(DocumentError::NoConnector.into());
    }
    Ok(input)
}

/// Returns the name of a document's connector, or an error if neither the document nor `given` has one.
pub(super) fn name_of<'a>(document: &'a Document, given: Option<&'a str>) -> Result<&'a str, CommandError> {
    document.name_or(given).ok_or_else(|| CommandError::NoName {
        origin: document.origin.clone(),
    })
}

fn select_cluster(input: &mut Input, wanted: Option<&str>) -> Result<(), DocumentError> {
    let Some(wanted) = wanted else {
        let labels = input
            .documents
            .iter()
            .filter_map(|one| one.strimzi_cluster.as_deref());
        let clusters: BTreeSet<_> = labels.collect();
        let clusters: Vec<_> = clusters.into_iter().collect();
        if clusters.len() > 1 {
            return Err(DocumentError::SeveralClusters(sanitize_line(
                &clusters.join(", "),
            )));
        }
        return Ok(());
    };

    for document in std::mem::take(&mut input.documents) {
        match &document.strimzi_cluster {
            Some(cluster) if cluster != wanted => {
                let may_hold = MayHold::Connector(document.label(None));
                input.skip(document.origin, format!("it is for cluster {cluster}"), may_hold);
            }
            _ => input.documents.push(document),
        }
    }
    Ok(())
}

/// Keeps the last document of each name. A duplicate in a subdirectory is an error, because subdirectories with the same
/// connectors usually belong to different environments.
fn remove_duplicates(input: &mut Input) -> Result<(), DocumentError> {
    let mut positions = HashMap::new();
    for document in std::mem::take(&mut input.documents) {
        let name = document.label(None);
        let end = input.documents.len();
        let position = *positions.entry(name.clone()).or_insert(end);
        let Some(earlier) = input.documents.get_mut(position) else {
            input.documents.push(document);
            continue;
        };
        if earlier.is_nested || document.is_nested {
            return Err(DocumentError::Duplicate {
                name: sanitize_line(&name),
                first: earlier.origin.clone(),
                second: document.origin,
            });
        }

        let reason = format!("{} defines connector \"{name}\" again", document.origin);
        let replaced = std::mem::replace(earlier, document);
        input.skip(replaced.origin, reason, MayHold::Nothing);
    }
    Ok(())
}
