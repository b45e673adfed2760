//! The checks of `--ordered`. The source describes its tables, and each sink checks its target against that description.

use std::collections::BTreeSet;

use towpath_types::copy::check::{CopyCheck, SourcePreparation, TargetCheck, UNUSED_TARGET};
use towpath_types::copy::{EMBED, EMBED_ONLY, LOCKSTEP, ORDERED, REPLACES, SEARCHABLE, WHERE, is_enabled};
use towpath_types::debezium::topics::CHECK_OVERRIDES;
use towpath_types::sql::postgres::quote_identifier;
use towpath_types::{ConnectorConfig, references};

use super::{Checker, SLOT, Severity, Stage};
use crate::cluster::ClusterError;
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding, listed};
use crate::shaping::RuleKind;
use crate::tables::INCLUDE_LIST;
use crate::validation::Validation;
use crate::{compare, derived};

const ADOPTION_LOSS: &str = "The reload deletes rows that were written to the copy since, as after a cutover";

impl Checker<'_> {
    pub(super) async fn check_ordered(
        &mut self,
        pipeline: &mut Pipeline,
        if_occupied: Severity,
    ) -> Result<(), ClusterError> {
        self.lacks_selection = self.stage == Stage::New
            && pipeline.has_default_tables
            && !pipeline.source.custom.contains(INCLUDE_LIST)
            && !derived::is_derived(&pipeline.source.config);
        let preparation = self.check_ordered_source(pipeline).await?;
        for sink in &mut pipeline.sinks {
            (self.stage, self.occupied) = match self.stored.get(&sink.name) {
                None => (Stage::New, if_occupied),
                // Skip an unchanged sink, because its target may be down while another is added. A dry run checks it
                // anyway, because its output can lead to a change of any sink.
                Some(old) if compare::is_unchanged(sink, old) && if_occupied == Severity::Error => continue,
                // The tables move, so their new names must be free.
                Some(_) if !self.new_target_schemas(sink).is_empty() => (Stage::Loading, if_occupied),
                Some(_) => (Stage::Existing, Severity::Ignored),
            };
            self.check_ordered_sink(sink, &preparation).await?;
        }

        // A generated slot name is derived from NAME and both ends, so that slot has fed the adopted copy.
        let is_reusable = preparation.is_slot_idle && !pipeline.source.custom.contains(SLOT);
        if is_reusable && self.report.has_warning(Code::Adopted) {
            self.report.withdraw(Code::ExistingSlot);
        }
        if !self.report.is_valid() {
            self.report.withdraw(Code::Adopted);
        }
        Ok(())
    }

    pub(super) async fn check_ordered_source(
        &mut self,
        pipeline: &mut Pipeline,
    ) -> Result<SourcePreparation, ClusterError> {
        let Some(mut infos) = self.detect_source(pipeline).await? else {
            return Ok(SourcePreparation::default());
        };
        let name = pipeline.source.name.clone();
        self.report.tables = infos.tables();
        infos.warnings.retain(|warning| warning.key != CHECK_OVERRIDES);
        if self.stage == Stage::New {
            pipeline.adapt(&infos, &[]);
        }
        self.check_columns(pipeline, &mut infos);
        self.report_ordered(&name, &mut infos);
        self.check_slot(&name, &infos);
        let has_generated_slot =
            pipeline.source.config.contains_key(SLOT) && !pipeline.source.custom.contains(SLOT);
        self.lacks_slot = self.stage == Stage::New
            && has_generated_slot
            && infos.preparation.is_some()
            && infos.recommended(SLOT).is_empty();
        if infos.preparation.is_none() && self.report.is_valid() {
            let message = "the tables could not be checked; see the warnings, and try again";
            self.report.error(Finding::new(&name, message));
        }
        self.check_selection(pipeline, &infos);

        let preparation = *infos.preparation.unwrap_or_default();
        let user = pipeline.source.config.get("database.user").unwrap_or_default();
        if preparation.script.names_user() && !references::ranges(user).is_empty() {
            let message = format!("before you run the script, replace `{user}` in it with the user's name");
            self.report.warning(Finding::general(message));
        }
        let role = quote_identifier(user);
        self.report.script = preparation.script.render(&role);
        Ok(preparation)
    }

    pub(crate) async fn check_ordered_sink(
        &mut self,
        sink: &mut Connector,
        preparation: &SourcePreparation,
    ) -> Result<(), ClusterError> {
        self.check_target_schemas(sink);
        let Some(mut infos) = self.validate_ordered_sink(sink, preparation).await? else {
            return Ok(());
        };
        sink.has_unused_target = infos.has_cause(UNUSED_TARGET);

        for adoption in &infos.target.adoptions {
            let message = format!("{adoption}. {ADOPTION_LOSS}");
            self.report
                .warning(Finding::new(&sink.name, message).with_code(Code::Adopted));
        }

        // A removal cannot mark a target that is unreachable or unknown, but it always drops the slot.
        let is_released = infos.target.is_released || (self.lacks_slot && !infos.target.adoptions.is_empty());
        if is_released && !self.may_adopt_released {
            let message = "the target has the copy that a removed pipeline of this name has left, and applications may \
                           have written to it since, as after a cutover";
            let fix =
                "to replace its rows with the source's, add `--adopt`; to keep them, choose another target";
            self.report_leftover(
                Finding::new(&sink.name, message)
                    .with_code(Code::Released)
                    .with_fix(fix),
            );
        }

        self.refuse_forgotten_selection(&sink.name, &mut infos);

        // A default must not delete the indexes of an earlier copy, because applications may still search them.
        if is_enabled(sink.config.get(EMBED_ONLY)) && !sink.custom.contains(EMBED_ONLY) {
            let fix = format!(
                "to keep every table searchable, add `--sink-config {EMBED_ONLY}=false`, and `--tables '*'` unless the \
                 command selects tables; to delete those indexes, add `--sink-config {EMBED_ONLY}=true`"
            );
            for warning in infos.warnings.extract_if(.., |warning| warning.key == SEARCHABLE) {
                self.report
                    .error(Finding::new(&sink.name, warning.message).with_fix(fix.as_str()));
            }
        }

        let fix = match self.stage {
            Stage::New => {
                "you can also choose another database or index prefix in `--to`, or add `--target-schema`. A pipeline \
                 adopts only a copy that was made under its NAME, from the same database at the same address"
            }
            Stage::Loading | Stage::Existing => "",
        };
        for message in std::mem::take(&mut infos.target.taken_names) {
            self.report_leftover(
                Finding::new(&sink.name, message)
                    .with_code(Code::TakenName)
                    .with_fix(fix),
            );
        }

        self.report_ordered(&sink.name, &mut infos);
        Ok(())
    }

    /// Reports the tables that an adopted copy's pipeline did not select. Only an explicit selection may add them.
    fn refuse_forgotten_selection(&mut self, sink: &str, infos: &mut Validation) {
        for warning in infos
            .warnings
            .extract_if(.., |warning| warning.key == INCLUDE_LIST)
        {
            let finding = Finding::new(sink, warning.message).with_key("tables");
            if self.lacks_selection {
                let fix = "repeat the earlier `--tables`; to copy all tables, add `--tables '*'`";
                self.report.error(finding.with_fix(fix));
            } else {
                self.report.warning(finding);
            }
        }
    }

    fn new_target_schemas<'a>(&self, sink: &'a Connector) -> BTreeSet<&'a str> {
        let mut rules = RuleKind::TargetSchema.rules(&sink.config);
        if let Some(stored) = self.stored.get(&sink.name) {
            let known = RuleKind::TargetSchema.rules(&stored.config);
            rules.retain(|rule| !known.contains(rule));
        }
        rules
    }

    /// Checks that each new target schema rule names a source schema. If the name were misspelled, the tables would be
    /// copied to the place that the user wants to avoid.
    fn check_target_schemas(&mut self, sink: &Connector) {
        let kind = RuleKind::TargetSchema;
        let schemas: BTreeSet<_> = self
            .report
            .tables
            .iter()
            .map(|table| table.schema.clone())
            .collect();
        let schemas = Vec::from_iter(schemas);

        for rule in self.new_target_schemas(sink) {
            let schema = kind.subject(rule, &[]).join(".");
            if !schemas.is_empty() && !schemas.contains(&schema) {
                let message = format!(
                    "`--target-schema` names \"{schema}\", but the copied tables are in {}",
                    listed(&schemas)
                );
                self.report
                    .error(Finding::general(message).with_key(kind.field().0));
            }
        }
    }

    pub(super) async fn validate_ordered_sink(
        &mut self,
        sink: &mut Connector,
        preparation: &SourcePreparation,
    ) -> Result<Option<Validation>, ClusterError> {
        let target = TargetCheck {
            schema: preparation.schema.clone(),
            adoptable_source: preparation.fingerprint.filter(|_| self.stage == Stage::New),
            accepts_own_tables: self.stage == Stage::Loading,
            target_names: Vec::new(),
        };
        let config = sink.config.clone();
        let needed = newest_key(&config);
        self.validate(sink, config, needed, Some(CopyCheck::CheckTarget(&target)))
            .await
    }

    fn report_ordered(&mut self, name: &str, infos: &mut Validation) {
        if self.stage != Stage::Existing {
            // These warnings name tables that would be parked from the start.
            for warning in infos.warnings.extract_if(.., |warning| warning.key == ORDERED) {
                self.report.error(Finding::new(name, warning.message));
            }
        }
        self.report_validation(name, infos);
    }
}

/// The key that a worker must define, so that it ignores none of an ordered connector's settings.
pub(super) fn newest_key(config: &ConnectorConfig) -> &'static str {
    let mut keys = [LOCKSTEP, WHERE, EMBED_ONLY, EMBED, REPLACES].into_iter();
    keys.find(|key| config.contains_key(key)).unwrap_or(ORDERED)
}
