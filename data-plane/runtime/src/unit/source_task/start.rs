//! Starts a source task, with or without exactly-once. The start has two steps, [`Prepared::new`] and
//! [`Prepared::start_plugin`], and the task's loop opens its producer and its offsets between them.

use std::sync::Arc;

use towpath_connect::{OffsetReader, SourceTaskContext};
use towpath_plugin_catalog::NewSource;

use super::following::Following;
use super::format_guard;
use super::parallel::Helpers;
use super::polling::Polling;
use super::processing::Processing;
use super::topics::TaskTopics;
use super::traced::{self, SourceTraces};
use crate::resources::note_slot;
use crate::topic_logs::TaskTopicLogs;
use crate::unit::ownership;
use crate::unit::rerun::Ended;
use crate::unit::supervise::UnitContext;
use crate::unit::task_start::{TaskStart, start_step};

/// A task whose configuration is resolved and whose pipeline is built. Its plugin has not started yet.
pub(super) struct Prepared {
    pub(super) start: Arc<TaskStart>,
    processing: Processing,
    topics: TaskTopics,
}

/// The parts of a started task that both loops need.
pub(super) struct Started {
    pub(super) polling: Polling,
    pub(super) processing: Processing,
    pub(super) topics: TaskTopics,
    pub(super) helpers: Option<Box<Helpers>>,
    pub(super) following: Option<Box<Following>>,
    pub(super) traces: Option<SourceTraces>,
    /// The context that the plugin was started with.
    pub(super) task_context: SourceTaskContext,
}

impl Prepared {
    /// Returns `None` if the task is asked to stop first.
    pub(super) async fn new(context: &UnitContext, version: &str) -> Result<Option<Self>, Ended> {
        let start = Arc::new(TaskStart::new(context)?);
        if !ownership::acquire(context, None, version).await {
            return Ok(None);
        }

        let Some(processing) = start_step(Processing::prepare(context, &start), &context.stop).await? else {
            return Ok(None);
        };

        let mut topics = TaskTopics::new(context, &start)?;
        if !topics.create_copy_topic(context).await? {
            return Ok(None);
        }

        Ok(Some(Self {
            start,
            processing,
            topics,
        }))
    }

    /// Starts the plugin at `offsets`, with a context to which `extend` may add. Returns `None` if the task is asked to
    /// stop first.
    pub(super) async fn start_plugin(
        self,
        context: &UnitContext,
        new: &NewSource,
        offsets: Arc<dyn OffsetReader>,
        extend: impl FnOnce(SourceTaskContext) -> SourceTaskContext,
    ) -> Result<Option<Started>, Ended> {
        let Self {
            mut start,
            mut processing,
            topics,
        } = self;

        let guarded = format_guard::apply(context, &mut start, &mut processing, offsets);
        let Some(offsets) = start_step(guarded, &context.stop).await? else {
            return Ok(None);
        };

        let task_context = extend(task_context(context, &start, offsets));
        let mut task = processing.linked_task().unwrap_or_else(|| new().new_task());
        let starting = task.start(task_context.clone(), &start.task_config);
        if start_step(starting, &context.stop).await?.is_none() {
            return Ok(None);
        }
        format_guard::remember(context, &start);
        processing.begin(&*task);

        let traces = traced::for_task(context, &start);
        let following = Following::for_task(&*task).filter(|_| !task_context.is_shadow());
        let is_observed = traces.is_some() || following.is_some();
        let polling = Polling::new(task, context);
        let helpers = Helpers::for_task(&*polling.task, &processing, context, &start, is_observed);

        Ok(Some(Started {
            polling,
            processing,
            topics,
            helpers,
            following,
            traces,
            task_context,
        }))
    }
}

fn task_context(
    context: &UnitContext,
    start: &TaskStart,
    offsets: Arc<dyn OffsetReader>,
) -> SourceTaskContext {
    let mut task_context = SourceTaskContext::new(Arc::clone(&start.connector), start.number, offsets)
        .with_topic_logs(topic_logs(context, start))
        .with_current_run(current_run(context))
        .with_shadow(context.environment.settings.is_shadow);
    if !context.handling.exchanges_reports {
        return task_context;
    }

    let environment = &context.environment;
    if environment.settings.tracks_resources {
        note_slot(environment, &context.spec.connector_config, &start.config);
        let log = Arc::clone(environment.diagnostics.resources());
        let spec = Arc::clone(&context.spec);
        task_context =
            task_context.with_resource_listener(move |resource| log.add(&spec.connector_config, resource));
    }

    task_context.with_copy_reports(environment.diagnostics.copies().reports_for(&start.connector))
}

fn topic_logs(context: &UnitContext, start: &TaskStart) -> Arc<TaskTopicLogs> {
    let clients = Arc::clone(&context.environment.clients);
    let logs = TaskTopicLogs::new(clients, Arc::clone(&start.connector), start.number);
    let logs = logs.with_overrides(&start.config);
    Arc::new(logs.with_tenant(context.environment.tenant.clone()))
}

fn current_run(context: &UnitContext) -> impl Fn() -> Option<u64> + Send + Sync + use<> {
    // Hold the requests weakly, because a plugin may keep its context after it stops, and a unit takes requests for as
    // long as they exist.
    let requests = Arc::downgrade(&context.requests);
    move || requests.upgrade()?.catch_up.current_run()
}
