//! Writes a worker's reports (unit states, topics, gaps and offsets) to the log, in the order received. Task
//! configurations can be large, so [`super::task_sets`] handles them separately.

use std::time::Duration;

use futures::future::join_all;
use tokio::sync::mpsc;
use towpath_raft::{Reads as _, StoreError};
use towpath_state::{
    Applied, Change, ClusterState, Detail, OffsetChange, OffsetCommit, RemovalReason, TaskTopics, UnitReport,
};
use towpath_types::Chain;
use towpath_wire::convert::required_unit;
use towpath_wire::parts::{PART_BYTES, parts};
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message;

use super::end::SessionEnd;
use super::log::{SessionLog, Written};
use super::messages;
use crate::losses::{changes_for_report, changes_for_topics};

/// Maximum reports per batch. Batching merges many small reports into one log entry.
const MAX_AT_ONCE: usize = 256;
/// The approximate size of a report in a change, excluding its variable-length text.
const FRAME_BYTES: usize = 200;
/// How long a source waits for a worker that does not read its assignment.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) enum Report {
    Units(Vec<UnitReport>),
    Topics(v1::TopicsUsed),
    Gaps(v1::GapReport),
    Commit(v1::OffsetCommit),
    Read(v1::OffsetRead),
    Goodbye,
}

/// Writes reports until the session has ended and the queue is empty.
pub(super) async fn write(log: SessionLog<'_>, mut reports: mpsc::Receiver<Report>) -> SessionEnd {
    let mut batch = Vec::with_capacity(MAX_AT_ONCE);
    while reports.recv_many(&mut batch, MAX_AT_ONCE).await > 0 {
        if let Err(ending) = write_all(log, batch.drain(..)).await {
            return ending;
        }
    }
    SessionEnd::Closed
}

/// Reports that can be batched, because their relative order does not matter.
#[derive(Default)]
struct Gathered {
    /// At most one for each unit.
    gaps: Vec<v1::GapReport>,
    units: Vec<UnitReport>,
    topics: Vec<v1::TopicsUsed>,
    reads: Vec<v1::OffsetRead>,
}

async fn write_all(log: SessionLog<'_>, reports: impl Iterator<Item = Report>) -> Result<(), SessionEnd> {
    let mut gathered = Gathered::default();
    for report in reports {
        match report {
            Report::Units(more) => gathered.units.extend(more),
            Report::Topics(topics) => gathered.topics.push(topics),
            Report::Read(read) => gathered.reads.push(read),
            Report::Gaps(report) => {
                if gathered.gaps.iter().any(|earlier| earlier.unit == report.unit) {
                    write_gathered(log, std::mem::take(&mut gathered)).await?;
                }
                gathered.gaps.push(report);
            }
            // Flush earlier reports first, to preserve order: the report that a unit has stopped must follow its last
            // offset commit.
            Report::Commit(commit) => {
                write_gathered(log, std::mem::take(&mut gathered)).await?;
                commit_offsets(log, commit).await?;
            }
            Report::Goodbye => {
                write_gathered(log, std::mem::take(&mut gathered)).await?;
                return Err(remove_worker(log).await);
            }
        }
    }
    write_gathered(log, gathered).await
}

async fn write_gathered(log: SessionLog<'_>, gathered: Gathered) -> Result<(), SessionEnd> {
    // Store the gaps concurrently, so that the notes of many starting or stopping sinks share a disk write.
    futures::future::try_join_all(gathered.gaps.into_iter().map(|report| store_gaps(log, report))).await?;
    let bytes_of = |report: &UnitReport| FRAME_BYTES + report.trace.as_ref().map_or(0, String::len);
    for reports in parts(gathered.units, bytes_of) {
        let from = log.session.reporter.clone();
        log.write(Change::ReportUnitStates { from, reports }).await?;
    }
    record_topics(log, gathered.topics).await?;
    if gathered.reads.is_empty() {
        return Ok(());
    }
    answer_reads(log, gathered.reads).await
}

