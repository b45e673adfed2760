//! The phase of a run with the faults that could leave a node without the log for good. Each is injected alone and must
//! heal before the next, because a later restart or election would hide a dead connection.

use std::time::Duration;

use towpath_testkit::TimedOut;

use crate::clients::Api;
use crate::cluster::Cluster;
use crate::faults::FaultError;
use crate::journal::Journal;
use crate::plan::{Fault, Machine, NODES, Timed};
use crate::replication;
use crate::run::RunError;

/// How long a node is down. The others keep their connections to it for this long.
const OUTAGE: Duration = Duration::from_secs(1);
/// The delay of each lookup: longer than an election timeout, and than the timeout for connecting to a peer.
const LOOKUP_DELAY: Duration = Duration::from_millis(1_200);
/// How long all nodes are starved: longer than a lease.
const STARVATION: Duration = Duration::from_secs(6);
const STARVED_PERCENT: u32 = 2;

#[derive(Debug, Clone, Copy)]
enum Trial {
    MovedFollower,
    SilentConnections,
    ElectionWithSlowLookups,
    StarvedNodes,
    LostDisk,
}

#[derive(Debug)]
pub struct Recovery<'a> {
    pub cluster: &'a Cluster,
    pub api: &'a Api,
    pub journal: &'a Journal,
    pub seed: u64,
}

impl Recovery<'_> {
    /// Runs the trials, and returns the violation of the first that does not heal.
    ///
    /// # Errors
    /// If there is no leader beforehand, or a fault cannot be injected.
    pub async fn run(&self) -> Result<Option<String>, RunError> {
        for trial in [
            Trial::MovedFollower,
            Trial::SilentConnections,
            Trial::ElectionWithSlowLookups,
            Trial::StarvedNodes,
            Trial::LostDisk,
        ] {
            let leader = replication::leader(self.api).await?;
            self.journal
                .note(&format!("{trial:?}, while {} leads", Machine::Node(leader)));

            if let Err(error) = self.attempt(trial, leader).await? {
                return Ok(Some(format!("after {trial:?}: {error}")));
            }
            self.journal.note(&format!("healed: {trial:?}"));
        }
        Ok(None)
    }

    /// Injects a trial's faults, and waits until all nodes replicate again.
    async fn attempt(&self, trial: Trial, leader: usize) -> Result<Result<(), TimedOut>, FaultError> {
        let follower = (leader + 1) % NODES;
        match trial {
            Trial::MovedFollower => self.inject(Fault::Move(follower), OUTAGE).await?,
            Trial::SilentConnections => {
                let fault = Fault::Silence(Machine::Node(leader));
                self.inject(fault, Duration::ZERO).await?;
            }
            Trial::ElectionWithSlowLookups => {
                self.cluster.names.set_delay(LOOKUP_DELAY);
                let healed = self.restart_leader(leader, follower).await;
                self.cluster.names.set_delay(Duration::ZERO);
                return healed;
            }
            Trial::StarvedNodes => {
                let percent = STARVED_PERCENT;
                let starve = |node| self.inject(Fault::Starve { node, percent }, STARVATION);
                tokio::try_join!(starve(0), starve(1), starve(2))?;
            }
            Trial::LostDisk => {
                let node = if self.seed.is_multiple_of(2) {
                    leader
                } else {
                    follower
                };
                self.inject(Fault::LoseDisk(node), OUTAGE).await?;
            }
        }
        Ok(replication::wait(self.api).await)
    }

    /// Keeps the leader down until the others accept a change. It then starts without any remembered address.
    async fn restart_leader(
        &self,
        leader: usize,
        follower: usize,
    ) -> Result<Result<(), TimedOut>, FaultError> {
        let mut program = self.cluster.programs[&Machine::Node(leader)].lock().await;
        program.kill()?;
        let accepted = replication::write_through(self.api, follower).await;
        program.start_again()?;
        drop(program);

        Ok(match accepted {
            Ok(()) => replication::wait(self.api).await,
            Err(error) => Err(error),
        })
    }

    async fn inject(&self, fault: Fault, lasts: Duration) -> Result<(), FaultError> {
        let at = Duration::ZERO;
        self.cluster
            .inject(Timed { at, lasts, fault }, self.journal)
            .await
    }
}
