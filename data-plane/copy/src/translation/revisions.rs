//! Lets an existing table keep the types of an earlier [`Dialect::revision`](super::Dialect::revision), so that an
//! upgrade reloads nothing.

use super::Translator;
use crate::messages::{Table, Translation};
use crate::sink::TableCopy;

impl Translator {
    /// Makes [`Self::translate`] give these tables the types that the sink has given them.
    pub fn with_stored_revisions(mut self, tables: &[TableCopy]) -> Self {
        let revision = |table: &TableCopy| Some((table.progress.id?, table.translation.as_ref()?.revision));
        self.revisions = tables.iter().filter_map(revision).collect();
        self
    }

    /// Like [`Self::translate`], for a table that may have a `stored` translation. The table keeps that revision until
    /// the source asks for a reload.
    pub fn translate_again(
        &self,
        engine: &str,
        source: &Table,
        stored: Option<&Translation>,
    ) -> (Table, Option<Translation>) {
        let current = self.translate(engine, source);
        let has_same_rows =
            |old: &Table| (old.generation, old.refresh) == (source.generation, source.refresh);
        let is_kept = |stored: &&Translation| {
            stored.revision < self.dialect.revision() && stored.source.as_ref().is_some_and(has_same_rows)
        };
        let Some(stored) = stored.filter(is_kept) else {
            return current;
        };

        let (table, mut translation) = self.translate_at(stored.revision, engine, source);
        let columns = table.columns.iter().zip(&current.0.columns);
        let outdated: Vec<_> = columns
            .filter(|(old, new)| old != new)
            .map(|(old, _)| format!("\"{}\"", old.name))
            .collect();
        if outdated.is_empty() {
            return current;
        }

        let note = format!(
            "an earlier release chose the type of {}; resync the table to get types that suit queries better",
            outdated.join(", ")
        );
        translation.get_or_insert_default().notes.push(note);
        (table, translation)
    }
}