async fn record_topics(log: SessionLog<'_>, used: Vec<v1::TopicsUsed>) -> Result<(), SessionEnd> {
    let topics = log.store.read_local(|state| {
        let read = used
            .into_iter()
            .map(|topics| messages::topics_used(topics, state));
        read.filter_map(Result::transpose).collect::<Result<Vec<_>, _>>()
    });
    let topics = topics.map_err(SessionEnd::BadMessage)?;

    // Open the gaps first, because a topic is new only until it is recorded.
    for used in &topics {
        for change in log.store.read_local(|state| changes_for_topics(state, used)) {
            log.write(change).await?;
        }
    }

    let bytes_of = |task: &TaskTopics| FRAME_BYTES + task.topics.iter().map(String::len).sum::<usize>();
    for topics in parts(topics, bytes_of) {
        let from = log.session.reporter.clone();
        log.write(Change::RecordTopics { from, topics }).await?;
    }
    Ok(())
}

async fn store_gaps(log: SessionLog<'_>, mut report: v1::GapReport) -> Result<(), SessionEnd> {
    let unit = report.unit.take();
    let may_hold_topics = report.detected.iter().any(|group| group.is_for_mirrors);
    if let Ok(id) = required_unit(unit.clone()) {
        let worker = &log.session.reporter.worker;
        for change in log
            .store
            .read_local(|state| changes_for_report(state, worker, &id, report))
        {
            log.write(change).await?;
        }
    }

    if may_hold_topics {
        // The source sends its later records after the answer, so the sinks' workers must know of their holds first.
        let sessions = log.directory.sessions();
        let flushes = join_all(sessions.iter().map(|session| session.flush_assignment()));
        let _timed_out = tokio::time::timeout(FLUSH_TIMEOUT, flushes).await;
    }

    // Ignore a failure to send, because the reports that follow must be written even if the worker has disconnected.
    let _disconnected = send(
        log,
        Message::GapReportHandled(v1::GapReportHandled {
            unit,
            ..v1::GapReportHandled::default()
        }),
    )
    .await;
    Ok(())
}

/// Commits the offsets, and acknowledges the commit once all of them are durable.
async fn commit_offsets(log: SessionLog<'_>, commit: v1::OffsetCommit) -> Result<(), SessionEnd> {
    let request_id = commit.request_id;
    let answer = match messages::offset_commits(commit.units) {
        Ok(commits) => write_offsets(log, request_id, commits).await?,
        Err(error) => not_committed(request_id, Chain(&error).to_string()),
    };
    send(log, Message::OffsetCommitted(answer)).await
}

async fn write_offsets(
    log: SessionLog<'_>,
    request_id: u64,
    commits: Vec<OffsetCommit>,
) -> Result<v1::OffsetCommitted, SessionEnd> {
    let mut refused = Vec::new();
    for commits in parts(in_pieces(commits), bytes_of_commit) {
        let units: Vec<v1::UnitId> = commits.iter().map(|commit| (&commit.unit).into()).collect();
        let from = log.session.reporter.clone();
        // Invariant 2: a response without an error means that the offsets are durable.
        match log.store.propose(Change::CommitOffsets { from, commits }).await {
            Ok(outcome) => match log.judge(outcome)? {
                Written::Applied(Applied {
                    detail: Detail::PartlyStale(stale),
                    ..
                }) => refused.extend(stale.iter().map(|stale| (&stale.unit).into())),
                Written::Applied(_) => {}
                Written::Outdated | Written::TooLarge { .. } => {
                    return Ok(not_committed(request_id, "the commit was refused".to_owned()));
                }
            },
            // Reject the offsets permanently, because a retry could never succeed, and would block the other commits
            // forever.
            Err(error @ StoreError::TooLarge { .. }) => {
                let worker = &log.session.reporter.worker;
                tracing::warn!(%worker, error = %Chain(&error), "a source offset is too large to store");
                refused.extend(units);
            }
            Err(error) => return Ok(not_committed(request_id, unavailable(&error))),
        }
    }

    Ok(v1::OffsetCommitted {
        request_id,
        refused,
        error: None,
    })
}

/// Splits oversized commits so that each fits in a change. This is safe because the offsets of different partitions
/// are independent.
fn in_pieces(commits: Vec<OffsetCommit>) -> Vec<OffsetCommit> {
    let pieces = commits.into_iter().flat_map(|mut commit| {
        if bytes_of_commit(&commit) <= PART_BYTES {
            return vec![commit];
        }
        let offsets = parts(std::mem::take(&mut commit.offsets), bytes_of_offset);
        let piece = |offsets| OffsetCommit {
            offsets,
            ..commit.clone()
        };
        offsets.into_iter().map(piece).collect()
    });
    pieces.collect()
}

