//! The checks of `--ordered`. The source's validation describes its tables, and each sink's checks its target against that.

use std::collections::BTreeMap;

use serde::Deserialize;
use towpath_types::copy::ORDERED;
use towpath_types::debezium::topics::CHECK_OVERRIDES;

use super::{Checker, Severity};
use crate::api::{ApiError, ConfigInfos, StoredConnectors, WarningKind};
use crate::commands::replicate::pipeline::Pipeline;
use crate::commands::replicate::{create, references};
use crate::failure::{CheckCause, CommandError};

/// The key of the sink's warnings about names that are taken in the target.
const TAKEN: &str = "copy.check.tables";
/// Stands for `database.user` in a script, because a response must not reveal a config provider's value.
const ROLE_PLACEHOLDER: char = '\0';

/// The value that the source's validation recommends for `copy.ordered`.
#[derive(Default, Deserialize)]
struct Preparation {
    /// The SQL that the source needs. Empty if it needs none.
    script: String,
    /// Additional settings for each sink's validation.
    target: BTreeMap<String, String>,
}

impl Checker<'_> {
    pub(super) async fn check_ordered(
        &mut self,
        pipeline: &mut Pipeline,
        stored: &StoredConnectors,
        if_occupied: Severity,
    ) -> Result<(), CommandError> {
        // An older control plane would store the connectors, but not relay the sink's requests for loads.
        let status = self.session.cluster.copy_status(&pipeline.sink().name).await;
        if let Err(error @ ApiError::NeedsTowpath { .. }) = status {
            return Err(error.into());
        }
        let preparation = self.check_ordered_source(pipeline).await?;
        let user = pipeline.source.config.get("database.user").unwrap_or_default();
        if preparation.script.contains(ROLE_PLACEHOLDER) && !references::ranges(user).is_empty() {
            let text = format!("before you run the script, replace `{user}` in it with the user's name");
            self.session.printer.warning(&text);
        }
        let role = format!("\"{}\"", user.replace('"', "\"\""));
        self.script = preparation.script.replace(ROLE_PLACEHOLDER, &role);

        for sink in &mut pipeline.sinks {
            self.is_new = !stored.contains_key(&sink.name);
            let is_same = |old| create::differing_keys(sink, old).is_empty();
            let is_unchanged =
                stored.get(&sink.name).is_some_and(is_same) && !create::is_affected(sink, stored);
            // An existing target may be down while another is added. A dry run can lead to a change of any sink.
            if is_unchanged && if_occupied == Severity::Error {
                continue;
            }
            self.occupied = if self.is_new {
                if_occupied
            } else {
                Severity::Ignored
            };
            let mut config = sink.config.clone();
            for (key, value) in &preparation.target {
                config.insert(key, value);
            }
            if let Some(mut infos) = self.validate(sink, config, ORDERED).await? {
                // Some of these settings are only for a target of the source's engine.
                infos.warnings.retain(|warning| {
                    warning.kind != WarningKind::Unknown || !preparation.target.contains_key(&warning.key)
                });
                for warning in infos.warnings.extract_if(.., |warning| warning.key == TAKEN) {
                    self.cause = (self.occupied == Severity::Error).then_some(CheckCause::TakenName);
                    self.report_leftover(format!("{}: {}", sink.name, warning.message));
                }
                self.report_ordered(&sink.name, &mut infos);
            }
        }
        Ok(())
    }

    fn report_ordered(&mut self, name: &str, infos: &mut ConfigInfos) {
        if self.is_new {
            // These warnings name tables that would be parked from the start.
            let parked = infos.warnings.extract_if(.., |warning| warning.key == ORDERED);
            self.errors
                .extend(parked.map(|warning| format!("{name}: {}", warning.message)));
        }
        self.report(name, infos);
    }

    async fn check_ordered_source(&mut self, pipeline: &mut Pipeline) -> Result<Preparation, CommandError> {
        let Some(mut infos) = self.detect_source(pipeline).await? else {
            return Ok(Preparation::default());
        };
        let name = pipeline.source.name.clone();
        infos.warnings.retain(|warning| warning.key != CHECK_OVERRIDES);
        if self.is_new {
            pipeline.adapt(&infos, &[]);
        }
        self.report_ordered(&name, &mut infos);
        self.check_slot(&name, &infos);
        let preparation = infos.recommended(ORDERED).first();
        let preparation: Option<Preparation> = preparation.and_then(|text| serde_json::from_str(text).ok());
        if preparation.is_none() && self.errors.is_empty() {
            self.errors.push(format!(
                "{name}: the tables could not be checked; see the warnings, and try again"
            ));
        }
        self.require_tables(&name, &infos);
        Ok(preparation.unwrap_or_default())
    }
}
