//! Generates the sources' input while faults are injected: one `SOURCE:NUMBER` per line, counting up from 0.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

/// The interval between writes. Each write has as many lines as the rate requires.
const PACE: Duration = Duration::from_millis(100);
const PACES_PER_SECOND: u32 = 10;

/// A background writer of numbered lines. Dropping it stops the writing.
#[derive(Debug)]
pub struct Numbers {
    source: String,
    written: Arc<AtomicU64>,
    writer: JoinSet<io::Result<()>>,
}

impl Numbers {
    /// Starts appending `rate` lines per second to the file.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn write(source: &str, file: &Path, rate: u32) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(file)?;
        let written = Arc::new(AtomicU64::new(0));
        let mut writer = JoinSet::new();
        writer.spawn(keep_writing(source.to_owned(), file, rate, Arc::clone(&written)));
        Ok(Self {
            source: source.to_owned(),
            written,
            writer,
        })
    }

    pub fn source(&self) -> &str {
        &self.source
    }

    /// The number of lines written so far.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Acquire)
    }

    /// Stops writing and returns the number of lines written.
    ///
    /// # Errors
    /// If the file could not be written.
    pub async fn stop(&mut self) -> io::Result<u64> {
        self.writer.abort_all();
        while let Some(ended) = self.writer.join_next().await {
            if let Ok(written) = ended {
                written?;
            }
        }
        Ok(self.written.load(Ordering::Acquire))
    }
}

async fn keep_writing(source: String, mut file: File, rate: u32, written: Arc<AtomicU64>) -> io::Result<()> {
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let at_once = u64::from((rate / PACES_PER_SECOND).max(1));
    loop {
        pace.tick().await;
        let first = written.load(Ordering::Acquire);
        let lines: String = (first..first + at_once)
            .map(|number| format!("{source}:{number}\n"))
            .collect();
        file.write_all(lines.as_bytes())?;
        written.store(first + at_once, Ordering::Release);
    }
}