fn bytes_of_commit(commit: &OffsetCommit) -> usize {
    FRAME_BYTES + commit.offsets.iter().map(bytes_of_offset).sum::<usize>()
}

fn bytes_of_offset(change: &OffsetChange) -> usize {
    let offset = change.offset.as_ref();
    change.partition.as_str().len() + offset.map_or(0, |offset| offset.as_str().len())
}

/// Answers offset reads. A starting task must see its predecessor's commits, possibly made through another leader, so
/// the reads are linearizable. One check covers the whole batch.
async fn answer_reads(log: SessionLog<'_>, reads: Vec<v1::OffsetRead>) -> Result<(), SessionEnd> {
    let unavailable = log
        .store
        .ensure_linearizable()
        .await
        .err()
        .map(|error| unavailable(&error));

    for v1::OffsetRead {
        request_id,
        connector,
    } in reads
    {
        let found = match &unavailable {
            None => log.store.read_local(|state| v1::OffsetsFound {
                request_id,
                offsets: messages::offsets_of(state, &connector),
                error: None,
                in_kafka: messages::kafka_offsets_of(state, &connector),
                notes: notes_of(state, &connector),
                ..v1::OffsetsFound::default()
            }),
            Some(error) => v1::OffsetsFound {
                request_id,
                error: Some(error.clone()),
                ..v1::OffsetsFound::default()
            },
        };
        send(log, Message::OffsetsFound(found)).await?;
    }
    Ok(())
}

fn notes_of(state: &ClusterState, connector: &str) -> Vec<v1::Note> {
    let notes = state
        .connector(connector)
        .into_iter()
        .flat_map(towpath_state::Connector::notes_for_workers);
    notes
        .map(|(key, value)| v1::Note {
            key: key.to_owned(),
            value: value.to_owned(),
        })
        .collect()
}

async fn remove_worker(log: SessionLog<'_>) -> SessionEnd {
    let from = log.session.reporter.clone();
    let reason = RemovalReason::Left;
    match log.write(Change::RemoveWorker { from, reason }).await {
        Ok(_) => SessionEnd::Left,
        Err(ending) => ending,
    }
}

async fn send(log: SessionLog<'_>, message: Message) -> Result<(), SessionEnd> {
    log.session.send(message).await.map_err(|_| SessionEnd::Closed)
}

fn not_committed(request_id: u64, error: String) -> v1::OffsetCommitted {
    v1::OffsetCommitted {
        request_id,
        refused: Vec::new(),
        error: Some(error),
    }
}

fn unavailable(error: &StoreError) -> String {
    format!(
        "the control plane cannot take requests at the moment: {}",
        Chain(error)
    )
}

#[cfg(test)]
mod tests {
    use towpath_state::{SourceOffset, SourcePartition};
    use towpath_types::{ConnectorName, Epoch, UnitId};

    use super::*;

    #[test]
    fn large_offset_commit_is_split_into_size_limited_chunks() {
        let change = |number: usize| OffsetChange {
            partition: SourcePartition::parse(format!(r#"{{"file":"{number:0>1000}"}}"#)).unwrap(),
            offset: Some(SourceOffset::parse(r#"{"n":1}"#).unwrap()),
        };
        let commit = OffsetCommit {
            unit: UnitId::task(&ConnectorName::new("files").unwrap(), 0),
            epoch: Epoch(7),
            offsets: (0..1_000).map(change).collect(),
            in_kafka: vec!["offsets".to_owned()],
            without_transactions: false,
        };
        let pieces = in_pieces(vec![commit.clone()]);
        assert!(pieces.len() > 3, "{}", pieces.len());
        assert!(
            pieces
                .iter()
                .all(|piece| bytes_of_commit(piece) <= PART_BYTES + FRAME_BYTES)
        );
        assert!(pieces.iter().all(|piece| piece.in_kafka == commit.in_kafka));
        let offsets: Vec<_> = pieces.into_iter().flat_map(|piece| piece.offsets).collect();
        assert_eq!(offsets, commit.offsets);
    }
}
