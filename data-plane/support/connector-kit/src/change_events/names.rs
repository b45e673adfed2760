//! Names a target after the source table of a change event.

use towpath_connect::ConnectRecord;

/// The placeholders for the parts of a [`SourceTable`].
pub const SOURCE_PLACEHOLDERS: [&str; 3] = ["${source.db}", "${source.schema}", "${source.table}"];

/// Whether a name format has one of the [`SOURCE_PLACEHOLDERS`].
pub fn uses_source(format: &str) -> bool {
    SOURCE_PLACEHOLDERS.iter().any(|name| format.contains(name))
}

/// The exact name of an event's source table. Topics and schema names are sanitized, so two tables can share them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceTable<'r> {
    pub db: Option<&'r str>,
    /// `None` for MySQL and MariaDB.
    pub schema: Option<&'r str>,
    pub table: Option<&'r str>,
}

impl<'r> SourceTable<'r> {
    /// Returns `None` if the record has no `source`, as is the case for a tombstone.
    #[inline]
    pub fn from_record(record: &'r ConnectRecord) -> Option<Self> {
        let source = record.value.as_struct()?.get("source").ok()?.as_struct()?;
        let part = |name| source.get(name).ok()?.as_str().filter(|part| !part.is_empty());
        Some(Self {
            db: part("db"),
            schema: part("schema"),
            table: part("table"),
        })
    }

    /// The parts in the order of [`SOURCE_PLACEHOLDERS`].
    #[inline]
    pub fn parts(&self) -> [Option<&'r str>; 3] {
        [self.db, self.schema, self.table]
    }

    /// Replaces the [`SOURCE_PLACEHOLDERS`]. A name that itself contains a placeholder is kept as it is.
    ///
    /// # Errors
    /// Returns the first placeholder for which the event has no value.
    pub fn expand(&self, format: &str) -> Result<String, &'static str> {
        let mut name = String::new();
        let mut rest = format;
        loop {
            let found = SOURCE_PLACEHOLDERS.into_iter().zip(self.parts());
            let found = found
                .filter_map(|(placeholder, part)| Some((rest.split_once(placeholder)?, placeholder, part)));
            let Some(((before, after), placeholder, part)) =
                found.min_by_key(|((before, _), ..)| before.len())
            else {
                return Ok(name + rest);
            };
            name.push_str(before);
            name.push_str(part.ok_or(placeholder)?);
            rest = after;
        }
    }
}
