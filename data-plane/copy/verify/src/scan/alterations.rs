//! Finds the columns whose values the transforms or converters change. The comparison cannot detect such changes,
//! because it computes the expected rows with the same pipeline.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::digest::{ColumnId, NULL, Row, UNKNOWN, column_id};
use crate::effect::Effect;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Alteration {
    NullReplaced,
    ValueDropped,
    ValueChanged,
}

#[derive(Debug, Default)]
pub(super) struct Alterations(BTreeSet<(Alteration, ColumnId)>);

impl Alterations {
    /// Records how `effect` differs from `original`. If `keeps_types` is false, only changes to or from null count.
    pub(super) fn compare(&mut self, original: &Row, effect: &Effect, keeps_types: bool) {
        let Some(copy) = effect.update().and_then(|update| update.row.as_ref()) else {
            return;
        };
        let mut find = copy.finder();
        for &(column, before) in &original.0 {
            let alteration = match (before, find(column)) {
                (_, None | Some(UNKNOWN)) => continue,
                (before, Some(after)) if before == after => continue,
                (NULL, _) => Alteration::NullReplaced,
                (_, Some(NULL)) => Alteration::ValueDropped,
                _ if keeps_types => Alteration::ValueChanged,
                _ => continue,
            };
            self.0.insert((alteration, column));
        }
    }

    pub(super) fn notes(&self, columns: &[Arc<str>]) -> Vec<String> {
        let kinds = [
            (
                Alteration::NullReplaced,
                "replaces NULL with a value (see `replace.null.with.default`)",
            ),
            (Alteration::ValueDropped, "replaces values with NULL"),
            (Alteration::ValueChanged, "changes values"),
        ];

        let notes = kinds.into_iter().filter_map(|(kind, what)| {
            let altered = columns
                .iter()
                .filter(|name| self.0.contains(&(kind, column_id(name))));
            let names = altered.map(|name| &**name).collect::<Vec<_>>().join(", ");
            (!names.is_empty()).then(|| format!("the pipeline {what} in these columns: {names}"))
        });
        notes.collect()
    }
}
