//! Telemetry shared by the control plane, the data plane and `kcctl`: OTLP traces and metrics, Prometheus metrics, and
//! log formatting.

mod bridge;
mod collector;
mod exporter;
mod log_lines;
pub mod metrics;
mod operation;
pub mod prometheus;
mod queue;
mod settings;
pub mod spans;
mod subscriber;
mod traces;
pub mod unoptimized;

pub use collector::ExporterError;
pub use log_lines::{LogFormat, LogFormatError, log_layer, mask_log_with};
pub use opentelemetry::trace::SpanContext;
pub use operation::{Operation, PropagatedContext};
pub use settings::VariableError;
pub use subscriber::init_subscriber;
pub use traces::{Program, RecordTraces, Traces, TracesError, record_traces};
