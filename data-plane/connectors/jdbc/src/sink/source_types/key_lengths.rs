//! Divides MySQL's maximum key length among the columns of a key.

use mysql_async::ServerError;
use towpath_sql_client::error::DbError;

use super::names::mysql_length;
use super::relation::Relation;
use crate::sink::ddl::MAX_KEY_CHARS;
use crate::sink::layout::Layout;
use crate::sink::store::TableFacts;

/// The share that is reserved for a column that is not text, in characters of four bytes.
const OTHER_CHARS: usize = 8;
/// The minimum share of a short text column, so that it can also hold the numbers or dates of another type.
const SHORT_CHARS: usize = 64;
const ER_TOO_LONG_KEY: u16 = 1071;

/// Whether the server rejected a statement because a key would exceed its maximum length.
pub(super) fn is_too_long(error: &DbError) -> bool {
    let DbError::Statement(cause) = error else {
        return false;
    };
    cause
        .downcast_ref::<ServerError>()
        .is_some_and(|error| error.code == ER_TOO_LONG_KEY)
}

/// Sets the share of each key column, and shortens the text columns that exceed theirs.
pub(super) fn fit(layout: &mut Layout, facts: Option<&TableFacts>) {
    let lengths = layout.keys.iter().map(|key| {
        let field = &layout.fields[*key];
        let wanted = field
            .copied
            .as_ref()
            .and_then(|copied| mysql_length(&copied.declared));
        // Count the existing column's length if it is longer than the field's, as in a replay, because the column still
        // takes that much of the key.
        let column = facts.and_then(|facts| layout.column(facts, &field.name));
        let current = column.and_then(|column| mysql_length(&column.declared));
        let needed = wanted.max(current.filter(|length| *length <= MAX_KEY_CHARS));
        // Reserve a share for a column whose type is of another family than the field's, because it may have to become
        // text.
        let is_unrelated = column
            .zip(field.copied.as_ref())
            .is_some_and(|(column, copied)| Relation::new(&column.declared, copied) == Relation::Unrelated);
        (wanted, needed.or(is_unrelated.then_some(SHORT_CHARS)))
    });
    let (wanted, needed): (Vec<Option<usize>>, Vec<Option<usize>>) = lengths.unzip();
    let shares = divide(&needed);

    for (index, key) in layout.keys.iter().enumerate() {
        let Some(copied) = &mut layout.fields[*key].copied else {
            continue;
        };

        let equal = room(&wanted) / wanted[index].map_or(wanted.len(), |_| wanted.iter().flatten().count());
        let share = match (&shares, needed[index]) {
            (Some(shares), Some(_)) => shares[index],
            // A column that becomes text can take only the room that the others leave.
            (None, Some(length)) if wanted[index].is_none() => {
                let spare = room(&needed) - needed.iter().flatten().sum::<usize>();
                equal.clamp(length, length + spare)
            }
            (_, needed) => equal.max(needed.unwrap_or_default()),
        };

        copied.key_length = Some(share);
        // Use the fallback type if the column exceeds its share or its type has no length, because `TEXT`, `BLOB` and
        // `JSON` cannot be indexed at any length.
        if wanted[index].is_some_and(|length| !copied.declared.contains('(') || length > share) {
            copied.declared = copied.catch_all();
        }
    }
}

/// Returns the total length available to the key's text columns. In `lengths`, the other columns are `None`.
fn room(lengths: &[Option<usize>]) -> usize {
    let others = lengths.iter().filter(|length| length.is_none()).count();
    MAX_KEY_CHARS.saturating_sub(others * OTHER_CHARS)
}

/// Gives the short text columns their lengths, and the long ones equal parts of the rest. Returns `None` if all fit.
fn divide(lengths: &[Option<usize>]) -> Option<Vec<usize>> {
    let mut room = room(lengths);
    let texts = lengths.iter().enumerate();
    let mut texts: Vec<(usize, usize)> = texts
        .filter_map(|(index, length)| Some(((*length)?, index)))
        .collect();
    if texts
        .iter()
        .map(|(length, _)| *length)
        .fold(0, usize::saturating_add)
        <= room
    {
        return None;
    }
    texts.sort_unstable();
    let mut shares = vec![0; lengths.len()];
    for (done, (length, index)) in texts.iter().enumerate() {
        shares[*index] = (room / (texts.len() - done)).min((*length).max(SHORT_CHARS));
        room -= shares[*index];
    }
    Some(shares)
}
