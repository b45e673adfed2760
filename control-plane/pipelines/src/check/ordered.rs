//! The checks of `--ordered`. The source's validation describes its tables, and each sink's checks its target against that.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use towpath_types::copy::{EMBED, ORDERED, REPLACES, WHERE};
use towpath_types::debezium::topics::CHECK_OVERRIDES;
use towpath_types::{ConnectorConfig, references};
use towpath_wire::v1::ConfigWarningKind;

use super::{Checker, EXISTING, SLOT, Severity, Stage};
use crate::cluster::ClusterError;
use crate::compare;
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding, listed};
use crate::shaping::RuleKind;
use crate::validation::Validation;

/// The key of the sink's warnings about names that are taken in the target.
const TAKEN: &str = "copy.check.tables";
/// Identifies the source to a new sink, which answers with a warning for this key if it can adopt an earlier copy.
const FINGERPRINT: &str = "copy.check.fingerprint";
const ADOPTION_LOSS: &str = "The reload deletes rows that were written to the copy since, as after a cutover";
/// Stands for `database.user` in a script, because a response must not reveal a config provider's value.
const ROLE_PLACEHOLDER: char = '\0';

/// The value that the source's validation recommends for `copy.ordered`.
#[derive(Default, Deserialize)]
pub(crate) struct Preparation {
    /// The SQL that the source needs. Empty if it needs none.
    script: String,
    /// Additional settings for each sink's validation.
    target: BTreeMap<String, String>,
    fingerprint: Option<u32>,
    /// Whether the slot exists, and has no reader.
    #[serde(default)]
    is_slot_idle: bool,
}

impl Preparation {
    pub(super) fn from_validation(infos: &Validation) -> Option<Self> {
        serde_json::from_str(infos.recommended(ORDERED).first()?).ok()
    }
}

impl Checker<'_> {
    pub(super) async fn check_ordered(
        &mut self,
        pipeline: &mut Pipeline,
        if_occupied: Severity,
    ) -> Result<(), ClusterError> {
        let preparation = self.check_ordered_source(pipeline).await?;
        for sink in &mut pipeline.sinks {
            (self.stage, self.occupied) = match self.stored.get(&sink.name) {
                None => (Stage::New, if_occupied),
                // An existing target may be down while another is added. A dry run can lead to a change of any sink.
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
    ) -> Result<Preparation, ClusterError> {
        let Some(mut infos) = self.detect_source(pipeline).await? else {
            return Ok(Preparation::default());
        };
        let name = pipeline.source.name.clone();
        self.report.tables = infos.tables();
        infos.warnings.retain(|warning| warning.key != CHECK_OVERRIDES);
        if self.stage == Stage::New {
            pipeline.adapt(&infos, &[]);
        }
        self.report_ordered(&name, &mut infos);
        self.check_slot(&name, &infos);
        let preparation = Preparation::from_validation(&infos);
        if preparation.is_none() && self.report.is_valid() {
            let message = "the tables could not be checked; see the warnings, and try again";
            self.report.error(Finding::new(&name, message));
        }
        self.check_selection(pipeline, &infos);

        let preparation = preparation.unwrap_or_default();
        let user = pipeline.source.config.get("database.user").unwrap_or_default();
        if preparation.script.contains(ROLE_PLACEHOLDER) && !references::ranges(user).is_empty() {
            let message = format!("before you run the script, replace `{user}` in it with the user's name");
            self.report.warning(Finding::general(message));
        }
        let role = format!("\"{}\"", user.replace('"', "\"\""));
        self.report.script = preparation.script.replace(ROLE_PLACEHOLDER, &role);
        Ok(preparation)
    }

    pub(crate) async fn check_ordered_sink(
        &mut self,
        sink: &mut Connector,
        preparation: &Preparation,
    ) -> Result<(), ClusterError> {
        self.check_target_schemas(sink);
        let Some(mut infos) = self.validate_ordered_sink(sink, preparation).await? else {
            return Ok(());
        };
        // Some of these settings are only for a target of the source's engine.
        infos.warnings.retain(|warning| {
            warning.kind() != ConfigWarningKind::Unknown || !preparation.target.contains_key(&warning.key)
        });
        for warning in infos
            .warnings
            .extract_if(.., |warning| warning.key == FINGERPRINT)
        {
            if warning.kind() != ConfigWarningKind::Unknown {
                let message = format!("{}. {ADOPTION_LOSS}", warning.message);
                self.report
                    .warning(Finding::new(&sink.name, message).with_code(Code::Adopted));
            }
        }
        let fix = match self.stage {
            Stage::New => {
                "you can also choose another database or index prefix in `--to`, or add `--target-schema`. A pipeline \
                 adopts only a copy that was made under its NAME, from the same database at the same address"
            }
            Stage::Loading | Stage::Existing => "",
        };
        for warning in infos.warnings.extract_if(.., |warning| warning.key == TAKEN) {
            self.report_leftover(
                Finding::new(&sink.name, warning.message)
                    .with_code(Code::TakenName)
                    .with_fix(fix),
            );
        }
        self.report_ordered(&sink.name, &mut infos);
        Ok(())
    }

    fn new_target_schemas<'a>(&self, sink: &'a Connector) -> BTreeSet<&'a str> {
        let mut rules = RuleKind::TargetSchema.rules(&sink.config);
        if let Some(stored) = self.stored.get(&sink.name) {
            let known = RuleKind::TargetSchema.rules(&stored.config);
            rules.retain(|rule| !known.contains(rule));
        }
        rules
    }

    /// With a misspelled source schema, the tables would be copied to the place that the user wants to avoid.
    fn check_target_schemas(&mut self, sink: &Connector) {
        let kind = RuleKind::TargetSchema;
        let schemas = BTreeSet::from_iter(self.report.tables.iter().map(|table| table.schema.clone()));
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
        preparation: &Preparation,
    ) -> Result<Option<Validation>, ClusterError> {
        let mut config = sink.config.clone();
        for (key, value) in &preparation.target {
            config.insert(key, value);
        }
        if self.stage == Stage::Loading {
            config.insert(EXISTING, "true");
        }
        if let Some(fingerprint) = preparation.fingerprint.filter(|_| self.stage == Stage::New) {
            config.insert(FINGERPRINT, fingerprint.to_string());
        }
        let needed = newest_key(&config);
        self.validate(sink, config, needed).await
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
    let mut keys = [WHERE, EMBED, REPLACES].into_iter();
    keys.find(|key| config.contains_key(key)).unwrap_or(ORDERED)
}
