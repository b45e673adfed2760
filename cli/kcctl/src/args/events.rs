//! Arguments of `events`.

use std::time::Duration;

use clap::Args;

use super::{OutputArgs, durations};

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Name of an existing or deleted connector [default: all connectors and workers]
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: Option<String>,
    /// Keep printing new events
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only events of this task
    #[arg(long, value_name = "NUMBER", requires = "name")]
    pub(crate) task: Option<u32>,
    /// Only events newer than this: 90s, 10m
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) since: Option<Duration>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}
