//! The OpenTelemetry trace of a command, which the cluster continues. It is exported if the environment names a
//! collector. Tracing errors never make a command fail.

use std::time::Duration;

use clap::ArgMatches;
use towpath_telemetry::{Operation, Program, Traces};
use towpath_types::Chain;

use crate::config;
use crate::failure::Exit;
use crate::printer::Printer;

/// How long to wait for the collector after the command has finished.
const DEADLINE: Duration = Duration::from_secs(1);

/// The trace of a running command, until [`CommandTrace::end`].
pub(crate) struct CommandTrace {
    traces: Traces,
    pub(crate) operation: Operation,
}

impl CommandTrace {
    /// Returns `None` for commands that are not traced: local commands and shell completion, which must not wait for a
    /// collector, and commands that can stream for hours.
    pub(crate) fn begin(arguments: &ArgMatches, printer: &Printer) -> Option<Self> {
        let mut names = vec!["kcctl"];
        let mut inner = arguments;
        while let Some((name, arguments)) = inner.subcommand() {
            names.push(name);
            inner = arguments;
        }

        let is_traced =
            |name: &str| !["config", "events", "logs", "top"].contains(&name) && !name.contains("completion");
        if !names.get(1).is_some_and(|name| is_traced(name)) {
            return None;
        }

        let program = Program {
            name: "kcctl",
            version: env!("CARGO_PKG_VERSION"),
            instance: None,
        };
        match Traces::start(&program) {
            Ok(traces) => {
                for ignored in traces.ignored() {
                    printer.warning(&format!("{ignored}; it is ignored"));
                }
                Some(Self {
                    traces,
                    operation: Operation::for_program(&names.join(" "), config::parent_trace()),
                })
            }
            Err(error) => {
                printer.warning(&Chain(&error).to_string());
                None
            }
        }
    }

    pub(crate) fn end(self, exit: Exit, printer: &Printer) {
        let Self { traces, operation } = self;
        let code = exit as u8;
        operation.set("process.exit.code", i64::from(code));
        if exit != Exit::Success {
            operation.failed(code.to_string(), String::new());
        }
        drop(operation);
        if !traces.end(DEADLINE) {
            printer.warning(
                "the trace of this command could not be sent to the collector that `OTEL_*` variables name",
            );
        }
    }
}
