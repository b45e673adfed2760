//! The tree of commands, and their dispatch. Each command has a module with its arguments and its implementation.

mod acknowledge;
mod apply;
mod backfill;
mod backup;
mod batch;
mod config;
pub(crate) mod copy;
mod dead_letters;
mod delete;
mod describe;
pub(crate) mod diagnosis;
mod diff;
mod events;
mod get;
mod health;
mod history;
mod input;
mod lifecycle;
mod loggers;
mod logs;
mod members;
mod migrate;
mod names;
mod offsets;
mod operator;
mod patch;
pub(crate) mod pipelines;
mod placement;
mod plugin;
pub(crate) mod progress;
pub(crate) mod replicate;
mod resync;
mod runs;
mod secrets;
mod selection;
mod submit;
mod tap;
mod tenants;
mod test;
mod top;
pub(crate) mod verify;
mod warnings;
mod worker;

use clap::{Args, CommandFactory as _, Parser, Subcommand};

use self::acknowledge::AcknowledgeArgs;
use self::apply::ApplyArgs;
use self::backfill::BackfillArgs;
use self::config::ConfigCommand;
use self::dead_letters::{DeadLettersArgs, ReplayArgs};
use self::delete::DeleteFilesArgs;
use self::describe::DescribeConnectorArgs;
use self::diff::DiffArgs;
use self::events::EventsArgs;
use self::get::{OffsetsArgs, PluginsArgs};
use self::history::{HistoryArgs, RollbackArgs};
use self::lifecycle::{ConnectorNoun, RestartArgs, RestartTaskArgs, StopArgs};
use self::loggers::{LoggerArgs, PatchLoggerArgs};
use self::logs::LogsArgs;
use self::members::MembersCommand;
pub(crate) use self::migrate::MigrateCommand;
use self::offsets::{PatchOffsetsArgs, ResetOffsetsArgs};
use self::patch::PatchArgs;
use self::pipelines::delete::DeletePipelineArgs;
use self::pipelines::lifecycle::NounOrName;
use self::pipelines::patch::PatchPipelineArgs;
use self::pipelines::show::DescribePipelineArgs;
use self::placement::{MoveCommand, RebalanceArgs};
use self::plugin::DescribePluginArgs;
use self::replicate::ReplicateArgs;
use self::resync::ResyncArgs;
use self::runs::{RunArgs, RunsArgs};
use self::tap::TapArgs;
use self::test::TestArgs;
use self::top::TopArgs;
use self::verify::VerifyArgs;
use self::worker::{DescribeWorkerArgs, WorkerCommand};
use crate::args::{GlobalArgs, OutputArgs};
use crate::completion;
use crate::failure::CommandError;
use crate::printer::Printer;
use crate::session::Session;
use crate::target::Target;

