//! The Kafka broker of a run, or its three brokers, started by `tests/services` in its own network namespace.

use std::path::{Path, PathBuf};

use tokio::process::Command;
use towpath_testkit::repository_root;

use crate::plan::Plan;
use crate::shell::{self, ShellError};

const NAME: &str = "kafka";
const TOOL: &str = "kafka-tool";
const REPLICATED: [&str; 3] = ["kafka-1", "kafka-2", "kafka-3"];

/// A running Kafka broker. Dropping it stops the broker and deletes its data.
#[derive(Debug)]
pub struct Broker {
    enter: Vec<String>,
    host: String,
    folder: PathBuf,
    partitions: u32,
    names: &'static [&'static str],
}

impl Broker {
    /// Starts the broker and waits until it responds.
    ///
    /// # Errors
    /// If `tests/services` fails. The same applies to the methods below.
    pub async fn start(
        enter: Vec<String>,
        host: String,
        folder: PathBuf,
        plan: &Plan,
    ) -> Result<Self, ShellError> {
        let broker = Self {
            enter,
            host,
            folder,
            partitions: plan.partitions,
            names: if plan.is_replicated { &REPLICATED } else { &[NAME] },
        };

        // Download the broker and Kafka's tools from outside the broker's namespace, which has no external network.
        for download in [["fetch", NAME], [TOOL, "java"]] {
            shell::output_of(broker.with_environment(Command::new(launcher()), &download)).await?;
        }

        shell::output_of(broker.command(&[&["up"], broker.names].concat())).await?;
        Ok(broker)
    }

    pub async fn kill(&self) -> Result<(), ShellError> {
        shell::output_of(self.command(&["kill", NAME])).await.map(drop)
    }

    pub async fn stop(&self) -> Result<(), ShellError> {
        shell::output_of(self.command(&["stop", NAME])).await.map(drop)
    }

    /// Restarts the broker after it was killed or stopped.
    pub async fn start_again(&self) -> Result<(), ShellError> {
        shell::output_of(self.command(&["start", NAME])).await.map(drop)
    }

    /// Runs `stop`, `kill` or `start` for some of three brokers.
    pub(crate) async fn control(&self, verb: &str, brokers: &[usize]) -> Result<(), ShellError> {
        let words: Vec<_> = std::iter::once(verb)
            .chain(brokers.iter().map(|index| self.names[*index]))
            .collect();
        shell::output_of(self.command(&words)).await.map(drop)
    }

    pub async fn freeze(&self) -> Result<(), ShellError> {
        self.signal("-STOP").await
    }

    pub async fn thaw(&self) -> Result<(), ShellError> {
        self.signal("-CONT").await
    }

    /// Runs one of Kafka's command-line tools and returns its output.
    pub async fn tool(&self, arguments: &[&str]) -> Result<String, ShellError> {
        shell::output_of(self.command(&[&[TOOL], arguments].concat())).await
    }

    /// Copies the broker's log into `folder`, because the original is deleted along with the broker's data.
    ///
    /// # Errors
    /// If the log cannot be read or written.
    pub(crate) fn keep_log(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::copy(self.folder.join(NAME).join("log"), folder.join("broker.log")).map(drop)
    }

    /// The bootstrap address for clients.
    pub fn bootstrap(&self) -> String {
        let address = |name: &&str| {
            let addresses = std::fs::read_to_string(self.folder.join(name).join("env")).unwrap_or_default();
            let own = addresses
                .lines()
                .find_map(|line| line.strip_prefix("KAFKA_")?.split_once('='));
            own.expect("a server that was started has written its addresses")
                .1
                .to_owned()
        };
        self.names.iter().map(address).collect::<Vec<_>>().join(",")
    }

    async fn signal(&self, signal: &str) -> Result<(), ShellError> {
        let pid = std::fs::read_to_string(self.folder.join(NAME).join("pid")).unwrap_or_default();
        let pid = pid.split(' ').next().unwrap_or_default();
        shell::run("kill", &[signal, pid]).await.map(drop)
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.enter[0]);
        command.args(&self.enter[1..]).arg(launcher());
        self.with_environment(command, arguments)
    }

    fn with_environment(&self, mut command: Command, arguments: &[&str]) -> Command {
        // Accept records from workers whose clock is days ahead. The broker's timestamp check is not under test.
        let configuration = format!(
            "num.partitions={}\nlog.message.timestamp.after.max.ms={}",
            self.partitions,
            i64::MAX
        );
        command
            .args(arguments)
            .env("TOWPATH_SERVICES_DIR", &self.folder)
            .env("TOWPATH_KAFKA_HOST", &self.host)
            .env("TOWPATH_KAFKA_CONFIGURATION", configuration)
            .env_remove("TOWPATH_KAFKA_PORT")
            .env_remove("TOWPATH_KAFKA_CONTROLLER_PORT");
        command
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // The command reports its own errors, and removing the namespace kills any process that it leaves behind.
        std::process::Command::new(launcher())
            .arg("down")
            .env("TOWPATH_SERVICES_DIR", &self.folder)
            .output()
            .ok();
    }
}

fn launcher() -> PathBuf {
    repository_root().join("tests/services")
}
