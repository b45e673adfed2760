//! Follows the README's example and the first tutorial as a reader would: every command, in one shell and an empty
//! folder. Only the port numbers are replaced.

mod terminal;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::Mutex;
use towpath_testkit::{LONG_LEASE, Service, Services, binary, free_port, repository_root, wait_until};

use self::terminal::Terminal;
use crate::console::{self, Step};

const TIMEOUT: Duration = Duration::from_secs(180);
const EXAMPLE: &str = "deploy/examples/articles";
const SERVERS_SCRIPT: &str = "deploy/examples/example-servers";
const PORTS: [&str; 9] = [
    "3306", "4318", "7083", "7084", "8083", "8084", "8085", "9092", "9200",
];
/// The variables that move the ports which no command or file of the example names.
const DEFAULT_PORTS: [(&str, &str); 7] = [
    ("TOWPATH_KAFKA_PORT", "9092"),
    ("TOWPATH_MYSQL_PORT", "3306"),
    ("TOWPATH_ELASTICSEARCH_PORT", "9200"),
    ("TOWPATH_OTELCOL_HTTP_PORT", "4318"),
    ("TOWPATH_REST_ADDRESS", "127.0.0.1:8083"),
    ("TOWPATH_GRPC_ADDRESS", "127.0.0.1:7083"),
    ("TOWPATH_PEER_ADDRESS", "127.0.0.1:7084"),
];
/// How the commands start that only read. The pages say to repeat them until the change has arrived.
const READS: [&str; 5] = [
    "curl -s ",
    "kcctl get ",
    "kcctl --cluster ",
    "kcctl describe ",
    "example-servers trace",
];

#[tokio::test(flavor = "multi_thread")]
async fn readme_example_prints_what_it_shows() {
    let readme = console::page("README.md");
    let servers = [Service::Kafka, Service::MySql, Service::Elasticsearch];
    follow(console::section(&readme, "Example"), &servers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tutorial_prints_what_it_shows() {
    let tutorial = console::page("docs/start/mysql-to-elasticsearch.md");
    let servers = [
        Service::Kafka,
        Service::MySql,
        Service::Elasticsearch,
        Service::Otelcol,
    ];
    follow(&tutorial, &servers).await;
}

async fn follow(text: &str, servers: &[Service]) {
    Services::install(servers).await.unwrap();
    // The page starts the servers. This value stops them if a step fails.
    let services = Services::private(&[]).await.unwrap();

    let home = tempfile::tempdir().unwrap();
    let ports = FreePorts::reserve();
    make_checkout(&home.path().join("towpath"), &ports);
    let folder = home.path().join("empty");
    fs::create_dir(&folder).unwrap();

    let mut shell = Command::new("bash");
    shell
        .current_dir(&folder)
        .env("TOWPATH_CACHE", download_cache())
        .env("TOWPATH_SERVICES_DIR", services.folder())
        .env("HOME", home.path())
        .env_remove("COLUMNS")
        .env_remove("KCCTL_CONFIG")
        .env_remove("KCCTL_CONTEXT")
        .envs([LONG_LEASE])
        .envs(DEFAULT_PORTS.map(|(variable, value)| (variable, ports.substitute(value))));
    let terminal = Mutex::new(Terminal::open(shell, &home.path().join("output")));

    let steps = console::steps(&ports.substitute(text));
    assert!(steps.iter().any(|step| step.command.contains("/_search")));
    for step in &steps {
        if let Err(problem) = complete(step, &terminal).await {
            panic!("$ {}\n{problem}\n{}", step.command, logs(&folder));
        }
    }
}

async fn complete(step: &Step, terminal: &Mutex<Terminal>) -> Result<(), String> {
    let attempt = || async {
        let outcome = terminal.lock().await.run(&step.command).await;
        if outcome.succeeded && step.shows(&outcome.output) {
            return Ok(());
        }
        let verb = if outcome.succeeded {
            "printed"
        } else {
            "failed with"
        };
        let shown = step.shown.join("\n");
        Err(format!(
            "the page shows:\n{shown}\nthe command {verb}:\n{}",
            outcome.output
        ))
    };

    if READS.iter().any(|start| step.command.starts_with(start)) {
        let repeated = wait_until("the output", TIMEOUT, attempt).await;
        repeated.map_err(|error| error.to_string())
    } else {
        let once = tokio::time::timeout(TIMEOUT, attempt()).await;
        once.map_err(|error| error.to_string())?
    }
}

/// A free port for each of [`PORTS`].
struct FreePorts([u16; PORTS.len()]);

impl FreePorts {
    fn reserve() -> Self {
        Self(PORTS.map(|_| free_port().unwrap()))
    }

    /// Replaces whole numbers only, because a free port can contain the digits of a usual one.
    fn substitute(&self, text: &str) -> String {
        let mut substituted = String::new();
        for part in text.split_inclusive(|character: char| !character.is_ascii_digit()) {
            let number = part.trim_end_matches(|character: char| !character.is_ascii_digit());
            match PORTS.iter().position(|port| *port == number) {
                Some(index) => substituted += &part.replacen(number, &self.0[index].to_string(), 1),
                None => substituted += part,
            }
        }
        substituted
    }
}

/// Creates the parts of a built checkout that the pages use.
fn make_checkout(checkout: &Path, ports: &FreePorts) {
    fs::create_dir_all(checkout.join(EXAMPLE)).unwrap();
    for entry in repository_root().join(EXAMPLE).read_dir().unwrap() {
        let file = entry.unwrap();
        let text = ports.substitute(&fs::read_to_string(file.path()).unwrap());
        fs::write(checkout.join(EXAMPLE).join(file.file_name()), text).unwrap();
    }
    symlink(
        repository_root().join(SERVERS_SCRIPT),
        checkout.join(SERVERS_SCRIPT),
    )
    .unwrap();

    fs::create_dir(checkout.join("target")).unwrap();
    symlink(
        binary("towpath").unwrap().parent().unwrap(),
        checkout.join("target/debug"),
    )
    .unwrap();
}

/// Returns the cache of `tests/services`, which would otherwise move with `HOME`.
fn download_cache() -> PathBuf {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let caches = variable("XDG_CACHE_HOME").unwrap_or_else(|| std::env::home_dir().unwrap().join(".cache"));
    variable("TOWPATH_CACHE").unwrap_or_else(|| caches.join("towpath"))
}

fn logs(folder: &Path) -> String {
    let files = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let logs = files.filter(|file| file.extension().is_some_and(|extension| extension == "log"));
    let texts = logs.map(|log| format!("== {}\n{}", log.display(), fs::read_to_string(&log).unwrap()));
    texts.collect::<Vec<_>>().join("\n")
}
