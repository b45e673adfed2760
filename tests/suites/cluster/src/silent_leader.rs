//! The first phase of a run: the leader is frozen, and then its successor is cut off from all other processes. Nothing
//! else is broken yet, so no unit may stop, no record may repeat, and records must keep arriving.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use crate::cluster::Cluster;
use crate::journal::Journal;
use crate::numbers::Numbers;
use crate::oracles::delivered::repeats;
use crate::plan::{Fault, Machine, Timed};
use crate::run::RunError;
use crate::watch::Watch;
use crate::work::Work;
use crate::{clients, replication, settled};

/// How long the leader is silent: longer than it takes for every lease that it granted to expire.
const SILENCE: Duration = Duration::from_secs(6);
/// The longest time in which a sink may receive nothing from a source. It is shorter than the default lease.
const MAX_GAP: Duration = Duration::from_millis(2_500);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug)]
pub struct SilentLeader<'a> {
    pub cluster: &'a Cluster,
    pub api: &'a clients::Api,
    pub watch: &'a Watch,
    pub work: &'a Work,
    pub journal: &'a Journal,
}

#[derive(Debug, Default)]
pub struct SilenceReport {
    /// The longest time in which a sink received nothing from a source.
    pub longest_gap: Duration,
    pub violations: Vec<String>,
}

impl SilentLeader<'_> {
    /// Freezes one leader, and cuts off the next.
    ///
    /// # Errors
    /// If no records flow beforehand, there is no leader, or a fault cannot be injected.
    pub async fn run(&self, numbers: &[Numbers]) -> Result<SilenceReport, RunError> {
        let first_lines = numbers.iter().map(|source| (source.source().to_owned(), 0..1));
        self.work.wait_for_all(&first_lines.collect()).await?;

        let mut report = SilenceReport::default();
        for fault in [Fault::Freeze, Fault::Isolate] {
            settled::wait(self.api, self.watch).await?;
            let fault = fault(Machine::Node(replication::leader(self.api).await?));
            self.silence(fault, &mut report).await?;
        }
        Ok(report)
    }

    async fn silence(&self, fault: Fault, report: &mut SilenceReport) -> Result<(), RunError> {
        let runs_before = self.watch.runs();
        let repeats_before = self.repeats();
        let timed = Timed {
            at: Duration::ZERO,
            lasts: SILENCE,
            fault,
        };

        let mut gaps = Gaps::default();
        tokio::select! {
            injected = self.cluster.inject(timed, self.journal) => injected?,
            () = self.measure(&mut gaps) => {}
        }
        settled::wait(self.api, self.watch).await?;

        let mut wrong = Vec::new();
        let mut changed = self.watch.runs();
        changed.retain(|run| !runs_before.contains(run));
        if !changed.is_empty() {
            wrong.push(format!("units stopped or started: {changed:?}"));
        }
        if gaps.longest > MAX_GAP {
            wrong.push(format!(
                "a sink received nothing from a source for {:?}",
                gaps.longest
            ));
        }
        let repeated = self.repeats() - repeats_before;
        if repeated > 0 {
            wrong.push(format!("{repeated} numbers arrived again"));
        }

        report.longest_gap = report.longest_gap.max(gaps.longest);
        let described = wrong
            .iter()
            .map(|what| format!("with a silent leader ({fault}): {what}"));
        report.violations.extend(described);
        Ok(())
    }

    /// Watches the sinks' output until it is dropped.
    async fn measure(&self, gaps: &mut Gaps) {
        loop {
            for (sink, lines) in self.work.arrived() {
                for (_, source) in self.work.source_tasks() {
                    let count = lines.iter().filter(|line| line.source == source).count();
                    gaps.note(format!("{source} in {sink}"), count, self.journal.now());
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn repeats(&self) -> usize {
        let outputs = self.work.arrived();
        // Ignore the last line, because if it is half written it can look like an earlier number.
        let complete = outputs.iter().filter_map(|(_, lines)| lines.split_last());
        complete.map(|(_, lines)| repeats(lines)).sum()
    }
}

/// The longest time for which any of several counts has not grown.
#[derive(Debug, Default)]
struct Gaps {
    /// Each count, and when it was first seen.
    counts: BTreeMap<String, (usize, Duration)>,
    longest: Duration,
}

impl Gaps {
    fn note(&mut self, name: String, count: usize, now: Duration) {
        let (known, since) = self.counts.entry(name).or_insert((count, now));
        self.longest = self.longest.max(now - *since);

        if count > *known {
            *known = count;
            *since = now;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stalled_source_has_a_gap_although_another_keeps_arriving() {
        let mut gaps = Gaps::default();
        for (second, stalling) in [1, 2, 2, 2, 2].into_iter().enumerate() {
            let now = Duration::from_secs(u64::try_from(second).unwrap());
            gaps.note("steady".to_owned(), second, now);
            gaps.note("stalling".to_owned(), stalling, now);
        }

        assert_eq!(gaps.longest, Duration::from_secs(3));
    }
}
