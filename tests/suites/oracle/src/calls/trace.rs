//! The journal of one connector: the calls that its instances have recorded, and the marks that the scenario has set.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::Outcome;

/// A partition and an offset.
pub(super) type Position = (i32, i64);

/// One call of a connector or task.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Call {
    /// The journal line on which the call began.
    #[serde(skip)]
    pub(super) line: usize,
    /// `None` while the call is running.
    #[serde(skip)]
    pub(super) end: Option<End>,
    pub(super) instance: u64,
    pub(super) name: String,
    pub(super) thread: u64,
    pub(super) ms: u64,
    pub(super) has_own_loader: bool,
    pub(super) has_own_config: Option<bool>,
    /// The source record of `commitRecord`, and its offset in Kafka.
    pub(super) number: Option<i64>,
    pub(super) offset: Option<i64>,
    pub(super) partitions: BTreeSet<i32>,
    /// The result of `SinkTaskContext.assignment`.
    pub(super) assignment: BTreeSet<i32>,
    pub(super) records: Vec<Position>,
}

/// What a call has done.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct End {
    #[serde(skip)]
    pub(super) line: usize,
    pub(super) threw: Option<Thrown>,
    pub(super) steps: Vec<String>,
    /// The source offset that `start` has read.
    pub(super) stored: Option<i64>,
    /// The records of a poll, by number.
    pub(super) taken: Vec<(Taken, i64)>,
    /// The end of the transaction that a poll has requested: `commit` or `abort`.
    pub(super) ends: Option<String>,
    /// The offset of partition 0 that the call has sought.
    pub(super) sought: Option<i64>,
    /// Whether the call has paused or resumed partition 0.
    pub(super) is_paused: Option<bool>,
    /// The key of a reported record.
    pub(super) reported: Option<String>,
    pub(super) is_report_written: bool,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Thrown {
    /// Connect's own `RetriableException`.
    Retriable,
    /// A retriable exception of Kafka's clients.
    Client,
    Fatal,
}

#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Taken {
    Valid,
    /// A valid record after which the task wants a commit.
    Last,
    /// A transform drops it.
    Dropped,
    /// A transform rejects it.
    Invalid,
}

/// What the scenario has seen or is about to do.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub(super) enum Mark {
    /// The status shows that all tasks are paused.
    Paused,
    /// The status shows that the connector is stopped.
    Stopped,
    Resuming,
    /// The status shows a failed task.
    TaskFailed,
}

impl Call {
    pub(super) fn is(&self, names: &[&str]) -> bool {
        names.contains(&self.name.as_str())
    }

    pub(super) fn threw(&self) -> Option<Thrown> {
        self.end.as_ref()?.threw
    }

    pub(super) fn has_returned(&self) -> bool {
        self.end.as_ref().is_some_and(|end| end.threw.is_none())
    }

    pub(super) fn has_step(&self, step: &str) -> bool {
        self.end.iter().flat_map(|end| &end.steps).any(|own| own == step)
    }

    pub(super) fn has_ended_before(&self, other: &Self) -> bool {
        self.end.as_ref().is_some_and(|end| end.line < other.line)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` on line {}", self.name, self.line)
    }
}

pub(super) struct Trace {
    path: PathBuf,
    /// In the order in which they began.
    pub(super) calls: Vec<Call>,
    /// Each with its line.
    pub(super) marks: Vec<(usize, Mark)>,
    /// The number of lines and bytes read so far.
    pub(super) lines: usize,
    bytes: u64,
    /// The indexes of the running calls, by their IDs.
    running: HashMap<u64, usize>,
}

impl Trace {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            calls: Vec::new(),
            marks: Vec::new(),
            lines: 0,
            bytes: 0,
            running: HashMap::new(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn mark(&self, mark: Mark) -> Outcome<()> {
        let line = format!("{}\n", json!({ "mark": mark }));
        Ok(self.open()?.write_all(line.as_bytes())?)
    }

    fn open(&self) -> std::io::Result<std::fs::File> {
        OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .open(&self.path)
    }

    /// Reads the lines that have been added.
    pub(super) fn refresh(&mut self) -> Outcome<()> {
        let mut file = self.open()?;
        let mut text = String::new();
        file.seek(SeekFrom::Start(self.bytes))?;
        file.read_to_string(&mut text)?;

        for line in text.split_inclusive('\n').filter(|line| line.ends_with('\n')) {
            self.bytes += line.len() as u64;
            self.lines += 1;
            self.add(&serde_json::from_str(line)?)?;
        }
        Ok(())
    }

    fn add(&mut self, entry: &Json) -> Outcome<()> {
        let line = self.lines;
        if let Some(id) = entry["begin"].as_u64() {
            self.running.insert(id, self.calls.len());
            self.calls.push(Call {
                line,
                ..Call::deserialize(entry)?
            });
        } else if let Some(id) = entry["end"].as_u64() {
            let index = self.running.remove(&id).ok_or("a call has ended twice")?;
            self.calls[index].end = Some(End {
                line,
                ..End::deserialize(entry)?
            });
        } else {
            self.marks.push((line, Mark::deserialize(&entry["mark"])?));
        }
        Ok(())
    }

    /// Returns the calls of each task instance, in the order in which the instances began.
    pub(super) fn tasks(&self) -> Vec<Vec<&Call>> {
        self.instances(false)
    }

    pub(super) fn connectors(&self) -> Vec<Vec<&Call>> {
        self.instances(true)
    }

    fn instances(&self, of_connector: bool) -> Vec<Vec<&Call>> {
        let mut instances: BTreeMap<u64, Vec<&Call>> = BTreeMap::new();
        for call in &self.calls {
            if call.is(&["connectorStart", "taskConfigs", "connectorStop"]) == of_connector {
                instances.entry(call.instance).or_default().push(call);
            }
        }

        let mut instances: Vec<_> = instances.into_values().collect();
        instances.sort_by_key(|calls| calls[0].line);
        instances
    }

    /// Returns the last mark of the connector's state before a call.
    pub(super) fn state_at(&self, call: &Call) -> Option<Mark> {
        let earlier = self.marks.iter().filter(|(line, _)| *line < call.line);
        earlier
            .map(|(_, mark)| *mark)
            .rfind(|mark| *mark != Mark::TaskFailed)
    }
}
