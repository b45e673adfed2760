//! Describes what the rules hide of a table, and omits the generated columns that would show it.

use towpath_cdc::filter::Filters;
use towpath_cdc::hidden::{Hiding, Mark, Ruling};
use towpath_copy::messages::Secrets;

use super::Definition;
use super::types::Member;
use crate::auto_backfill::fingerprint::EXCLUDED;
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
