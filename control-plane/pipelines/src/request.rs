//! Checks and creates the pipeline that a request describes.

use std::sync::Arc;

use towpath_rest::shell_word;
use towpath_types::TargetState;
use towpath_wire::v1::{CreatePipelineRequest, PipelinePlan};

use crate::check::{Checker, Severity};
use crate::cluster::{Cluster, ClusterError, DeclaredTarget, Step, StoredConnectors};
use crate::error::RequestError;
use crate::pipeline::Pipeline;
use crate::repeat::{self, Patches, Repetition};
use crate::report::{Action, Code, Finding, Report};
use crate::tables::{EXCLUDE_LIST, INCLUDE_LIST, Selection};
use crate::{change, command_line, compare, searchable, switch, targets};

struct Planner<'a> {
    cluster: &'a dyn Cluster,
    stored: &'a StoredConnectors,
    pipeline: Pipeline,
    repetition: Repetition,
    may_adopt: bool,
    report: Report,
}

/// Checks both ends, and changes nothing.
///
/// # Errors
/// If the caller lacks a role or the cluster is unavailable. Failed checks are in the plan.
pub async fn check(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    request: &CreatePipelineRequest,
) -> Result<PipelinePlan, ClusterError> {
    let declared = targets::declared(cluster, request).await?;
    let mut planner = match parse(request, &declared) {
        Ok((pipeline, repetition)) => Planner::new(cluster, stored, pipeline, repetition, request.adopt)?,
        Err(error) => return Ok(Report::refusal(error)),
    };
    let if_occupied = if request.allow_existing {
        Severity::Warning
    } else {
        Severity::Error
    };
    let outcome = Box::pin(planner.check(if_occupied)).await;
    planner.finish(outcome)
}

/// Checks both ends, and creates all missing connectors or none.
///
/// # Errors
/// As for [`check()`], and if a connector cannot be created.
pub async fn create(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    request: &CreatePipelineRequest,
) -> Result<PipelinePlan, ClusterError> {
    let declared = targets::declared(cluster, request).await?;
    let mut planner = match parse(request, &declared) {
        Ok((pipeline, repetition)) => Planner::new(cluster, stored, pipeline, repetition, request.adopt)?,
        Err(error) => return Ok(Report::refusal(error)),
    };
    let outcome = Box::pin(planner.create()).await;
    planner.finish(outcome)
}

fn parse(
    request: &CreatePipelineRequest,
    declared: &[DeclaredTarget],
) -> Result<(Pipeline, Repetition), RequestError> {
    let pipeline = Pipeline::from_request(request, declared)?;
    Ok((pipeline, Repetition::from_request(request)?))
}

impl<'a> Planner<'a> {
    fn new(
        cluster: &'a dyn Cluster,
        stored: &'a StoredConnectors,
        mut pipeline: Pipeline,
        repetition: Repetition,
        may_adopt: bool,
    ) -> Result<Self, ClusterError> {
        cluster.require_editor(&pipeline.source.name)?;
        pipeline.keep_identity(stored);
        let mut report = Report::default();
        report.hide_secrets(&pipeline);
        for warning in pipeline.warnings.drain(..) {
            report.warning(warning);
        }
        Ok(Self {
            cluster,
            stored,
            pipeline,
            repetition,
            may_adopt,
            report,
        })
    }

    async fn check(&mut self, if_occupied: Severity) -> Result<(), ClusterError> {
        let mut switched = None;
        if let Some(refusal) = compare::other_format(&self.pipeline, self.stored) {
            switched = self.preview_switch(refusal).await?;
            if switched.is_none() {
                return Ok(());
            }
        }

        let stored = switched.as_ref().unwrap_or(self.stored);
        let first_sink = self.pipeline.sink().name.clone();
        self.name_sinks(stored).await?;
        if !self.complete(stored) {
            return Ok(());
        }
        if switched.is_some() {
            self.require_same_copy(stored, &first_sink);
        }
        self.warn_of_other_tables(stored);

        let differences = compare::differences(&self.pipeline, stored);
        let checker =
            Checker::new(self.cluster, stored, &mut self.report).with_consent_to_adopt(self.may_adopt);
        checker.check_request(&mut self.pipeline, if_occupied).await?;
        if !differences.is_empty() {
            let message = format!("the pipeline exists, but {}", differences.join(", and "));
            self.report
                .warning(Finding::general(message).with_code(Code::Differs));
        }
        Ok(())
    }

