//! The checks for a change of a stored pipeline. Warnings that the pipeline already has do not prevent a change of its
//! tables.

use std::collections::BTreeSet;

use towpath_types::copy::EMBED;
use towpath_types::copy::check::{OWN_COPY, SourcePreparation};

use super::{BACKFILL, Checker, Contents, Stage};
use crate::cluster::ClusterError;
use crate::pipeline::{Connector, Pipeline};
use crate::report::{Code, Finding, listed};
use crate::tables::Table;
use crate::validation::Validation;

/// What the source reports without the change.
#[derive(Default)]
pub(crate) struct Baseline {
    pub(crate) tables: Vec<Table>,
    preparation: SourcePreparation,
}

impl Checker<'_> {
    pub(crate) async fn read_baseline(&mut self, pipeline: &mut Pipeline) -> Result<Baseline, ClusterError> {
        let Some(infos) = self.validate_source(pipeline).await? else {
            return Ok(Baseline::default());
        };
        self.accept_warnings(&pipeline.source.name, &infos);
        if let Some(preparation) = &infos.preparation {
            self.known_secrets.clone_from(&preparation.secret_columns);
        }
        Ok(Baseline {
            tables: infos.tables(),
            preparation: *infos.preparation.unwrap_or_default(),
        })
    }

    /// Checks only the source, so the targets may be down.
    pub(crate) async fn check_removal(&mut self, pipeline: &mut Pipeline) -> Result<(), ClusterError> {
        if pipeline.is_ordered() {
            self.check_ordered_source(pipeline).await.map(drop)
        } else {
            self.check_source(pipeline).await.map(drop)
        }
    }

    /// Checks an existing source as strictly as a new one.
    pub(crate) async fn check_ordered_loads(
        &mut self,
        pipeline: &mut Pipeline,
    ) -> Result<SourcePreparation, ClusterError> {
        self.stage = Stage::Loading;
        self.check_ordered_source(pipeline).await
    }

    /// The tables of the source that has been checked.
    pub(crate) fn tables(&self) -> &[Table] {
        &self.report.tables
    }

    pub(crate) async fn check_addition(
        &mut self,
        pipeline: &mut Pipeline,
        baseline: &Baseline,
    ) -> Result<(), ClusterError> {
        if !pipeline.is_ordered() {
            return self.check_default_addition(pipeline, &baseline.tables).await;
        }
        let preparation = self.check_ordered_loads(pipeline).await?;
        for sink in &mut pipeline.sinks {
            self.check_changed_sink(sink, baseline, &preparation).await?;
        }
        Ok(())
    }

    /// Checks the source, and the sinks that have other rules or may embed a removed table or column. Other
    /// targets may be down.
    pub(crate) async fn check_rules(
        &mut self,
        pipeline: &mut Pipeline,
        baseline: &Baseline,
    ) -> Result<(), ClusterError> {
        let preparation = self.check_ordered_loads(pipeline).await?;
        let loses_input =
            self.report.tables.len() < baseline.tables.len() || self.changes_columns(&pipeline.source);
        for sink in &mut pipeline.sinks {
            let is_changed = sink.config != *self.stored[&sink.name].config;
            if is_changed || (loses_input && sink.config.contains_key(EMBED)) {
                self.check_changed_sink(sink, baseline, &preparation).await?;
            }
        }
        Ok(())
    }

    async fn check_changed_sink(
        &mut self,
        sink: &mut Connector,
        baseline: &Baseline,
        preparation: &SourcePreparation,
    ) -> Result<(), ClusterError> {
        let mut before = sink.clone();
        before.config.clone_from(&self.stored[&sink.name].config);
        if let Some(infos) = self
            .validate_ordered_sink(&mut before, &baseline.preparation)
            .await?
        {
            self.accept_warnings(&sink.name, &infos);
            self.check_ordered_sink(sink, preparation).await?;
        }
        Ok(())
    }

    /// Turns the warnings about earlier copies into errors. An ordered sink cannot tell the copy of a removed table
    /// from the copy of a deleted pipeline with the same name, which may be all that is left of another source.
    pub(crate) fn refuse_earlier_copies(&mut self, fix: &str) {
        self.report.escalate(OWN_COPY, Code::TakenName, fix);
    }

    async fn check_default_addition(
        &mut self,
        pipeline: &mut Pipeline,
        before: &[Table],
    ) -> Result<(), ClusterError> {
        self.stage = Stage::Loading;
        let mut added = self.check_source(pipeline).await?;
        self.check_collisions(pipeline, &added);
        let before = BTreeSet::from_iter(before);
        added.retain(|table| !before.contains(table));
        self.check_other_sinks(pipeline, &added).await?;

        let source = &pipeline.source.name;
        let sink = &pipeline.sink().name;
        if !pipeline.loads_added_tables() {
            let message = format!(
                "without `{BACKFILL}`, copy the existing rows with `kcctl backfill {source} TABLE...`"
            );
            self.report.warning(Finding::new(source, message));
        }

        // Find the added tables whose topics the sink has read before. They were removed earlier, so their targets may
        // still hold the pipeline's own copy.
        let topics = BTreeSet::from_iter(self.cluster.active_topics(sink).await?);
        let returning =
            Vec::from_iter(added.extract_if(.., |table| topics.contains(&pipeline.topic_of(table))));
        if !returning.is_empty() {
            let names = listed(&Vec::from_iter(returning.iter().map(Table::to_string)));
            let message = format!("the pipeline has copied {names} before; a new copy replaces the old one");
            self.report.warning(Finding::new(sink, message));
            self.check_sink(pipeline, &returning, Contents::OwnCopy).await?;
        }

        if !added.is_empty() {
            self.check_sink(pipeline, &added, Contents::Nothing).await?;
        }
        Ok(())
    }

    fn accept_warnings(&mut self, connector: &str, infos: &Validation) {
        let messages = infos.warning_messages();
        self.known
            .extend(messages.map(|message| (connector.to_owned(), message.clone())));
    }
}
