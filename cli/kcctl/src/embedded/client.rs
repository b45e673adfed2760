//! The calls that `towpath replicate` makes to the server in its own process. They read no kcctl context.

use std::net::SocketAddr;
use std::time::Duration;

use towpath_rest::COMMAND_LINE_USER;
use towpath_transport::Tls;
use towpath_types::ConnectorConfig;
use towpath_wire::v1::{
    CreatePipelineRequest, DeletePipelineRequest, Pipeline, PipelinePlan, PipelineResource,
};

use super::Error;
use crate::api::{Change, ConnectorStatus, StoredConnectors, if_found};
use crate::commands::copy::Goal;
use crate::commands::pipelines::{delete, plan};
use crate::commands::{replicate, verify};
use crate::failure::Attempt;
use crate::output::{Format, Outcomes};
use crate::printer::Printer;
use crate::session::Session;
use crate::target::Target;

/// A session as the user that owns the server's settings.
pub struct Client<'a>(Session<'a>);

impl std::fmt::Debug for Client<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Client").field(&self.0.url).finish()
    }
}

impl<'a> Client<'a> {
    /// `timeout` has the meaning of kcctl's `--timeout`.
    pub async fn connect(
        printer: &'a Printer,
        grpc_address: SocketAddr,
        tls: Option<Tls>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let url = format!("grpc://{COMMAND_LINE_USER}@{grpc_address}");
        let mut target = Target::parse(&url).map_err(Error::new)?;
        target.tls = tls;
        Session::open(printer, target, timeout)
            .await
            .map(Self)
            .map_err(Error::new)
    }

    pub fn printer(&self) -> &'a Printer {
        self.0.printer
    }
}

/// Pipelines.
impl Client<'_> {
    pub async fn pipeline(&self, name: &str) -> Result<Pipeline, Error> {
        self.0.cluster.pipeline(name).await.map_err(Error::new)
    }

    pub async fn find_pipeline(&self, name: &str) -> Result<Option<Pipeline>, Error> {
        if_found(self.0.cluster.pipeline(name).await).map_err(Error::new)
    }

    pub async fn check(&self, request: &CreatePipelineRequest) -> Result<PipelinePlan, Error> {
        replicate::check(&self.0, request).await.map_err(Error::new)
    }

    /// Creates or updates the pipeline, unless the returned plan is invalid.
    pub async fn create(&self, request: &CreatePipelineRequest) -> Result<PipelinePlan, Error> {
        replicate::create(&self.0, request).await.map_err(Error::new)
    }

    pub async fn delete(&self, request: &DeletePipelineRequest) -> Result<Vec<PipelineResource>, Error> {
        delete::delete(&self.0, request).await.map_err(Error::new)
    }

    /// Prints the plan's findings, and fails if it is invalid.
    pub fn report_plan(&self, plan: &PipelinePlan) -> Result<(), Error> {
        plan::report(&self.0, plan, Format::Table, Attempt::Create).map_err(Error::new)
    }

    /// Prints the plan's connectors as a file for `kcctl apply`.
    pub fn print_connectors(&self, plan: &PipelinePlan) {
        replicate::files::print(self.0.printer, plan, Format::Table);
    }

    pub fn print_deleted(&self, resources: &[PipelineResource]) {
        self.0.printer.lines(&delete::lines(resources, false));
    }

    /// Prints the progress until all targets have caught up, and then compares each with the source. `is_continued` says
    /// whether an earlier run may have loaded the tables.
    pub async fn verify_when_copied(
        &self,
        pipeline: &Pipeline,
        plan: &PipelinePlan,
        is_continued: bool,
    ) -> Result<(), Error> {
        let source = &pipeline.source;
        let sinks: Vec<_> = pipeline
            .targets
            .iter()
            .map(|target| target.sink.clone())
            .collect();
        let goal = Goal {
            source,
            sinks: &sinks,
            must_catch_up: plan::must_catch_up(plan),
            is_continued,
            ..Goal::default()
        };
        let mut outcomes = Outcomes::new(self.0.printer, Format::Table);
        Box::pin(goal.wait(&self.0, &mut outcomes))
            .await
            .map_err(Error::new)?;

        for sink in &sinks {
            Box::pin(verify::compare(&self.0, source, sink))
                .await
                .map_err(Error::new)?;
        }
        Ok(())
    }
}

/// Connectors.
impl Client<'_> {
    /// Without `with_states`, the connectors' states may be unknown.
    pub async fn stored(&self, with_states: bool) -> Result<StoredConnectors, Error> {
        self.0.cluster.stored(with_states).await.map_err(Error::new)
    }

    pub async fn find_status(&self, name: &str) -> Result<Option<ConnectorStatus>, Error> {
        if_found(self.0.cluster.status(name).await).map_err(Error::new)
    }

    /// The size of the log that a source's database retains for it, if the source has measured it.
    pub async fn retained_bytes(&self, source: &str) -> Result<Option<u64>, Error> {
        let load = self.0.cluster.load().await.map_err(Error::new)?;
        let source = load.connectors.iter().find(|one| one.name == source);
        Ok(source.and_then(|source| source.tasks.first()?.load?.progress?.retained_bytes))
    }

    pub async fn stop(&self, name: &str) -> Result<(), Error> {
        self.0
            .cluster
            .change(name, Change::Stop)
            .await
            .map_err(Error::new)
    }

    pub async fn resume(&self, name: &str) -> Result<(), Error> {
        self.0
            .cluster
            .change(name, Change::Resume)
            .await
            .map_err(Error::new)
    }

    pub async fn patch_config(&self, name: &str, patch: &ConnectorConfig) -> Result<(), Error> {
        self.0.cluster.patch_config(name, patch).await.map_err(Error::new)
    }
}