    /// Returns the connectors as they would be after a switch to the ordered format, or reports why there can be none.
    async fn preview_switch(&mut self, refusal: Finding) -> Result<Option<StoredConnectors>, ClusterError> {
        let existing = Pipeline::find(&self.pipeline.source.name, self.stored);

        let Some(mut existing) =
            existing.filter(|existing| self.pipeline.is_ordered() && switch::is_needed(existing))
        else {
            self.report.error(refusal);
            return Ok(None);
        };

        for sink in &existing.sinks {
            self.cluster.require_editor(&sink.name)?;
        }
        self.report.hide_secrets(&existing);
        switch::plan(self.cluster, self.stored, &mut existing, &mut self.report).await?;

        let mut switched = self.stored.clone();
        for connector in existing.connectors() {
            if let Some(stored) = switched.get_mut(&connector.name) {
                stored.config = Arc::new(connector.config.clone());
            }
        }
        Ok(self.report.is_valid().then_some(switched))
    }

    /// Reports an error if the request changes the tables or the target, because a switch has been checked only for the
    /// stored ones.
    fn require_same_copy(&mut self, switched: &StoredConnectors, sink: &str) {
        let Pipeline { source, sinks, .. } = &self.pipeline;
        let tables = switched
            .get(&source.name)
            .and_then(|source| source.config.get(INCLUDE_LIST));
        if tables != source.config.get(INCLUDE_LIST) || sinks.iter().all(|other| other.name != sink) {
            let finding =
                Finding::general("a switch to `--ordered` must keep the pipeline's tables and target");
            let fix =
                "repeat its `--to`, `--tables` and `--exclude-tables`, and change them after the switch";
            self.report
                .error(finding.with_code(Code::OtherFormat).with_fix(fix));
        }
    }

    async fn create(&mut self) -> Result<(), ClusterError> {
        let cluster = self.cluster;
        let stored = self.stored;
        if let Some(refusal) = compare::other_format(&self.pipeline, stored) {
            self.report.error(refusal);
            return Ok(());
        }

        self.name_sinks(stored).await?;
        if !self.complete(stored) {
            return Ok(());
        }
        warn_of_idle(cluster, stored, &self.pipeline, &mut self.report).await?;

        let patches = self.repetition.patches(&self.pipeline, stored);
        let patched = (!patches.is_empty()).then(|| repeat::patched(stored, &patches));
        let stored = patched.as_ref().unwrap_or(stored);
        self.warn_of_other_tables(stored);

        let differences = compare::differences(&self.pipeline, stored);
        if !differences.is_empty() {
            let name = &self.pipeline.name;
            let differences = differences.join(", and ");
            let message = format!("nothing was changed: pipeline \"{name}\" exists, but {differences}");
            let fix = format!(
                "choose another NAME; to change the tables, `--where`, `--target-schema` or `--embed`, use \
                 `kcctl patch pipeline {name}`; for other changes, add `--dry-run`, and pass its output to `kcctl apply`"
            );
            self.report
                .error(Finding::general(message).with_code(Code::Differs).with_fix(fix));
            return Ok(());
        }

        let mut notes = Vec::new();
        if !patches.is_empty() {
            let before = repeat::patched(self.stored, &repeat::settings(&self.pipeline, stored));
            let check = change::check_patches(cluster, &before, &patches, &self.pipeline, &mut self.report);
            notes = Box::pin(check).await?;
        }
        let is_affected = self
            .pipeline
            .connectors()
            .any(|connector| compare::is_affected(connector, stored));
        if is_affected && self.report.is_valid() {
            let checker =
                Checker::new(cluster, stored, &mut self.report).with_consent_to_adopt(self.may_adopt);
            checker.check_request(&mut self.pipeline, Severity::Error).await?;
        }
        if !self.report.is_valid() {
            return Ok(());
        }

        // Store the rules first, so that an added sink gets no rows that they hide.
        self.store(patches).await?;
        for note in notes {
            self.report.warning(note);
        }
        if is_affected {
            crate::create::run(cluster, stored, &self.pipeline, &mut self.report).await?;
        }
        Ok(())
    }

    /// Completes the request with what it keeps of the stored pipeline. Returns whether it is still valid.
    fn complete(&mut self, stored: &StoredConnectors) -> bool {
        let requested = self.pipeline.source.config.get(INCLUDE_LIST).map(str::to_owned);
        if let Err(error) = self.repetition.complete(&mut self.pipeline, stored) {
            self.report.error(error.into());
        }
        for warning in searchable::choose(&mut self.pipeline, stored) {
            self.report.warning(warning);
        }
        for warning in self.pipeline.warnings.drain(..) {
            self.report.warning(warning);
        }

        if requested.as_deref() != self.pipeline.source.config.get(INCLUDE_LIST) {
            change::report_own_target(&self.pipeline, &mut self.report);
        }
        self.report.is_valid()
    }

