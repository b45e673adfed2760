//! Measures a node's memory and disk usage while large configurations change repeatedly. `growth DIR CHANGES BYTES`
//! updates five connectors in turn.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Instant;

use towpath_raft::{ClusterStore as _, Member, RaftConfig, RaftStore};
use towpath_state::{Change, Expect};
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, NodeId, TargetState};

const CONNECTORS: usize = 5;
const LINES: usize = 10;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [dir, changes, bytes] = arguments.as_slice() else {
        return Err("usage: growth DIR CHANGES BYTES".into());
    };
    let (dir, changes, bytes) = (Path::new(dir), changes.parse::<usize>()?, bytes.parse::<usize>()?);
    let store = RaftStore::open_single(RaftConfig::new(NodeId(1), Member::default(), dir)).await?;
    let began = Instant::now();
    let (mut slowest, mut disk) = (0, 0);
    for number in 1..=changes {
        let asked = Instant::now();
        store.propose(change(number, bytes)?).await??;
        slowest = slowest.max(asked.elapsed().as_millis());
        disk = disk.max(on_disk(dir)?);
        if number % (changes / LINES).max(1) == 0 {
            writeln!(
                std::io::stdout(),
                "{number} changes in {:.0} s, the slowest took {slowest} ms; at most {} MB of memory and {} MB of disk",
                began.elapsed().as_secs_f64(),
                memory()?,
                disk / 1_000_000
            )?;
        }
    }
    store.shutdown().await;
    Ok(())
}

fn change(number: usize, bytes: usize) -> Result<Change, Box<dyn std::error::Error>> {
    let padding = format!("{number} {}", "x".repeat(bytes));
    let config: ConnectorConfig = [("connector.class", "FileSource".to_owned()), ("padding", padding)]
        .into_iter()
        .collect();
    Ok(Change::PutConnector {
        name: ConnectorName::new(format!("connector-{}", number % CONNECTORS))?,
        config: config.into(),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    })
}

fn on_disk(dir: &Path) -> std::io::Result<u64> {
    let files = std::fs::read_dir(dir)?;
    files.map(|file| Ok(file?.metadata()?.blocks() * 512)).sum()
}

/// The peak resident memory of this process, in MB.
fn memory() -> Result<u64, Box<dyn std::error::Error>> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next());
    Ok(kib.ok_or("no VmHWM in /proc/self/status")?.parse::<u64>()? * 1024 / 1_000_000)
}