/// A command-line client for Kafka Connect and Towpath.
#[derive(Debug, Parser)]
#[command(
    name = "kcctl",
    version = towpath_types::release::description(),
    arg_required_else_help = true,
    subcommand_required = true
)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: GlobalArgs,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Shows the cluster's URL, Kafka cluster ID and versions
    Info(OutputArgs),
    /// Sets or shows the contexts of this client
    #[command(subcommand, arg_required_else_help = true)]
    Config(ConfigCommand),
    /// Lists connectors, pipelines, plugins, offsets, dead letters, runs, loggers, tenants or workers
    #[command(subcommand, arg_required_else_help = true)]
    Get(GetCommand),
    /// Shows connectors, a pipeline, a plugin or workers in detail
    #[command(subcommand, arg_required_else_help = true)]
    Describe(DescribeCommand),
    /// Shows connector, pipeline and worker events, and who triggered them (Towpath only)
    Events(EventsArgs),
    /// Shows the workers' log lines for a connector or pipeline (Towpath only)
    Logs(LogsArgs),
    /// Shows the newest records in a connector's topics (Towpath only)
    Tap(TapArgs),
    /// Resends a sink's dead letters to their original topics, where every consumer sees them (Towpath only)
    Replay(ReplayArgs),
    /// Sends the existing rows of tables through a native CDC connector while it streams (Towpath only)
    ///
    /// The connector is stopped for a moment, so that the request can be added to its offset.
    Backfill(BackfillArgs),
    /// Shows a live view of connector, task or worker activity (Towpath only)
    ///
    /// Keys: c, t and w switch to connectors, tasks and workers; s changes the sort column; the arrow keys scroll; q
    /// quits.
    Top(TopArgs),
    /// Creates, updates and prunes connectors so that they match files, directories or standard input
    Apply(ApplyArgs),
    /// Copies tables to another database or a search engine, and keeps the copy up to date (Towpath only)
    ///
    /// It checks both ends, and creates the connectors NAME-source and NAME-sink. Further targets get NAME-sink-2 and so
    /// on. A password in a URL can be a config provider reference, such as '${env:PASSWORD}'.
    Replicate(Box<ReplicateArgs>),
    /// Loads tables of a pipeline again, in all its targets (Towpath only)
    ///
    /// An ordered copy keeps its old rows meanwhile. Without TABLE, it also accepts a source database that was restored or
    /// replaced, and becomes equal to it.
    Resync(ResyncArgs),
    /// Compares the tables of a pipeline or native CDC source with their topics and targets, and repairs them (Towpath only)
    ///
    /// Writes can continue meanwhile. Nothing is paused, and nothing is written without --repair. Exits with 0 if the
    /// copy is equal, 1 if it differs, and 2 if the verification is inconclusive, is cancelled or fails. Ctrl-C cancels it.
    #[command(after_help = verify::EXAMPLES)]
    Verify(VerifyArgs),
    /// Accepts a connector's known loss without repairing it (Towpath only)
    Acknowledge(AcknowledgeArgs),
    /// Compares a connector's configuration with a file, or two of its revisions
    Diff(DiffArgs),
    /// Lists the configuration history of a connector (Towpath only)
    History(HistoryArgs),
    /// Restores an earlier configuration of a connector (Towpath only)
    Rollback(RollbackArgs),
    /// Tests a connector's transforms and converters on sample records, without a cluster
    Test(TestArgs),
    /// Changes individual settings or offsets of connectors, a pipeline, or a log level
    #[command(subcommand, arg_required_else_help = true)]
    Patch(PatchCommand),
    /// Removes the offsets of connectors
    #[command(subcommand, arg_required_else_help = true)]
    Reset(ResetCommand),
    /// Restarts connectors, tasks or a pipeline
    ///
    /// With only a name, it also restarts all tasks.
    #[command(override_usage = "kcctl restart [OPTIONS] <NAME>\n       kcctl restart <COMMAND>")]
    Restart(NounOrName<RestartCommand>),
    /// Pauses connectors or a pipeline
    ///
    /// PostgreSQL retains WAL while a CDC source is paused. To avoid that, pause only a pipeline's sinks.
    #[command(override_usage = "kcctl pause [OPTIONS] <NAME>\n       kcctl pause <COMMAND>")]
    Pause(NounOrName<ConnectorNoun>),
    /// Resumes paused or stopped connectors, or a pipeline
    #[command(override_usage = "kcctl resume [OPTIONS] <NAME>\n       kcctl resume <COMMAND>")]
    Resume(NounOrName<ConnectorNoun>),
    /// Stops connectors, but does not delete them
    #[command(subcommand, arg_required_else_help = true)]
    Stop(StopCommand),
    /// Runs a connector until it has caught up, and then stops it (Towpath only)
    Run(RunArgs),
    /// Deletes connectors, their offsets, or a pipeline
    Delete(DeleteArgs),
    /// Drains or undrains a worker (Towpath only)
    #[command(subcommand, arg_required_else_help = true)]
    Worker(WorkerCommand),
    /// Moves a task or connector instance to a worker, and pins it there (Towpath only)
    #[command(subcommand, arg_required_else_help = true)]
    Move(MoveCommand),
    /// Shows the workers' loads, and the moves that a rebalance would make (Towpath only)
    Rebalance(RebalanceArgs),
    /// Manages the nodes of the control plane, and backs up its state (Towpath only)
    #[command(subcommand, arg_required_else_help = true)]
    Cluster(MembersCommand),
    /// Moves the connectors of a live Kafka Connect cluster to Towpath, and back
    #[command(subcommand, arg_required_else_help = true)]
    Migrate(MigrateCommand),
    /// Prints a completion script to source in a shell
    Completion { shell: completion::Shell },
    /// Names of connectors on one line, for completion scripts
    #[command(hide = true)]
    ConnectorNameCompletions,
    /// Names of connectors and pipelines on one line, for completion scripts
    #[command(hide = true)]
    ConnectorOrPipelineNameCompletions,
    /// Names of tasks on one line, for completion scripts
    #[command(hide = true)]
    TaskNameCompletions,
    /// Names of pipelines on one line, for completion scripts
    #[command(hide = true)]
    PipelineNameCompletions,
    /// Names of workers on one line, for completion scripts
    #[command(hide = true)]
    WorkerNameCompletions,
    /// Names of contexts on one line, for completion scripts
    #[command(hide = true)]
    ContextNameCompletions,
    /// Classes of plugins on one line, for completion scripts
    #[command(hide = true)]
    PluginNameCompletions,
    /// Names of loggers on one line, for completion scripts
    #[command(hide = true)]
    LoggerNameCompletions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum GetCommand {
    /// Lists the connectors with their states
    #[command(alias = "connector")]
    Connectors(OutputArgs),
    /// Lists the pipelines with their health and lag (Towpath only)
    #[command(alias = "pipeline")]
    Pipelines(OutputArgs),
    /// Lists the plugins of the workers
    #[command(alias = "plugin")]
    Plugins(PluginsArgs),
    /// Shows the committed offsets of connectors
    #[command(alias = "offset")]
    Offsets(OffsetsArgs),
    /// Lists a connector's dead letters by cause, or shows one (Towpath only)
    #[command(alias = "dead-letter")]
    DeadLetters(DeadLettersArgs),
    /// Lists a connector's latest runs, and its next scheduled time (Towpath only)
    #[command(alias = "run")]
    Runs(RunsArgs),
    /// Lists the loggers and their levels
    Loggers(OutputArgs),
    /// Shows the level of a logger
    Logger(LoggerArgs),
    /// Lists the tenants with their quotas and usage (Towpath only)
    #[command(alias = "tenant")]
    Tenants(OutputArgs),
    /// Lists the workers with their states, labels and numbers of units (Towpath only)
    #[command(alias = "worker")]
    Workers(OutputArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DescribeCommand {
    /// Shows state, configuration, tasks and topics of connectors
    #[command(alias = "connectors")]
    Connector(DescribeConnectorArgs),
    /// Shows a pipeline's tables, problems first (Towpath only)
    #[command(alias = "pipelines")]
    Pipeline(DescribePipelineArgs),
    /// Shows the configuration keys of a plugin
    #[command(alias = "plugins")]
    Plugin(Box<DescribePluginArgs>),
    /// Shows workers and what runs on them (Towpath only)
    #[command(alias = "workers")]
    Worker(DescribeWorkerArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum PatchCommand {
    /// Changes individual settings of connectors
    #[command(alias = "connectors")]
    Connector(PatchArgs),
    /// Changes offsets of a stopped connector
    #[command(alias = "offset")]
    Offsets(PatchOffsetsArgs),
    /// Changes a pipeline's tables, rules or format (Towpath only)
    #[command(alias = "pipelines")]
    Pipeline(PatchPipelineArgs),
    /// Changes a log level until the workers restart
    #[command(alias = "loggers")]
    Logger(PatchLoggerArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ResetCommand {
    /// Removes all offsets of stopped connectors, so that they start over when resumed
    #[command(alias = "offset")]
    Offsets(ResetOffsetsArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum RestartCommand {
    /// Restarts connectors, and optionally their tasks
    #[command(alias = "connectors")]
    Connector(RestartArgs),
    /// Restarts individual tasks
    #[command(alias = "tasks")]
    Task(RestartTaskArgs),
}

/// The subcommands of `stop`.
#[derive(Debug, Subcommand)]
pub(crate) enum StopCommand {
    /// Stops the given connectors, and waits until their tasks have committed their offsets
    #[command(alias = "connectors")]
    Connector(StopArgs),
}

/// Arguments of `delete`. Names without a subcommand are accepted here so that the error message can be more helpful.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    override_usage = "kcctl delete <connector|offsets> [OPTIONS] <CONNECTOR NAME>...\n       kcctl delete pipeline [OPTIONS] <PIPELINE NAME>\n       kcctl delete [OPTIONS] -f <FILE>..."
)]
pub(crate) struct DeleteArgs {
    #[command(subcommand)]
    pub(crate) noun: Option<DeleteNoun>,
    #[command(flatten)]
    pub(crate) from_files: DeleteFilesArgs,
    #[arg(hide = true, conflicts_with = "files")]
    pub(crate) words: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DeleteNoun {
    #[command(flatten)]
    Connector(ConnectorNoun),
    /// Removes all offsets of stopped connectors, as `reset offsets` does
    #[command(alias = "offset")]
    Offsets(ResetOffsetsArgs),
    /// Removes a pipeline's connectors, slot, publication and topics, but not its copy (Towpath only)
    #[command(alias = "pipelines")]
    Pipeline(DeletePipelineArgs),
}

pub(crate) async fn run(printer: &Printer, cli: Cli) -> Result<(), CommandError> {
    let Cli { global, command } = cli;
    match command {
        Command::Config(command) => return config::run(printer, &global, command),
        Command::ContextNameCompletions => return config::print_names(printer, &global),
        Command::Test(args) => return test::run(printer, &args),
        Command::Completion { shell } => {
            completion::print(printer, shell, Cli::command());
            return Ok(());
        }
        Command::Delete(ref args) if args.noun.is_none() && args.from_files.files.is_empty() => {
            return Err(CommandError::DeleteWithoutNoun);
        }
        Command::Cluster(MembersCommand::Restore { file }) => {
            return Err(CommandError::RestoreUnsupported { file });
        }
        _ => {}
    }
    let target = Target::choose(&global, printer)?;
    let session = Session::open(printer, target, global.timeout).await?;
    with_cluster(&session, &global, command).await
}

async fn with_cluster(
    session: &Session<'_>,
    global: &GlobalArgs,
    command: Command,
) -> Result<(), CommandError> {
    match command {
        Command::Info(output) => get::info(session, output).await,
        Command::Get(GetCommand::Connectors(output)) => get::connectors(session, output).await,
        Command::Get(GetCommand::Plugins(args)) => get::plugins(session, &args).await,
        Command::Get(GetCommand::Offsets(args)) => get::offsets(session, &args).await,
        Command::Get(GetCommand::Loggers(output)) => loggers::list(session, output).await,
        Command::Get(GetCommand::Logger(args)) => loggers::one(session, &args).await,
        Command::Get(GetCommand::Tenants(output)) => tenants::list(session, output).await,
        Command::Get(GetCommand::Workers(output)) => worker::list(session, output).await,
        Command::Describe(DescribeCommand::Worker(args)) => worker::describe(session, &args).await,
        Command::Worker(command) => worker::run(session, command).await,
        Command::Move(command) => placement::move_unit(session, command).await,
        Command::Rebalance(args) => placement::dry_run(session, &args).await,
        Command::Migrate(command) => migrate::run(session, global, command).await,
        Command::Cluster(command) => members::run(session, command).await,
        Command::Describe(DescribeCommand::Connector(args)) => describe::connectors(session, &args).await,
        Command::Describe(DescribeCommand::Plugin(args)) => plugin::describe(session, &args).await,
        Command::Events(args) => events::run(session, &args).await,
        Command::Logs(args) => logs::run(session, &args).await,
        Command::Tap(args) => tap::run(session, &args).await,
        Command::Get(GetCommand::DeadLetters(args)) => dead_letters::get(session, &args).await,
        Command::Replay(args) => dead_letters::replay(session, &args).await,
        Command::Backfill(args) => backfill::run(session, &args).await,
        Command::Run(args) => runs::start(session, &args).await,
        Command::Get(GetCommand::Runs(args)) => runs::list(session, &args).await,
        Command::Top(args) => top::run(session, &args).await,
        Command::Apply(args) => apply::run(session, &args).await,
        Command::Replicate(args) => Box::pin(replicate::run(session, &args)).await,
        Command::Get(GetCommand::Pipelines(output)) => pipelines::show::list(session, output).await,
        Command::Describe(DescribeCommand::Pipeline(args)) => pipelines::show::describe(session, &args).await,
        Command::Patch(PatchCommand::Pipeline(args)) => Box::pin(pipelines::patch::run(session, &args)).await,
        Command::Resync(args) => Box::pin(resync::run(session, &args)).await,
        Command::Verify(args) => Box::pin(verify::run(session, &args)).await,
        Command::Acknowledge(args) => acknowledge::run(session, &args).await,
        Command::Diff(args) => diff::run(session, &args).await,
        Command::History(args) => history::list(session, &args).await,
        Command::Rollback(args) => history::roll_back(session, &args).await,
        Command::Patch(PatchCommand::Connector(args)) => patch::connectors(session, &args).await,
        Command::Patch(PatchCommand::Offsets(args)) => offsets::patch(session, &args).await,
        Command::Patch(PatchCommand::Logger(args)) => loggers::patch(session, &args).await,
        Command::Reset(ResetCommand::Offsets(args)) => offsets::reset(session, &args).await,
        Command::Restart(args) => pipelines::lifecycle::restart(session, args).await,
        Command::Pause(args) => pipelines::lifecycle::change(session, lifecycle::PAUSE, args).await,
        Command::Resume(args) => pipelines::lifecycle::change(session, lifecycle::RESUME, args).await,
        Command::Stop(StopCommand::Connector(args)) => lifecycle::stop(session, &args).await,
        Command::Delete(args) => match args.noun {
            Some(DeleteNoun::Connector(noun)) => lifecycle::change(session, lifecycle::DELETE, noun).await,
            Some(DeleteNoun::Offsets(args)) => offsets::delete(session, &args).await,
            Some(DeleteNoun::Pipeline(args)) => Box::pin(pipelines::delete::run(session, &args)).await,
            None => delete::run(session, &args.from_files).await,
        },
        Command::ConnectorNameCompletions => names::connectors(session).await,
        Command::ConnectorOrPipelineNameCompletions => names::connectors_and_pipelines(session).await,
        Command::TaskNameCompletions => names::tasks(session).await,
        Command::PipelineNameCompletions => names::pipelines(session).await,
        Command::PluginNameCompletions => names::plugins(session).await,
        Command::WorkerNameCompletions => names::workers(session).await,
        Command::LoggerNameCompletions => names::loggers(session).await,
        // `run` has already handled these commands, because they need no cluster.
        Command::Config(_)
        | Command::Test(_)
        | Command::ContextNameCompletions
        | Command::Completion { .. } => Ok(()),
    }
}