    async fn store(&self, mut patches: Patches) -> Result<(), ClusterError> {
        let mut settings = repeat::settings(&self.pipeline, self.stored);
        for connector in self.pipeline.sinks.iter().chain([&self.pipeline.source]) {
            if let Some(mut patch) = patches.remove(&connector.name) {
                patch.extend(settings.remove(&connector.name).unwrap_or_default());
                self.cluster.apply(&connector.name, Step::Patch(patch)).await?;
            }
        }
        Ok(())
    }

    /// Warns if the request selects other tables than the stored source. After `kcctl patch pipeline`, repeating the
    /// original command would undo the patch.
    fn warn_of_other_tables(&mut self, stored: &StoredConnectors) {
        let source = &self.pipeline.source;
        let value = |key| stored.get(&source.name)?.config.get(key);
        let Some(included) = value(INCLUDE_LIST).filter(|list| source.config.get(INCLUDE_LIST) != Some(list))
        else {
            return;
        };

        let implied = self.pipeline.implied();
        let globs =
            Selection::from_lists(included, value(EXCLUDE_LIST), implied).and_then(|old| old.to_globs());
        let options = match globs {
            Some([included, excluded]) => [
                ("--tables", included.join(",")),
                ("--exclude-tables", excluded.join(",")),
            ],
            None => [INCLUDE_LIST, EXCLUDE_LIST].map(|key| {
                let setting = value(key).map(|list| format!("{key}={list}"));
                ("--source-config", setting.unwrap_or_default())
            }),
        };

        let options = options.iter().filter(|(_, value)| !value.is_empty());
        let options = options
            .map(|(option, value)| format!("{option} {}", shell_word(value)))
            .collect::<Vec<_>>();
        self.report.warning(Finding::general(format!(
            "this selects other tables than the pipeline copies now; to keep its tables, select them with only `{}`",
            options.join(" ")
        )));
    }

    /// Matches the request's connectors with the stored ones.
    async fn name_sinks(&mut self, stored: &StoredConnectors) -> Result<(), ClusterError> {
        self.pipeline.name_sinks(stored);
        command_line::accept_changes(self.cluster, stored, &mut self.pipeline, &mut self.report).await?;
        self.pipeline
            .sinks
            .iter()
            .try_for_each(|sink| self.cluster.require_editor(&sink.name))
    }

    fn finish(mut self, outcome: Result<(), ClusterError>) -> Result<PipelinePlan, ClusterError> {
        for connector in self.pipeline.connectors() {
            let action = match self.stored.get(&connector.name) {
                None => Action::Create,
                Some(stored) if compare::is_unchanged(connector, stored) => Action::Keep,
                Some(_) => Action::Update,
            };
            self.report.list(connector, action, |_, _| false);
        }
        // Do not restate the findings of a switch, because they are about the stored configurations.
        if compare::other_format(&self.pipeline, self.stored).is_none() {
            self.report.restate(&self.pipeline);
        }
        self.report.finish(outcome)
    }
}

/// Warns about the connectors that are paused or stopped.
pub(crate) async fn warn_of_idle(
    cluster: &dyn Cluster,
    stored: &StoredConnectors,
    pipeline: &Pipeline,
    report: &mut Report,
) -> Result<(), ClusterError> {
    for connector in pipeline.connectors() {
        let name = &connector.name;
        let state = stored
            .get(name)
            .map_or(TargetState::Running, |stored| stored.state);
        // `towpath replicate` stops its pipeline before this request, and resumes it afterwards.
        let is_resumed = state == TargetState::Stopped
            && cluster.is_command_line()
            && stored.contains_key(&pipeline.source.name);
        if state == TargetState::Running || is_resumed {
            continue;
        }

        let mut message = format!("{name} is not running; `kcctl resume connector {name}` resumes it");
        // A leader change can leave a new connector stopped, and with the offsets of an earlier pipeline.
        if state == TargetState::Stopped && cluster.active_topics(name).await?.is_empty() {
            let is_source = *name == pipeline.source.name;
            let left = pipeline.connectors().map(|connector| connector.name.as_str());
            let left = left.filter(|other| (is_source || other == name) && stored.contains_key(*other));
            message += &format!(
                ". If its creation was interrupted, run `kcctl delete connector {}` instead, and create the pipeline again",
                left.collect::<Vec<_>>().join(" ")
            );
        }
        report.warning(Finding::general(message).with_code(Code::NotRunning));
    }
    Ok(())
}
