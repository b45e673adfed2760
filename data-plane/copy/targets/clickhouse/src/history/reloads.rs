//! Finds the rows that a reload has lost. The source has deleted them while the table took no changes, or without
//! logging it.
//!
//! A new mask, condition or type also makes rows disappear. Recording those would invent deletes, and keep the very
//! values that the user wants to hide, so such a reload records nothing, and says so.

use std::collections::BTreeSet;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::Table;
use towpath_copy::sink::Place;

use super::{Histories, can_keep};
use crate::errors::{ForTable, Result};
use crate::names::history_view_name;
use crate::sql::literal;
use crate::storage::history::digest;
use crate::storage::{Field, Storage};
use crate::values::Scalar;
use crate::writer::Writer;

const OTHER_CONDITION: &str = "its row condition has changed";
const NO_KEY: &str = "it has no lasting key, and a mask or type may have changed its values";
const OTHER_KEYS: &str = "a mask or type may have changed all its keys";

/// Adds the rows that only `old` has to the history, without the `omitted` fields. `earlier` is that storage's
/// definition. Returns the reason if the two cannot be compared.
pub(crate) async fn keep_replaced_rows(
    writer: &mut Writer,
    histories: &mut Histories,
    place: &Place,
    (earlier, old): (&Table, &Storage),
    new: &Storage,
    omitted: &BTreeSet<String>,
) -> Result<Option<&'static str>> {
    if !can_keep(&writer.client, place, old).await? {
        return Ok(None);
    }
    if earlier.condition != place.definition.condition {
        return Ok(Some(OTHER_CONDITION));
    }

    // Compare the old key, or else all common columns.
    let mut pairs = paired(old.fields_of(&old.key), new);
    let has_key = !pairs.is_empty() && pairs.len() == old.key.len();
    if !has_key {
        pairs = paired(&old.fields, new);
    }

    // The source starts a generation when a mask changes. A masked key is text.
    let is_retyped = pairs
        .iter()
        .any(|(old, new)| old.data_type.scalar != new.data_type.scalar);
    let has_text = pairs
        .iter()
        .any(|(_, new)| matches!(new.data_type.scalar, Scalar::Text | Scalar::Binary));
    let may_differ = is_retyped || (has_text && earlier.generation != place.definition.generation);
    if may_differ && !has_key {
        return Ok(Some(NO_KEY));
    }

    let identity = digest(pairs.iter().map(|(old, new)| converted(old, new)));
    let new_rows = new.current_rows(&writer.client);
    let identities = format!(
        "(SELECT {} FROM {new_rows})",
        digest(pairs.iter().map(|(_, new)| new.quoted()))
    );
    if may_differ {
        let query = format!(
            "SELECT toBool(count() > 0 AND NOT max({identity} IN {identities}) AND (SELECT count() FROM {new_rows}) > 0) \
             FROM {}",
            old.current_rows(&writer.client)
        );
        let (is_disjoint,): (bool,) = writer.client.query_one(&query).await.for_table(place)?;
        if is_disjoint {
            return Ok(Some(OTHER_KEYS));
        }
    }

    let mut conditions = vec![format!("{identity} NOT IN {identities}")];
    conditions.extend(outlives_new_ttl(old, new));
    histories
        .keep_rows_without(writer, place, &conditions.join(" AND "), omitted)
        .await?;
    Ok(None)
}

/// Reports that the table's last reload has recorded nothing.
pub(crate) fn gap(storage: &Storage) -> Option<Finding> {
    let message = format!(
        "\"{}\" lacks any rows that were deleted while its table waited for a reload, because {}",
        history_view_name(&storage.view),
        storage.history_gap.as_ref()?
    );
    let fix = "the next reload or truncation clears this notice";
    Some(Finding::new(
        FindingKind::IncompleteCopy,
        Severity::Notice,
        message,
        fix,
    ))
}

/// Pairs each of `fields` with the field of the same name in `new`, if it has one.
fn paired<'a>(fields: impl IntoIterator<Item = &'a Field>, new: &'a Storage) -> Vec<(&'a Field, &'a Field)> {
    let pair = |old: &'a Field| Some((old, new.fields.iter().find(|field| field.name == old.name)?));
    fields.into_iter().filter_map(pair).collect()
}

/// Returns the value of `old` in the type of `new`.
fn converted(old: &Field, new: &Field) -> String {
    let scalar = new.data_type.scalar;
    if old.data_type.scalar == scalar {
        return old.quoted();
    }
    format!(
        "accurateCastOrNull(toString({}), {})",
        old.quoted(),
        literal(&scalar.to_string())
    )
}

/// Returns the condition that a row of `old` has not expired in `new`. The rows that a TTL removes were not deleted.
fn outlives_new_ttl(old: &Storage, new: &Storage) -> Option<String> {
    let field = new.field(new.layout.expiry?.0)?;
    let is_same = |other: &Field| other.name == field.name && other.data_type.scalar.is_time();
    new.unexpired("_towpath")
        .filter(|_| old.fields.iter().any(is_same))
}
