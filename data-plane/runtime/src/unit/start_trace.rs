//! Adds spans to the trace of the command that started a unit: one until the unit runs, and one for a connector's first
//! `task_configs` call. Not used if the command is not traced.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use opentelemetry::trace::{Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue, global};
use towpath_types::{TaskNumber, UnitState};

use super::{UnitReport, UnitSpec};

/// The same instrumentation scope as the command's other spans.
const SCOPE: &str = "towpath";

#[derive(Debug)]
pub(super) struct StartTrace {
    /// The context of the command's span.
    parent: Context,
    /// The context that holds the start span.
    starting: Context,
    is_over: AtomicBool,
    has_traced_task_configs: AtomicBool,
}

impl StartTrace {
    pub(super) fn begin(spec: &UnitSpec) -> Option<Arc<Self>> {
        let parent = Context::new().with_remote_span_context(spec.trace.clone()?);
        let mut attributes = vec![KeyValue::new(
            "towpath.connector",
            spec.unit.connector_name().as_str().to_owned(),
        )];
        let task = spec.unit.task_number().map(TaskNumber::get);
        attributes.extend(task.map(|task| KeyValue::new("towpath.task", i64::from(task))));
        let name = if task.is_some() {
            "start task"
        } else {
            "start connector"
        };
        Some(Arc::new(Self {
            starting: span(name, attributes, &parent),
            parent,
            is_over: AtomicBool::new(false),
            has_traced_task_configs: AtomicBool::new(false),
        }))
    }

    /// Ends the start span once the unit reports that it has started or failed.
    pub(super) fn on_report(&self, report: &UnitReport) {
        match report.state {
            // The unit is still starting.
            UnitState::Unassigned | UnitState::Restarting => return,
            UnitState::Failed => {
                let why = report.trace.as_deref().and_then(|trace| trace.lines().next());
                let status = Status::error(why.unwrap_or_default().to_owned());
                self.starting.span().set_status(status);
            }
            UnitState::Running | UnitState::Paused | UnitState::Stopped => {}
        }
        if !self.is_over.swap(true, Ordering::Relaxed) {
            self.starting.span().end();
        }
    }

    /// Runs the unit. Logs written before it has started belong to the trace.
    pub(super) async fn around<F: Future>(self: Arc<Self>, unit: F) -> F::Output {
        let mut unit = pin!(unit);
        poll_fn(|task| {
            let is_starting = !self.is_over.load(Ordering::Relaxed);
            let _inside = is_starting.then(|| self.starting.clone().attach());
            unit.as_mut().poll(task)
        })
        .await
    }

    /// Awaits a connector's `task_configs` call. Only the first call is part of the command's trace.
    pub(super) async fn task_configs<F: Future>(&self, question: F) -> F::Output {
        let is_first = !self.has_traced_task_configs.swap(true, Ordering::Relaxed);
        let asking = is_first.then(|| span("task_configs", Vec::new(), &self.parent));
        let answer = question.await;
        if let Some(asking) = asking {
            asking.span().end();
        }
        answer
    }
}

fn span(name: &'static str, attributes: Vec<KeyValue>, parent: &Context) -> Context {
    let tracer = global::tracer(SCOPE);
    let span = tracer.span_builder(name).with_attributes(attributes);
    parent.with_span(span.start_with_context(&tracer, parent))
}
