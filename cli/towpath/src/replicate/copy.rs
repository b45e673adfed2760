//! The client side of `towpath replicate`: creates, follows or removes the pipeline through the process's own API.

use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Arg, Args};
use towpath_kcctl::embedded::{
    self, Client, CommandLog, PipelineArgs, Printer, add_passwords, apply_libpq_variables, resolve_variables,
    sanitize_line,
};
use towpath_telemetry::LogFormat;
use towpath_transport::Tls;
use towpath_types::Chain;
use towpath_wire::v1;

use super::error::CopyError;
use super::follow::follow;
use super::monitor::Monitor;
use super::observer::Observer;
use super::{CLIENT_TIMEOUT, failures, repeat};

/// The options of `towpath replicate` that describe the copy.
#[derive(Debug, Args)]
#[command(mut_args = always_ordered)]
pub(crate) struct LocalCopyArgs {
    #[command(flatten)]
    pub(super) pipeline: PipelineArgs,
    #[command(flatten)]
    removals: repeat::RemovalArgs,
    /// Exit when the copy has caught up and is verified, and remove the pipeline. After a failure or Ctrl-C, only a
    /// pipeline that existed before is kept. Implies --adopt
    #[arg(long, conflicts_with_all = ["remove", "dry_run"])]
    once: bool,
    /// Remove the replication slot, the publication and the pipeline's files. The copied tables stay. Needs no URLs,
    /// or only --from if the files are lost
    #[arg(long, conflicts_with = "dry_run")]
    remove: bool,
    /// With --remove, remove the files even if the source or a target is unreachable
    #[arg(long, requires = "remove")]
    force: bool,
    /// Show the copy's health, lag and tables without starting it, or without NAME, list the copies. Exits with 0 if
    /// the copy is healthy, 1 if it is not, 3 if it is stopped and 4 if it does not exist. Needs no URLs
    #[arg(long, conflicts_with_all = ["once", "remove", "dry_run"])]
    status: bool,
}

impl LocalCopyArgs {
    pub(crate) fn is_status(&self) -> bool {
        self.status
    }

    /// Returns the log that replaces the plain output, if JSON is requested or a continuous copy has no terminal.
    pub(crate) fn command_log(&self, format: LogFormat) -> Option<CommandLog> {
        let is_continuous = !(self.once || self.remove || self.status || self.pipeline.dry_run);
        let is_unattended = is_continuous && !std::io::stderr().is_terminal();
        (format == LogFormat::Json || is_unattended).then_some(CommandLog(format))
    }
}

/// One run of `towpath replicate`. It has no `Debug`, because the request has passwords.
pub(super) struct LocalCopy {
    printer: Printer,
    request: v1::CreatePipelineRequest,
    args: LocalCopyArgs,
}

/// The server of a [`LocalCopy`].
pub(super) struct LocalServer {
    pub(super) grpc_address: SocketAddr,
    pub(super) tls: Option<Tls>,
    /// The hint that is printed after advice that names a kcctl command.
    pub(super) kcctl_hint: String,
    pub(super) remove_command: String,
    pub(super) monitor: Arc<Monitor>,
}

/// How a run has ended. Its errors have been printed.
#[derive(Debug)]
pub(super) struct Ending {
    pub(super) code: ExitCode,
    /// Whether the server has no connector, so that its files can be removed.
    pub(super) is_empty: bool,
    /// Whether the pipeline existed when the run began.
    pub(super) was_stored: bool,
}

impl LocalCopy {
    /// # Errors
    /// Prints what is wrong with the options, and returns the exit code.
    pub(super) fn new(args: LocalCopyArgs, log: Option<CommandLog>) -> Result<Self, ExitCode> {
        let printer = Printer::embedded(log);
        match local_request(&printer, &args) {
            Ok(request) => Ok(Self {
                printer,
                request,
                args,
            }),
            Err(error) => Err(error.report(&printer)),
        }
    }

    /// The pipeline's name, which is safe as a file name.
    pub(super) fn name(&self) -> &str {
        &self.request.name
    }

    pub(super) fn is_dry_run(&self) -> bool {
        self.args.pipeline.dry_run
    }

    pub(super) fn is_removal(&self) -> bool {
        self.args.remove
    }

