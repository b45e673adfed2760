//! The second phase of an at-least-once run: the whole control plane is down for longer than the lease. The workers have no
//! `offset.storage.topic`, and nothing else is broken yet, so any duplicate is due to this outage.

use std::time::Duration;

use towpath_testkit::wait_until;

use crate::cluster::Cluster;
use crate::faults::FaultError;
use crate::journal::Journal;
use crate::numbers::Numbers;
use crate::oracles::delivered::Written;
use crate::oracles::stayed;
use crate::plan::{Machine, NODES};
use crate::run::RunError;
use crate::watch::Watch;
use crate::work::Work;
use crate::{clients, settled};

/// How long source tasks may take to stop once the control plane is down: many leases.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Outage<'a> {
    pub cluster: &'a Cluster,
    pub api: &'a clients::Api,
    pub watch: &'a Watch,
    pub work: &'a Work,
    pub journal: &'a Journal,
}

#[derive(Debug, Default)]
pub struct OutageReport {
    /// Source tasks that were restarted on the same worker. Only these are checked.
    pub stayed: usize,
    pub violations: Vec<String>,
}

impl Outage<'_> {
    /// Runs the outage. Even seeds kill the nodes, and odd seeds stop them.
    ///
    /// # Errors
    /// If no records flow before the outage, or a node cannot be stopped or started.
    pub async fn run(&self, seed: u64, numbers: &[Numbers]) -> Result<OutageReport, RunError> {
        let first_lines = numbers.iter().map(|source| (source.source().to_owned(), 0..1));
        self.work.wait_for_all(&first_lines.collect()).await?;

        let mut report = OutageReport::default();
        report.violations.extend(self.interrupt(seed).await?);
        let recovered = async {
            settled::wait(self.api, self.watch).await?;
            let written = numbers
                .iter()
                .map(|source| (source.source().to_owned(), 0..source.written()));
            self.work.wait_for_all(&written.collect::<Written>()).await
        };
        report
            .violations
            .extend(recovered.await.err().map(|error| error.to_string()));

        let runs = self.watch.runs();
        let outputs: Vec<_> = self.work.arrived().into_iter().map(|(_, lines)| lines).collect();
        for (task, source) in self.work.source_tasks() {
            if stayed::restarted_in_place(&runs, &task) {
                report.stayed += 1;
                report.violations.extend(stayed::check(source, &outputs));
            }
        }
        Ok(report)
    }

    /// Keeps all nodes down until every source task has lost its lease. Returns a violation if one keeps running.
    async fn interrupt(&self, seed: u64) -> Result<Option<String>, FaultError> {
        self.journal.note("the whole control plane goes down");
        let mut nodes = Vec::new();
        for node in 0..NODES {
            let mut program = self.cluster.programs[&Machine::Node(node)].lock().await;
            if seed.is_multiple_of(2) {
                program.kill()?;
            } else {
                program.stop().await?;
            }
            nodes.push(program);
        }

        let have_stopped = || async {
            let running = self.watch.running();
            let runs = |task: &String| running.iter().any(|(unit, _)| unit == task);
            !self.work.source_tasks().any(|(task, _)| runs(&task))
        };
        let stopped = wait_until("source tasks to stop with the lease", STOP_TIMEOUT, have_stopped).await;

        for node in &mut nodes {
            node.start_again()?;
        }
        self.journal.note("over: the whole control plane is down");
        Ok(stopped.err().map(|error| error.to_string()))
    }
}
