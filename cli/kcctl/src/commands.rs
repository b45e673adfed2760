//! Dispatches the parsed command line to the command implementations.

mod backup;
mod config;
mod dead_letters;
mod describe;
mod diagnosis;
mod diff;
mod events;
mod get;
mod history;
mod lifecycle;
mod loggers;
mod logs;
mod members;
mod migrate;
mod names;
mod offsets;
mod patch;
mod plugin;
mod secrets;
mod selection;
mod tap;
mod test;
mod top;
mod warnings;
mod worker;

use std::time::Duration;

use crate::api::{self, Cluster};
use crate::args::{
    Cli, Command, DeleteNoun, DescribeCommand, GetCommand, GlobalArgs, MembersCommand, PatchCommand,
    ResetCommand, RestartCommand, StopCommand,
};
use crate::failure::CommandError;
use crate::printer::Printer;
use crate::target::Target;
use crate::{apply, completion};

pub(crate) use get::plugin_table;
pub(crate) use history::HistoryError;
pub(crate) use migrate::MigrateError;
pub(crate) use test::TestError;

/// The number of concurrent requests when their order does not matter.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

/// The printer and the cluster that a command uses.
pub(crate) struct Session<'a> {
    pub(crate) printer: &'a Printer,
    pub(crate) cluster: Box<dyn Cluster>,
    /// The cluster's URL without credentials, for messages.
    pub(crate) url: String,
    /// How long to wait for an operation to complete.
    pub(crate) timeout: Duration,
}

impl<'a> Session<'a> {
    async fn open(printer: &'a Printer, target: Target, timeout: Duration) -> Result<Self, CommandError> {
        printer.waiting_for(target.shown.clone());
        Ok(Self {
            printer,
            cluster: api::connect(&target, timeout).await?,
            url: target.shown,
            timeout,
        })
    }
}

pub(crate) async fn run(printer: &Printer, cli: Cli) -> Result<(), CommandError> {
    let Cli { global, command } = cli;
    match command {
        Command::Config(command) => return config::run(printer, &global, command),
        Command::ContextNameCompletions => return config::print_names(printer, &global),
        Command::Test(args) => return test::run(printer, &args),
        Command::Completion { shell } => {
            completion::print(printer, shell);
            return Ok(());
        }
        Command::Delete(ref args) if args.noun.is_none() => return Err(CommandError::DeleteWithoutNoun),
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
        Command::Get(GetCommand::Workers(output)) => worker::list(session, output).await,
        Command::Describe(DescribeCommand::Worker(args)) => worker::describe(session, &args).await,
        Command::Worker(command) => worker::run(session, command).await,
        Command::Migrate(command) => migrate::run(session, global, command).await,
        Command::Cluster(command) => members::run(session, command).await,
        Command::Describe(DescribeCommand::Connector(args)) => describe::connectors(session, &args).await,
        Command::Describe(DescribeCommand::Plugin(args)) => plugin::describe(session, &args).await,
        Command::Events(args) => events::run(session, &args).await,
        Command::Logs(args) => logs::run(session, &args).await,
        Command::Tap(args) => tap::run(session, &args).await,
        Command::Get(GetCommand::DeadLetters(args)) => dead_letters::get(session, &args).await,
        Command::Replay(args) => dead_letters::replay(session, &args).await,
        Command::Top(args) => top::run(session, &args).await,
        Command::Apply(args) => apply::run(session, &args).await,
        Command::Diff(args) => diff::run(session, &args).await,
        Command::History(args) => history::list(session, &args).await,
        Command::Rollback(args) => history::roll_back(session, &args).await,
        Command::Patch(PatchCommand::Connector(args)) => patch::connectors(session, &args).await,
        Command::Patch(PatchCommand::Offsets(args)) => offsets::patch(session, &args).await,
        Command::Patch(PatchCommand::Logger(args)) => loggers::patch(session, &args).await,
        Command::Reset(ResetCommand::Offsets(args)) => offsets::reset(session, &args).await,
        Command::Restart(RestartCommand::Connector(args)) => lifecycle::restart(session, &args).await,
        Command::Restart(RestartCommand::Task(args)) => lifecycle::restart_tasks(session, &args).await,
        Command::Pause(noun) => lifecycle::change(session, lifecycle::PAUSE, noun).await,
        Command::Resume(noun) => lifecycle::change(session, lifecycle::RESUME, noun).await,
        Command::Stop(StopCommand::Connector(args)) => lifecycle::stop(session, &args).await,
        Command::Delete(args) => match args.noun {
            Some(DeleteNoun::Connector(noun)) => lifecycle::change(session, lifecycle::DELETE, noun).await,
            Some(DeleteNoun::Offsets(args)) => offsets::delete(session, &args).await,
            None => Err(CommandError::DeleteWithoutNoun),
        },
        Command::ConnectorNameCompletions => names::connectors(session).await,
        Command::TaskNameCompletions => names::tasks(session).await,
        Command::PluginNameCompletions => names::plugins(session).await,
        Command::WorkerNameCompletions => names::workers(session).await,
        Command::LoggerNameCompletions => names::loggers(session).await,
        // Handled by `run`: they need no cluster.
        Command::Config(_)
        | Command::Test(_)
        | Command::ContextNameCompletions
        | Command::Completion { .. } => Ok(()),
    }
}