    pub(super) fn is_forced(&self) -> bool {
        self.args.force
    }

    /// Returns the URLs with which `--remove` looks for a pipeline that has lost its files. `None` without `--from`.
    pub(super) fn removal_request(&self) -> Option<v1::CreatePipelineRequest> {
        if !self.args.remove || self.request.source_url.is_empty() {
            return None;
        }
        let mut request = self.request.clone();
        add_passwords(&self.printer, &mut request, |field| field == "source_url");
        for url in &mut request.target_urls {
            *url = resolve_variables(url).unwrap_or_default();
        }
        Some(request)
    }

    /// Stops the stored pipeline, so that it cannot write with its old options. Call this before the worker starts.
    ///
    /// # Errors
    /// The reason why the worker must not start.
    pub(super) async fn stop_stored(&self, address: SocketAddr, tls: Option<Tls>) -> Result<(), String> {
        let stop = async { repeat::stop(&self.connect(address, tls).await?, self.name()).await };
        stop.await.map_err(|error| Chain(&error).to_string())
    }

    async fn connect(&self, address: SocketAddr, tls: Option<Tls>) -> Result<Client<'_>, embedded::Error> {
        Client::connect(&self.printer, address, tls, CLIENT_TIMEOUT).await
    }

    /// Runs until the command is done or `stop` completes.
    pub(super) async fn run(&self, server: &LocalServer, stop: impl Future<Output = ()>) -> Ending {
        let result = tokio::select! {
            biased;
            result = Box::pin(self.run_session(server, stop)) => result,
            never = self.printer.animate() => match never {},
        };
        // A closed terminal is not a failure of the copy.
        let _closed = self.printer.finish();
        result.unwrap_or_else(|error| {
            let code = error.report(&self.printer);
            self.printer.status(&format!(
                "hint: a replication slot may remain in the source; `{}` removes it. After a password change, add \
                 `--from` with the new one",
                server.remove_command
            ));
            Ending { code, is_empty: false, was_stored: true }
        })
    }

    async fn run_session(
        &self,
        server: &LocalServer,
        stop: impl Future<Output = ()>,
    ) -> Result<Ending, CopyError> {
        let client = &self.connect(server.grpc_address, server.tls.clone()).await?;
        let before = client.find_pipeline(self.name()).await?;

        let ended = tokio::select! {
            biased;
            result = Box::pin(self.copy(client, server, before.as_ref())) => Some(result),
            error = Box::pin(failures::await_final(client)) => Some(Err(error)),
            () = stop => None,
        };
        let is_interrupted = ended.is_none();
        let code = match ended.unwrap_or_else(|| self.interruption()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => error.report(&self.printer),
        };
        self.printer.explain_kcctl(&server.kcctl_hint);

        let exists = client.find_pipeline(self.name()).await?.is_some();
        let is_over = self.args.remove || (self.args.once && (code == ExitCode::SUCCESS || before.is_none()));
        if exists {
            let request = v1::DeletePipelineRequest {
                name: self.name().to_owned(),
                dry_run: !is_over,
                force: self.args.force,
            };
            let mut resources = client.delete(&request).await?;
            // Resources of these kinds exist only in the data directory.
            resources.retain(|resource| {
                resource.state == "FAILED"
                    || !["connector", "topic", "offsets"].contains(&resource.kind.as_str())
            });
            if is_over {
                client.print_deleted(&resources);
            } else {
                self.describe_remains(&resources, server);
            }
        }

        // The server may still complete an interrupted creation.
        let is_settled = exists || !is_interrupted;
        if !is_settled {
            self.printer.status("Stopped before the copy began");
        }
        Ok(Ending {
            code,
            is_empty: is_settled && client.stored(false).await?.is_empty(),
            was_stored: before.is_some(),
        })
    }

    async fn copy(
        &self,
        client: &Client<'_>,
        server: &LocalServer,
        before: Option<&v1::Pipeline>,
    ) -> Result<(), CopyError> {
        let plan = match before {
            Some(pipeline) if self.args.remove => {
                if !self.request.target_urls.is_empty() {
                    self.printer
                        .warning("`--remove` ignores `--to`, and removes the whole pipeline");
                }
                Box::pin(repeat::update_password(
                    client,
                    &self.request.source_url,
                    pipeline,
                ))
                .await?;
                return Ok(());
            }
            // The caller then looks for the pipeline's slot in the source.
            None if self.args.remove && !self.request.source_url.is_empty() => return Ok(()),
            None if self.args.remove => return Err(CopyError::NotInDirectory),
            Some(pipeline) => Box::pin(repeat::update(client, &self.request, pipeline)).await?,
            None if self.is_dry_run() => client.check(&self.request).await?,
            None => client.create(&self.request).await?,
        };

        client.report_plan(&plan)?;
        if self.is_dry_run() {
            client.print_connectors(&plan);
            return Ok(());
        }

        let pipeline = client.pipeline(self.name()).await?;
        let verb = if before.is_some() {
            "Continuing"
        } else {
            "Starting"
        };
        for v1::PipelineTarget { sink, url, .. } in &pipeline.targets {
            let line = format!("{verb} the copy of {} in {url}", pipeline.source_url);
            self.printer.note(&sanitize_line(&line));
            if plan.connectors.iter().all(|planned| planned.name != *sink) {
                let text = format!(
                    "an earlier run added that target; `kcctl delete connector {sink}` ends its copy"
                );
                self.printer.warning(&sanitize_line(&text));
            }
        }

        let observer = Observer::start(client, &server.monitor, &pipeline, before.is_none()).await?;
        if !self.args.once {
            return Err(follow(&self.printer, observer, &server.kcctl_hint).await.into());
        }

        tokio::select! {
            biased;
            result = client.verify_when_copied(&pipeline, &plan, before.is_some()) => Ok(result?),
            error = Box::pin(observer.run()) => Err(error.into()),
        }
    }

    /// Returns the result of a run that a signal has ended. A signal is the normal end only of a continuous copy.
    fn interruption(&self) -> Result<(), CopyError> {
        if self.args.once || self.is_dry_run() {
            return Err(CopyError::Unfinished);
        }
        Ok(())
    }

    fn describe_remains(&self, resources: &[v1::PipelineResource], server: &LocalServer) {
        let in_source = resources.iter().filter(|resource| resource.kind != "copy");
        let names: Vec<_> = in_source
            .map(|resource| format!("{} {}", resource.kind, resource.name))
            .collect();
        let remains = if names.is_empty() {
            "Nothing stays in the source. If its binlog expires meanwhile, the tables are loaded again"
                .to_owned()
        } else {
            let names = sanitize_line(&names.join(" and "));
            format!(
                "The source keeps {names}\nThe slot retains WAL meanwhile, which can fill the source's disk"
            )
        };

        self.printer.status(&format!(
            "Stopped; the next run continues from here\n{remains}\nTo end the copy and keep its tables, run `{}`",
            server.remove_command
        ));
    }
}

