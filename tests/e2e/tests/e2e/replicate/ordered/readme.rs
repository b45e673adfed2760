//! Runs the commands of the README's copy and of the first connector, and looks for each line of output that they show.

use std::future::ready;
use std::path::Path;
use std::process::Command;

use towpath_testkit::{LONG_LEASE, Process, Service, Services, binary, wait_until};

use super::dev::RESOURCES;
use super::{CONTENTS, Postgres, TIMEOUT};
use crate::console::{self, Step};
use crate::programs::program;

const TABLES: &str = "CREATE TABLE customers (id int PRIMARY KEY, name text); \
    CREATE TABLE orders (id int PRIMARY KEY, customer int REFERENCES customers, total numeric(10,2)); \
    INSERT INTO customers SELECT n, 'Customer ' || n FROM generate_series(1, 100) n; \
    INSERT INTO orders SELECT n, n % 100 + 1, n / 4.0 FROM generate_series(1, 5000) n";

impl Step {
    /// Replaces an example address with the test's.
    fn redirect(&mut self, example: &str, actual: &str) {
        assert!(self.command.contains(example), "{self:?}");
        self.command = self.command.replace(example, actual);
    }

    /// Returns the command for a user who has the programs on the `PATH`, and no settings outside `home`.
    fn shell(&self, home: &Path) -> Command {
        let mut shell = Command::new("sh");
        shell
            .arg("-c")
            .arg(format!("PATH=\"$PROGRAMS:$PATH\"; exec {}", self.command))
            .env("PROGRAMS", binary("towpath").unwrap().parent().unwrap())
            .env("HOME", home)
            .envs([LONG_LEASE]);
        for setting in ["XDG_STATE_HOME", "KCCTL_CONFIG", "KCCTL_CONTEXT"] {
            shell.env_remove(setting);
        }
        shell
    }

    fn check_output(&self, process: &Process) -> Result<(), String> {
        let printed = process.output().unwrap();
        for shown in self.shown.iter().filter(|line| *line != console::OMISSION) {
            if !printed
                .lines()
                .any(|line| fixed_words(line) == fixed_words(shown))
            {
                return Err(format!("the page shows `{shown}`, but the output is:\n{printed}"));
            }
        }
        Ok(())
    }

    async fn run(&self, home: &Path) -> Result<(), String> {
        let mut process = Process::spawn(self.shell(home), home.join("step.log")).unwrap();
        let status = process.wait(TIMEOUT).await.unwrap();
        assert!(status.success(), "{self:?}: {:?}", process.output());
        self.check_output(&process)
    }
}

/// Returns all commands under a heading.
fn steps<const N: usize>(path: &str, heading: &str) -> [Step; N] {
    let page = console::page(path);
    console::steps(console::section(&page, heading))
        .try_into()
        .unwrap()
}

/// The words of a line of output, without those that have a count, an address or a hash.
fn fixed_words(line: &str) -> Vec<&str> {
    // The pages show a terminal. Without one, a continuous copy prefixes each line with its time and level.
    let line = line.split_once("Z  INFO ").map_or(line, |(_, message)| message);
    // This line is logged when the health changes. The lag and the activity at that moment vary.
    let end = line
        .find([',', ';'])
        .filter(|_| line.starts_with("Following changes"));
    let line = end.map_or(line, |end| line.split_at(end).0);
    let varies = |word: &str| word.contains(char::is_numeric) || word.starts_with("towpath_");
    line.split_whitespace().filter(|word| !varies(word)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn installation_guide_commands_run_a_connector() {
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let mut command = program("towpath");
    command
        .args(["dev", "--rest-port=0", "--grpc-port=0"])
        .env("TMPDIR", home);
    let mut dev = Process::spawn(command, home.join("dev.log")).unwrap();
    let line = dev.wait_for_line("REST     http", TIMEOUT).await.unwrap();

    let [mut connect, create, list] = steps("docs/start/installing.md", "Try a connector");
    connect.redirect("http://127.0.0.1:8083", line.split_whitespace().last().unwrap());
    connect.run(home).await.unwrap();
    create.run(home).await.unwrap();
    wait_until("the running connector", TIMEOUT, || list.run(home))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn readme_commands_copy_a_database_and_remove_its_slot() {
    let services = Services::require(&[Service::Postgres]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let home = folder.path();
    let source = Postgres::create(&services, "readme").await;
    let copy = Postgres::create(&services, "readme_copy").await;
    source.run(TABLES).await;

    let [mut replicate, remove] = steps("README.md", "Copy a database");
    let password = services.postgres().password;
    for (name, database) in [("shop", &source), ("reports", &copy)] {
        let url = database.url().replace(&format!(":{password}@"), "@");
        replicate.redirect(&format!("postgresql://app@localhost/{name}"), &url);
    }
    let mut shell = replicate.shell(home);
    shell.env("PGPASSWORD", password);
    let mut process = Process::spawn(shell, home.join("replicate.log")).unwrap();
    wait_until("the copy", TIMEOUT, || ready(replicate.check_output(&process)))
        .await
        .unwrap();
    assert!(process.terminate(TIMEOUT).await.unwrap().success());

    remove.run(home).await.unwrap();
    assert_eq!(source.sql(RESOURCES).await.trim(), "");
    assert_eq!(copy.sql(CONTENTS).await, source.sql(CONTENTS).await);
}
