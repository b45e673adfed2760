//! Executes a plan: injects each fault at its scheduled time, and repairs it when its duration is over.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::cluster::Cluster;
use crate::disk::{self, DiskError};
use crate::journal::Journal;
use crate::plan::{Fault, Machine, Plan, Timed};
use crate::program::ProgramError;
use crate::shell::ShellError;

/// How often to check whether a process has exited on its own.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A fault could not be injected or repaired.
#[derive(Debug, thiserror::Error)]
pub enum FaultError {
    #[error(transparent)]
    Shell(#[from] ShellError),
    #[error(transparent)]
    Program(#[from] ProgramError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

/// Injects the plan's faults and returns when the last one is over.
///
/// # Errors
/// If a fault could not be injected or repaired.
pub async fn carry_out(
    plan: &Plan,
    cluster: &Arc<Cluster>,
    journal: &Arc<Journal>,
) -> Result<(), FaultError> {
    let begin = Instant::now();
    let mut faults = JoinSet::new();
    for timed in plan.faults.clone() {
        let cluster = Arc::clone(cluster);
        let journal = Arc::clone(journal);
        faults.spawn(async move {
            sleep_until(begin + timed.at).await;
            cluster.inject(timed, &journal).await
        });
    }

    while let Some(joined) = faults.join_next().await {
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
    }
    sleep_until(begin + plan.faulty).await;
    Ok(())
}

/// Descriptions of the processes that exited unexpectedly.
pub type Ended = Arc<Mutex<Vec<String>>>;

/// Restarts processes that exit on their own, as an init system would. Runs until it is dropped.
pub async fn keep_alive(cluster: Arc<Cluster>, journal: Arc<Journal>, ended: Ended) {
    loop {
        sleep(POLL_INTERVAL).await;
        let found = match cluster.restart_exited(&journal) {
            Ok(found) => found,
            Err(error) => vec![error.to_string()],
        };
        ended.lock().unwrap_or_else(PoisonError::into_inner).extend(found);
    }
}

impl Cluster {
    pub(crate) async fn inject(&self, timed: Timed, journal: &Journal) -> Result<(), FaultError> {
        let Timed { lasts, fault, .. } = timed;
        let begins = || journal.note(&format!("{fault}, for {:.1} s", lasts.as_secs_f64()));
        match fault {
            Fault::Kill(Machine::Broker) | Fault::Stop(Machine::Broker) | Fault::Freeze(Machine::Broker) => {
                begins();
                self.inject_broker_fault(fault, lasts).await?;
            }
            Fault::Kill(machine) | Fault::Stop(machine) | Fault::Freeze(machine) => {
                let mut program = self.programs[&machine].lock().await;
                begins();
                match fault {
                    Fault::Kill(_) => program.kill()?,
                    Fault::Stop(_) => program.stop().await?,
                    _ => program.freeze()?,
                }
                sleep(lasts).await;
                match fault {
                    Fault::Freeze(_) => program.thaw()?,
                    _ => program.start_again()?,
                }
            }
            Fault::FullDisk(node) => {
                let mut program = self.programs[&Machine::Node(node)].lock().await;
                begins();
                self.disks[&node].fill()?;
                sleep(lasts).await;
                self.disks[&node].free()?;
                program.allow_exit();
            }
            Fault::Jump { machine, seconds } => {
                begins();
                self.programs[&machine].lock().await.jump(seconds)?;
            }
            Fault::Move(node) => {
                let mut program = self.programs[&Machine::Node(node)].lock().await;
                begins();
                // Remove the address first, so that the kernel cannot close the process's connections.
                self.network.remove_address(node).await?;
                program.kill()?;
                sleep(lasts).await;
                let address = self.network.add_next_address(node).await?;
                self.names.set_address(node, address);
                program.start_again()?;
            }
            Fault::LoseDisk(node) => {
                let mut program = self.programs[&Machine::Node(node)].lock().await;
                begins();
                program.kill()?;
                disk::erase(&self.data_of(node))?;
                sleep(lasts).await;
                program.start_again()?;
            }
            Fault::Starve { node, percent } => {
                let program = self.programs[&Machine::Node(node)].lock().await;
                begins();
                program.starve(percent, lasts).await?;
            }
            Fault::SlowLookups { delay_ms } => {
                begins();
                self.names.set_delay(Duration::from_millis(delay_ms));
                sleep(lasts).await;
                self.names.set_delay(Duration::ZERO);
            }
            Fault::Silence(machine) => {
                let count = self.network.silence(machine).await?;
                journal.note(&format!("{fault}: {count} of them, for good"));
                return Ok(());
            }
            Fault::CutOneWay { .. }
            | Fault::Cut(..)
            | Fault::Isolate(_)
            | Fault::Split { .. }
            | Fault::Slow { .. }
            | Fault::Lossy { .. } => {
                begins();
                self.inject_network_fault(fault, lasts).await?;
            }
        }

        journal.note(&format!("over: {fault}"));
        Ok(())
    }

    async fn inject_broker_fault(&self, fault: Fault, lasts: Duration) -> Result<(), FaultError> {
        let broker = self.broker.lock().await;
        match fault {
            Fault::Kill(_) => broker.kill().await?,
            Fault::Stop(_) => broker.stop().await?,
            _ => broker.freeze().await?,
        }
        sleep(lasts).await;
        match fault {
            Fault::Freeze(_) => broker.thaw().await?,
            _ => broker.start_again().await?,
        }
        Ok(())
    }

    async fn inject_network_fault(&self, fault: Fault, lasts: Duration) -> Result<(), FaultError> {
        let network = &self.network;
        match fault {
            Fault::Slow { machine, kbit } => {
                network.slow(machine, kbit).await?;
                sleep(lasts).await;
                network.full_speed(machine).await?;
            }
            Fault::Lossy { machine, percent } => {
                network.lose(machine, percent).await?;
                sleep(lasts).await;
                network.lose_nothing(machine).await?;
            }
            _ => {
                for (from, to) in fault.links() {
                    network.cut(from, to).await?;
                }
                sleep(lasts).await;
                for (from, to) in fault.links() {
                    network.join(from, to).await?;
                }
            }
        }
        Ok(())
    }

    /// Restarts the processes that have exited, and returns descriptions of the unexpected exits.
    fn restart_exited(&self, journal: &Journal) -> Result<Vec<String>, FaultError> {
        let mut ended = Vec::new();
        for program in self.programs.values() {
            // Skip a locked program, because a fault is currently affecting it.
            let Ok(mut program) = program.try_lock() else {
                continue;
            };
            let Some(exit) = program.try_reap()? else {
                continue;
            };
            journal.note(&exit.how);
            if !exit.was_expected {
                ended.push(exit.how);
            }
            program.start_again()?;
        }
        Ok(ended)
    }
}
