//! The optional fields of a table map, which `binlog_row_metadata` selects. A malformed field counts as absent.

use super::table_map::{LoggedColumn, column_type as kind};
use crate::charset::charset_of_collation;
use crate::cursor::{Cursor, text};

const SIGNEDNESS: u8 = 1;
const DEFAULT_CHARSET: u8 = 2;
const COLUMN_CHARSETS: u8 = 3;
const COLUMN_NAMES: u8 = 4;

/// What MySQL 8 logs about a column by default, and MariaDB with `binlog_row_metadata=MINIMAL` or `FULL`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColumnAttributes {
    pub is_unsigned: Option<bool>,
    /// The character set of a string, or `binary`.
    pub charset: Option<&'static str>,
}

fn field(mut fields: Cursor<'_>, wanted: u8) -> Option<Cursor<'_>> {
    loop {
        let field = fields.u8().ok()?;
        let value = fields.packed_bytes().ok()?;
        if field == wanted {
            return Some(Cursor(value));
        }
    }
}

pub(super) fn column_names(fields: Cursor<'_>) -> Option<Vec<String>> {
    let mut names = field(fields, COLUMN_NAMES)?;
    Some(std::iter::from_fn(|| names.packed_bytes().ok().map(text)).collect())
}

/// The collation of each of the first `count` strings.
fn collations(fields: Cursor<'_>, count: usize) -> Option<Vec<u64>> {
    if let Some(mut listed) = field(fields, COLUMN_CHARSETS) {
        return Some(std::iter::from_fn(|| listed.packed().ok()).collect());
    }

    let mut exceptions = field(fields, DEFAULT_CHARSET)?;
    let mut collations = vec![exceptions.packed().ok()?; count];
    while !exceptions.0.is_empty() {
        let index = exceptions.packed().ok()?;
        let collation = exceptions.packed().ok()?;
        if let Some(entry) = collations.get_mut(usize::try_from(index).ok()?) {
            *entry = collation;
        }
    }
    Some(collations)
}

/// Returns the indexes of the columns that have an entry in a metadata field. Servers and releases disagree on whether
/// the `disputed` types have an entry, so the entries after a column of such a type are not used.
fn listed_columns(columns: &[LoggedColumn], kinds: &[u8], disputed: &[u8]) -> Vec<usize> {
    let certain = columns
        .iter()
        .take_while(|column| !disputed.contains(&column.kind));
    let listed = certain
        .enumerate()
        .filter(|(_, column)| kinds.contains(&column.kind));
    listed.map(|(index, _)| index).collect()
}

pub(super) fn attributes(fields: Cursor<'_>, columns: &[LoggedColumn]) -> Vec<ColumnAttributes> {
    use kind::{
        BLOB, BLOB_COMPRESSED, DOUBLE, FLOAT, GEOMETRY, INT24, LONG, LONGLONG, NEWDECIMAL, SHORT, STRING,
        TINY, VAR_STRING, VARCHAR, VARCHAR_COMPRESSED, VECTOR, YEAR,
    };
    let mut attributes = vec![ColumnAttributes::default(); columns.len()];

    let numbers = listed_columns(
        columns,
        &[TINY, SHORT, INT24, LONG, LONGLONG, FLOAT, DOUBLE, NEWDECIMAL],
        &[YEAR],
    );
    let bytes = field(fields, SIGNEDNESS).map_or(&[][..], |bitmap| bitmap.0);
    let bits = bytes
        .iter()
        .flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1 == 1));
    for (index, is_unsigned) in numbers.into_iter().zip(bits) {
        attributes[index].is_unsigned = Some(is_unsigned);
    }

    let disputed = [GEOMETRY, VECTOR, BLOB_COMPRESSED, VARCHAR_COMPRESSED];
    let strings = listed_columns(columns, &[STRING, VAR_STRING, VARCHAR, BLOB], &disputed);
    let collations = collations(fields, strings.len()).unwrap_or_default();
    for (index, collation) in strings.into_iter().zip(collations) {
        attributes[index].charset = u16::try_from(collation).ok().and_then(charset_of_collation);
    }
    attributes
}
