//! `tests/bench limits`: how closely rate limits hold, and whether a worker stays within its memory budget.

mod endpoint;
mod memory;
mod rates;
mod topics;

use std::time::Duration;

use towpath_testkit::{Service, Services};

use self::endpoint::Endpoint;
use self::topics::Topics;
use crate::Outcome;

const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    Rates,
    Memory,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only this part
    #[arg(long, value_enum)]
    only: Option<Part>,
    /// The worker's memory budget in megabytes, or 0 for none
    #[arg(long, default_value_t = 512)]
    budget_mb: u64,
    /// Number of sink tasks that share the budget
    #[arg(long, default_value_t = 100)]
    tasks: u16,
    /// Backlog of each of those tasks, in records of 1 kB
    #[arg(long, default_value_t = 20_000)]
    backlog: usize,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    let services = Services::private(&[Service::Kafka]).await?;
    let folder = tempfile::Builder::new().prefix("towpath-bench-").tempdir()?;
    let topics = Topics::new(services.kafka_bootstrap())?;
    let endpoint = Endpoint::start();
    if args.only != Some(Part::Memory) {
        rates::run(&topics, &endpoint, folder.path()).await?;
    }
    if args.only != Some(Part::Rates) {
        memory::run(args, &topics, &endpoint, folder.path()).await?;
    }
    Ok(())
}
