//! Runs a node process through seeded kills and full disks. A seed is one data directory and its faults. It fixes the
//! faults, but not the scheduling of the node's threads.
//!
//! `TOWPATH_CRASH_SEED` is the first seed, and `TOWPATH_CRASH_CASES` is the number of seeds.

use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use towpath_raft::{OpenError, recover_state};

use super::{check, lost, run, writer};
use crate::support::{copy_of, setting};

const FAULTS_PER_SEED: u64 = 10;
const SIGKILL: i32 = 9;

/// Texts that first appear in a write of a log entry, of a snapshot, and of the record that makes a snapshot current.
/// The log is purged right after the last.
const MOMENTS: [&str; 3] = ["\"payload\"", "\"connectors\":{", "\"snapshot_id\""];

/// The settings of `faults.c`, which explains them.
#[derive(Debug)]
struct Fault {
    kind: &'static str,
    skip: u32,
    text: &'static str,
    delay: u32,
    percent: u32,
}

impl Fault {
    fn draw(random: &mut StdRng) -> Self {
        let kinds = ["Kill", "Kill", "Kill", "Full", "FullCow", "FullOnce"];
        // A start has about 20 operations.
        let (skip, text) = if random.random_bool(0.4) {
            (0, "")
        } else {
            (random.random_range(20..200), *MOMENTS.choose(random).unwrap())
        };
        Self {
            kind: kinds.choose(random).unwrap(),
            skip,
            text,
            delay: random.random_range(0..16),
            percent: random.random_range(0..100),
        }
    }

    /// Runs the writer until the fault ends it, and returns the numbers that it acknowledged.
    fn inflict(&self, library: &Path, dir: &Path, first: u64) -> Vec<u64> {
        let mut command = Command::new(writer());
        command.arg(dir).arg(first.to_string());
        command.env("LD_PRELOAD", library).envs([
            ("FAULT_KIND", self.kind.to_owned()),
            ("FAULT_SKIP", self.skip.to_string()),
            ("FAULT_TEXT", self.text.to_owned()),
            ("FAULT_DELAY", self.delay.to_string()),
            ("FAULT_PERCENT", self.percent.to_string()),
        ]);
        let (acknowledged, status, reason) = run(&mut command);
        println!(
            "  {} acknowledged, {status} {}",
            acknowledged.len(),
            reason.trim_end()
        );
        if self.kind == "Kill" {
            assert_eq!(status.signal(), Some(SIGKILL));
        } else {
            assert_eq!(status.code(), Some(3));
            assert!(reason.contains("No space left on device"));
            assert!(!reason.contains("is damaged") && !reason.contains("no other process"));
        }
        acknowledged
    }
}

fn build_library(dir: &Path) -> PathBuf {
    let (source, library) = (dir.join("faults.c"), dir.join("faults.so"));
    std::fs::write(&source, include_str!("faults.c")).unwrap();
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", "-o"]).args([&library, &source]);
    assert!(compile.arg("-ldl").status().unwrap().success());
    library
}

async fn check_export(dir: &Path, acknowledged: &[u64]) {
    match recover_state(dir).await {
        Err(OpenError::NoState { .. }) if acknowledged.is_empty() => {}
        state => assert_eq!(lost(&state.unwrap(), acknowledged), [0_u64; 0], "not exported"),
    }
}

#[tokio::test(start_paused = true)]
async fn node_keeps_acknowledged_changes_through_seeded_kills_and_full_disks() {
    let tools = TempDir::new().unwrap();
    let library = build_library(tools.path());
    let first = setting("TOWPATH_CRASH_SEED", 1);
    for seed in first..first + setting("TOWPATH_CRASH_CASES", 3) {
        let (dir, mut random) = (TempDir::new().unwrap(), StdRng::seed_from_u64(seed));
        let mut acknowledged = Vec::new();
        for round in 0..FAULTS_PER_SEED {
            let fault = Fault::draw(&mut random);
            println!("TOWPATH_CRASH_SEED={seed}, round {round}: {fault:?}");
            acknowledged.extend(fault.inflict(&library, dir.path(), round * 1_000_000));
            // Opening a directory repairs it, so check a copy, and let the next fault meet what this one left.
            let copy = copy_of(dir.path());
            if random.random() {
                check(copy.path(), &acknowledged).await;
            } else {
                check_export(copy.path(), &acknowledged).await;
            }
        }
        check(dir.path(), &acknowledged).await;
    }
}