/// Adapts an option of `kcctl replicate`.
fn always_ordered(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "name" => arg
            .help("Name of the pipeline: letters, digits, `-` and `_`")
            .required(false)
            .required_unless_present("status")
            .default_value("")
            .hide_default_value(true),
        "from" | "to" => arg
            .required(false)
            .required_unless_present_any(["remove", "status"]),
        "ordered" | "tasks" => arg.hide(true),
        _ => arg,
    }
}

fn local_request(
    printer: &Printer,
    args: &LocalCopyArgs,
) -> Result<v1::CreatePipelineRequest, embedded::Error> {
    let mut request = embedded::request(&args.pipeline)?;
    // Each such run ends by removing its pipeline, and is meant to be repeated.
    request.adopt |= args.once;
    request.update_rules = Some(args.removals.to_request());
    if args.remove {
        // Only warn about an unusable `--from`, because failing would leave the replication slot behind.
        request.source_url = resolve_variables(&request.source_url).unwrap_or_else(|error| {
            printer.warning(&format!("`--remove` ignores `--from`: {error}"));
            String::new()
        });
    } else {
        for url in request.target_urls.iter_mut().chain([&mut request.source_url]) {
            *url = resolve_variables(url)?;
        }
    }

    apply_libpq_variables(printer, &mut request)?;
    if !args.remove {
        add_passwords(printer, &mut request, |_| true);
    }
    Ok(request)
}
