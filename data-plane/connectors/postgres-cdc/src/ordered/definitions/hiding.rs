//! Describes what the rules hide of a table, and omits the generated columns that would show it.

use towpath_cdc::filter::Filters;
use towpath_cdc::hidden::{Hiding, Mark, Ruling};
use towpath_cdc::{CommonSettings, TableId};
use towpath_copy::keys::shell_word;
use towpath_copy::messages::{Column, Secrets};

use super::types::Member;
use super::{Definition, Flaw, FlawKind, oid_of};
use crate::catalog::fingerprint::EXCLUDED;
use crate::catalog::lineage::Lineage;
use crate::ordered::rows::Treatment;

impl Definition {
    pub(super) fn omit_derived_columns(&mut self, members: &[Member], filters: &Filters) {
        for (index, member) in members.iter().enumerate().take(self.attributes.len()) {
            let Some((_, inputs)) = &member.generator else {
                continue;
            };
            let inputs = inputs.iter().filter_map(|id| self.attribute(*id));
            let input = inputs.map(|(_, treatment)| hiding(treatment)).max();
            if self.ruling(index, filters).derive(input.unwrap_or_default()) {
                self.attributes[index].0 = Treatment::Skip;
                self.surveyed.own.attributes[index].column.treatment = EXCLUDED;
                self.table.columns.retain(|column| column.id != member.id);
                self.derived.push(member.id);
            }
        }
    }

    /// Marks the columns that a rule hides in a partition more than in the table. The server sends a partition's changes
    /// under the table's name, so such a rule cannot apply.
    pub(super) fn add_partition_marks(&mut self, lineage: &Lineage, common: &CommonSettings) {
        if self.surveyed.partitions.is_empty() {
            return;
        }

        let mark = |table: &TableId, column: &str| {
            let name = format!("{table}.{column}");
            let hiding = if common.filters.excludes_column(&name) {
                Hiding::Whole
            } else {
                Hiding::from_mask(common.text_mask(table, column).as_ref())
            };
            Mark::new(name, hiding)
        };
        let exposed = |column: &Column| {
            let own = mark(&self.surveyed.listed.id, &column.name);
            let marks = self
                .partition_names(lineage)
                .map(|partition| mark(partition, &column.name));
            let most = marks.max_by_key(|mark| mark.hiding)?;
            (most.hiding > own.hiding && !common.filters.allows_column(&own.name))
                .then(|| (column.name.clone(), most))
        };
        self.partition_marks = self.table.columns.iter().filter_map(exposed).collect();
    }

    /// Returns a flaw if a rule hides a partition, or one of its columns, that the table's copy would show.
    pub(super) fn partition_rule_flaw(&self, lineage: &Lineage, filters: &Filters) -> Option<Flaw> {
        let table = &self.surveyed.name;
        let is_allowed = |column: &Column| filters.allows_column(&format!("{table}.{}", column.name));
        let excluded = self
            .partition_names(lineage)
            .find(|name| filters.excludes_table(name));
        let excluded = excluded.filter(|_| !self.table.columns.iter().all(is_allowed));
        let (hidden, allowed, example) = match (excluded, self.partition_marks.first()) {
            (Some(partition), _) => (
                format!("its partition `{partition}`"),
                "*",
                "a `--where` that omits the partition's rows",
            ),
            (None, Some((column, mark))) => (
                format!("its partition's column `{}`", mark.name),
                column.as_str(),
                "a `--mask` for its own column",
            ),
            (None, None) => return None,
        };
        Some(Flaw::with_advice(
            FlawKind::Unsupported,
            format!("a rule hides {hidden}, but a partitioned table is copied as a whole"),
            &format!(
                "replace that rule with one for \"{table}\", such as {example}; to copy the data despite the rule, add \
                 `--mask {}`",
                shell_word(&format!("{table}.{allowed}=none"))
            ),
        ))
    }

    fn partition_names<'a>(&self, lineage: &'a Lineage) -> impl Iterator<Item = &'a TableId> {
        let partitions = self.surveyed.partitions.iter();
        partitions.filter_map(|partition| lineage.name(oid_of(partition)))
    }

    /// One ruling for each attribute.
    pub(in crate::ordered) fn rulings(&self, filters: &Filters) -> Vec<Ruling> {
        Vec::from_iter((0..self.attributes.len()).map(|index| self.ruling(index, filters)))
    }

    /// `marks` has the marks of the attributes, if they are known.
    pub(in crate::ordered) fn secrets(&self, rulings: &[Ruling], marks: &[Option<Mark>]) -> Secrets {
        let mut secrets = Secrets {
            has_hidden_rows: self.filter.is_some(),
            ..Secrets::default()
        };
        for (id, (index, (attribute, ruling))) in
            (1..).zip(self.surveyed.own.attributes.iter().zip(rulings).enumerate())
        {
            if attribute.column.is_dropped() {
                continue;
            }
            let mark = marks.get(index).and_then(Option::as_ref);
            match mark.map_or(ruling.hiding, |mark| mark.hiding) {
                Hiding::Whole => secrets.hidden.push(attribute.name.clone()),
                Hiding::Part => secrets.truncated.push(attribute.name.clone()),
                Hiding::Nothing => {}
            }
            if ruling.is_allowed {
                secrets.allowed.push(attribute.name.clone());
            }
            if self.filter.as_ref().is_some_and(|filter| filter.tests_column(id)) {
                secrets.tested.push(attribute.name.clone());
            }
        }
        secrets
    }

    fn ruling(&self, index: usize, filters: &Filters) -> Ruling {
        let attribute = &self.surveyed.own.attributes[index];
        if attribute.column.is_dropped() {
            return Ruling {
                is_allowed: true,
                ..Ruling::default()
            };
        }

        let name = format!("{}.{}", self.surveyed.name, attribute.name);
        Ruling {
            hiding: hiding(&self.attributes[index].0),
            is_allowed: filters.allows_column(&name),
            is_generated: attribute.is_generated,
            is_derived: self.derived.iter().any(|id| *id as usize == index + 1),
            name,
        }
    }
}

fn hiding(treatment: &Treatment) -> Hiding {
    match treatment {
        Treatment::Keep => Hiding::Nothing,
        Treatment::Skip => Hiding::Whole,
        Treatment::Mask(mask) => Hiding::from_mask(Some(mask)),
    }
}
