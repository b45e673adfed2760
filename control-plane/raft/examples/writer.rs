//! A node for crash tests. It creates connectors as fast as it can and prints the number of each acknowledged one on
//! its own line. `writer DIR FIRST` runs until it is killed; if its disk fails, it prints the reason and exits with
//! code 3.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use tokio::task::JoinSet;
use towpath_raft::{ClusterStore as _, Member, RaftConfig, RaftStore, StoreError};
use towpath_state::{Change, Expect};
use towpath_types::{Chain, ConnectorConfig, ConnectorKind, ConnectorName, NodeId, TargetState};

/// Number of concurrent writers, so that some proposals share a log entry.
const WRITERS: u64 = 4;

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, dir, first] = arguments.as_slice() else {
        return ExitCode::from(2);
    };
    let Ok(first) = first.parse::<u64>() else {
        return ExitCode::from(2);
    };
    match write(dir, first).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            say(&format!("stopped: {reason}"));
            ExitCode::from(3)
        }
    }
}

async fn write(dir: &str, first: u64) -> Result<(), String> {
    let mut config = RaftConfig::new(NodeId(1), Member::default(), dir);
    config.log.snapshot_every = 15;
    config.log.keep = 5;
    let store = RaftStore::open_single(config)
        .await
        .map_err(|error| Chain(&error).to_string())?;
    let store = Arc::new(store);
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let store = store.clone();
        writers.spawn(async move {
            let mut number = first + writer;
            loop {
                create(&store, number).await?;
                say(&number.to_string());
                number += WRITERS;
            }
        });
    }
    let ended: Result<Result<(), StoreError>, _> = writers.join_next().await.expect("there are writers");
    // Another writer may still be printing a number, and the reason must be the last line.
    writers.shutdown().await;
    ended
        .map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

async fn create(store: &RaftStore, number: u64) -> Result<(), StoreError> {
    let config: ConnectorConfig = [
        ("connector.class", "FileSource".to_owned()),
        ("padding", "x".repeat(2_000)),
    ]
    .into_iter()
    .collect();
    let change = Change::PutConnector {
        name: ConnectorName::new(format!("connector-{number}")).expect("the name is not empty"),
        config: config.into(),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    };
    store.propose(change).await.map(drop)
}

fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    // Ignore errors: the reading process may have exited.
    drop(
        out.write_all(format!("{line}\n").as_bytes())
            .and_then(|()| out.flush()),
    );
}
