//! Finds tables whose record key does not identify a row, so that the records of one row would replace or delete another.
//! The task and validation report them with the same words.

use towpath_cdc::Table;
use towpath_cdc::filter::Filters;
use towpath_connect::ConnectorError;
use towpath_postgres_types::{Described, KeyFlaw};

use crate::catalog::unpublished::Unpublished;

/// Whether `message.key.columns` replaces the table's own key.
fn is_configured(described: &Described, filters: &Filters) -> bool {
    let sent = described.table.columns.iter().map(|column| &column.name);
    let mut names = sent.chain(described.omitted.iter().map(|column| &column.name));
    names.any(|name| filters.has_key_column(&described.table.id, name))
}

/// The flaw of the index that gives the record key. A configured key is the user's responsibility.
pub(crate) fn flaw(described: &Described, filters: &Filters) -> Option<KeyFlaw> {
    described.key_flaw.filter(|_| !is_configured(described, filters))
}

/// The columns of the record key that a relation lacks.
pub(crate) fn omitted_columns<'a>(described: &'a Described, filters: &Filters) -> Vec<&'a str> {
    let is_configured = is_configured(described, filters);
    let omitted = described.omitted.iter().filter(|column| {
        if is_configured {
            filters.has_key_column(&described.table.id, &column.name)
        } else {
            column.is_key
        }
    });
    omitted.map(|column| column.name.as_str()).collect()
}

pub(crate) fn describe_partial(table: &Table) -> String {
    format!(
        "the key of the table {} comes from a partial unique index, so different rows can share it; add a primary key, \
         or name unique columns in `message.key.columns`",
        table.id
    )
}

pub(crate) fn describe_unpublished(table: &Table, unpublished: &Unpublished) -> String {
    let (cause, fix) = if unpublished.is_generated {
        (
            "it is generated",
            "set `publish_generated_columns = stored` in the publication (PostgreSQL 18 and later)",
        )
    } else {
        ("the publication's column list omits it", "add it to that list")
    };
    format!(
        "changes to the table {} lack the key column `{}`, because {cause}, so different rows would share a key; name \
         other unique columns in `message.key.columns`, or {fix}",
        table.id, unpublished.column
    )
}

/// Returns the error for a description of a key's flaw.
pub(crate) fn error(description: &str) -> ConnectorError {
    ConnectorError::config(format!(
        "{description}. To write such keys anyway, set `unreliable.key.handling.mode=allow`"
    ))
}
