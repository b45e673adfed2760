//! Decides which columns may round values, and reports those that did.

use std::collections::BTreeSet;

use towpath_connect::{Finding, FindingKind, Severity};

use super::capacity::Check;
use super::keys::ROUNDING;
use super::settings::{InsertMode, SinkSettings};
use super::store::Target;
use crate::keys::Choice;

/// The maximum number of columns that get a finding.
const MAX_REPORTED: usize = 5;

/// `change.events.rounding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rounding {
    Auto,
    Allow,
    Reject,
}

impl Choice for Rounding {
    const CHOICES: &'static [(&'static str, Self)] = &[
        ("auto", Self::Auto),
        ("allow", Self::Allow),
        ("reject", Self::Reject),
    ];
}

/// Whether a column may round its values. A column that the sink created would round only after its source column was
/// widened, and that rounding is never intended. Rounding a key would merge rows, and deletes would not find them. An integer
/// column declares no precision, so a fraction for it is a mistake.
pub(crate) fn is_allowed(settings: &SinkSettings, check: &Check, is_key: bool) -> bool {
    let events = settings.events;
    match events.rounding {
        Rounding::Allow => true,
        Rounding::Reject => false,
        Rounding::Auto if events.evolves || events.keeps_source_types || settings.is_debezium() => false,
        Rounding::Auto if check.is_integer() => false,
        Rounding::Auto if is_key && (settings.mode != InsertMode::Insert || settings.deletes) => false,
        Rounding::Auto => !settings.creates || check.has_custom_precision(),
    }
}

/// The messages about columns that have rounded a value since the task started.
#[derive(Debug, Default)]
pub(crate) struct RoundedColumns(BTreeSet<String>);

impl RoundedColumns {
    pub(crate) fn add(&mut self, settings: &SinkSettings, target: &Target, index: usize) {
        if settings.events.rounding != Rounding::Auto || self.0.len() >= MAX_REPORTED {
            return;
        }
        let table = &target.table;
        let column = &target.columns[index];
        let message = format!(
            "table \"{table}\" rounds the values of column \"{}\" to {}",
            column.name, column.declared
        );
        if self.0.insert(message) {
            tracing::warn!(%table, column = column.name, "the column rounds values");
        }
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        let fix = "if that is intended, set `change.events.rounding=allow`; otherwise widen the column, restart the task and \
                   backfill the table";
        self.0.iter().map(move |message| {
            Finding::new(FindingKind::Setting, Severity::Degraded, message, fix).with_key(ROUNDING)
        })
    }
}
