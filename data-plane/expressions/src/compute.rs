//! The transform `Compute`. All of its expressions read the input record, so their order does not matter.
//!
//! `config` parses the keys, and `rules` selects those that apply to a kind of record. `filter` decides whether the
//! record is kept. For each pair of input schemas, `plan` derives the output's. An `assignment` is evaluated, `fit`
//! converts its result, and `edit` writes it. `exposure` refuses a record in which hidden data would remain.

mod assignment;
mod config;
mod edit;
mod exposure;
mod filter;
mod fit;
mod plan;
mod rules;
mod target;

use towpath_connect::transform::RecordOrigin;
use towpath_connect::{ConfigMap, ConnectRecord, ConnectorError, Result, Transform};

pub(crate) use self::config::config_def;
use self::config::{Settings, Tombstones};
use self::filter::Verdict;
use self::rules::{RecordKind, Rules};
use crate::context::Context;
use crate::path::Input;

#[derive(Debug)]
struct Compute {
    settings: Settings,
    /// By [`RecordKind`].
    rules: [Rules; RecordKind::ALL.len()],
}

pub(crate) fn new(config: &ConfigMap) -> Result<Box<dyn Transform>> {
    config_def().parse(config)?;
    let settings = Settings::parse(config).map_err(|problems| {
        let lines = problems
            .iter()
            .map(|(key, problem)| format!("`{key}`: {problem}"));
        ConnectorError::config(Vec::from_iter(lines).join("\n"))
    })?;

    Ok(Box::new(Compute {
        rules: RecordKind::ALL.map(|kind| Rules::new(&settings, kind)),
        settings,
    }))
}

impl Transform for Compute {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        Ok(self.apply_in_place(&mut record, origin)?.then_some(record))
    }

    fn apply_in_place(&mut self, record: &mut ConnectRecord, origin: RecordOrigin) -> Result<bool> {
        let settings = &self.settings;
        let context = Context::new(settings.placeholder.as_ref());
        let offset = match origin {
            RecordOrigin::Sink { offset } => Some(offset),
            RecordOrigin::Source => None,
        };
        let input = Input::new(record, offset);
        let rules = match RecordKind::of(input, &context) {
            RecordKind::Tombstone if settings.tombstones == Tombstones::Drop => return Ok(false),
            kind => &mut self.rules[kind as usize],
        };

        match rules
            .filter
            .as_ref()
            .map_or(Ok(Verdict::Keep), |filter| filter.decide(input, &context))?
        {
            Verdict::Keep => {}
            Verdict::Drop => return Ok(false),
            Verdict::Replace(value) => record.value = value,
        }
        rules.change(record, offset, &context)?;
        Ok(true)
    }

    fn is_stateless(&self) -> bool {
        let assigned = self
            .settings
            .assignments
            .iter()
            .map(|assignment| &assignment.expression);
        assigned
            .chain(self.settings.filter.iter().map(|filter| &filter.condition))
            .all(|expression| !expression.reads.is_volatile)
    }
}
