//! Waits until the machine is idle, so that one system's leftover work (file writeback, JIT compilation) is not charged
//! to the next. Two CPUs are often two hardware threads of one core.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::Outcome;
use crate::report::note;

/// The length of one sample.
const WINDOW: Duration = Duration::from_millis(500);
/// The number of consecutive idle samples required.
const WINDOWS: u32 = 3;
/// The CPU utilization, in percent, below which the machine counts as idle.
const QUIET_PERCENT: u64 = 10;
/// After this time a busy machine is measured anyway, with a note.
const LIMIT: Duration = Duration::from_secs(30);
/// Set once the wait has timed out, so that later runs do not wait again.
static HAS_OTHER_WORK: AtomicBool = AtomicBool::new(false);

/// CPU ticks since boot, summed over all CPUs.
struct Ticks {
    busy: u64,
    all: u64,
}

pub(crate) async fn wait() -> Outcome<()> {
    if HAS_OTHER_WORK.load(Ordering::Relaxed) {
        return Ok(());
    }

    let _written_back = tokio::task::spawn_blocking(|| Command::new("sync").status()).await?;
    let began = Instant::now();
    let mut quiet = 0;
    let mut percent = 0;
    while quiet < WINDOWS {
        if began.elapsed() > LIMIT {
            note(&format!(
                "the machine is not quiet: {percent} % busy with other work"
            ));
            HAS_OTHER_WORK.store(true, Ordering::Relaxed);
            break;
        }

        let before = ticks()?;
        tokio::time::sleep(WINDOW).await;
        let after = ticks()?;
        percent = (after.busy - before.busy) * 100 / (after.all - before.all).max(1);
        quiet = if percent < QUIET_PERCENT { quiet + 1 } else { 0 };
    }
    Ok(())
}

/// The first line of `/proc/stat`: user, nice, system, idle, iowait, irq, softirq, steal.
fn ticks() -> Outcome<Ticks> {
    let text = std::fs::read_to_string("/proc/stat")?;
    let line = text.lines().next().unwrap_or_default();
    let fields: Vec<u64> = line
        .split_whitespace()
        .skip(1)
        .take(8)
        .map_while(|field| field.parse().ok())
        .collect();
    let [_, _, _, idle, waiting, ..] = fields[..] else {
        return Err(format!("/proc/stat begins with `{line}`").into());
    };
    let all: u64 = fields.iter().sum();
    Ok(Ticks {
        busy: all - idle - waiting,
        all,
    })
}
