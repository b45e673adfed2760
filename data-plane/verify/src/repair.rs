//! Has the source task send the rows of differing keys again, and checks those keys until they agree. Writing to the
//! target directly would race with the stream.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use towpath_connect::TopicPartitionOffsets;
use towpath_connect::error::Chain;
use towpath_connect::verify::{Repair, RowKey};

use crate::context::{Outcome, Stop};
use crate::differences::Difference;
use crate::effect::{Effect, View};
use crate::recheck::{Mismatch, Recheck, Suspects};
use crate::session::Session;

const DEFAULT_MAX_DELETES: u32 = 100;
const KEYS_PER_REQUEST: usize = 500;
/// The repair ends when no further key has agreed for this long, and for [`IDLE_ROUNDS`] rounds.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// A difference that the source task can repair.
struct Job<'d> {
    difference: &'d mut Difference,
    table: usize,
    key: RowKey,
}

/// A repair that fails leaves the differences unrepaired, so that they are still reported.
pub(crate) fn run(
    session: &mut Session<'_>,
    differences: &mut [Difference],
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    match repair(session, differences, record_bytes) {
        Ok(()) => Ok(()),
        Err(Stop::Cancelled) => Err(Stop::Cancelled),
        Err(stop) => {
            let note = format!("the repair was not completed: {}", Chain(&stop));
            for difference in differences {
                session.context.progress.note(difference.suspect.table, &note);
            }
            Ok(())
        }
    }
}

fn repair(
    session: &mut Session<'_>,
    differences: &mut [Difference],
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    let jobs = choose(session, differences)?.into_iter();
    let (mut deletes, mut writes): (Vec<_>, Vec<_>) =
        jobs.partition(|job| job.difference.mismatch == Mismatch::Extra);
    // A case-insensitive target treats the extra key `a` and the source's `A` as one row, and their records may be in
    // different partitions. So the deletes are applied first, and then any row that the source finds for their keys is
    // sent again.
    let start = session.topics.ends()?;
    send(session, &mut deletes, true);
    let deleted = confirm(session, &mut deletes, start, record_bytes);
    send(session, &mut deletes, false);
    deleted?;
    let start = session.topics.ends()?;
    send(session, &mut writes, false);
    confirm(session, &mut writes, start, record_bytes)
}

/// Marks the differences as repaired whose keys come to agree after the offsets `start`.
fn confirm(
    session: &mut Session<'_>,
    jobs: &mut [Job<'_>],
    start: TopicPartitionOffsets,
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    let (mut in_topics, mut in_targets) = (Suspects::default(), Suspects::default());
    for Job {
        difference,
        table,
        key,
    } in &*jobs
    {
        let first = match difference.view {
            View::Topic => &mut in_topics,
            View::Target => &mut in_targets,
        };
        first.insert(
            difference.suspect.digest,
            difference.suspect.for_repair(*table, key.clone()),
        );
        let second = difference.in_target.iter();
        in_targets.extend(second.map(|suspect| (suspect.digest, suspect.for_repair(*table, key.clone()))));
    }
    let mut views = [
        (View::Topic, in_topics, start.clone()),
        (View::Target, in_targets, start),
    ];
    let (mut left, mut progressed, mut idle_rounds) = (2 * jobs.len(), Instant::now(), 0);
    while left > 0 && (idle_rounds < IDLE_ROUNDS || progressed.elapsed() < IDLE_TIME) {
        session.context.pause(ROUND_PAUSE)?;
        for (view, suspects, from) in &mut views {
            let view = *view;
            Recheck { view, record_bytes }.round(session, suspects, from)?;
        }
        let now_left: usize = views.iter().map(|(_, suspects, _)| suspects.len()).sum();
        idle_rounds += 1;
        if now_left < left {
            (left, progressed, idle_rounds) = (now_left, Instant::now(), 0);
        }
    }
    for Job {
        difference, table, ..
    } in jobs
    {
        let mut digests = difference
            .in_target
            .iter()
            .chain([&difference.suspect])
            .map(|suspect| suspect.digest);
        difference.is_repaired =
            !digests.any(|digest| views.iter().any(|(_, left, _)| left.contains_key(&digest)));
        if !difference.is_repaired {
            let note =
                "some keys still differ after their repair; check the connectors' logs and dead letters";
            session.context.progress.note(*table, note);
        }
    }
    Ok(())
}

fn choose<'d>(session: &mut Session<'_>, differences: &'d mut [Difference]) -> Outcome<Vec<Job<'d>>> {
    let (request, progress) = (session.context.request, session.context.progress);
    let limit = request.max_deletes.unwrap_or(DEFAULT_MAX_DELETES);
    let extra_keys = differences
        .iter()
        .filter(|row| row.mismatch == Mismatch::Extra)
        .count();
    let refusal = if !request.delete_extra {
        Some("extra keys were not deleted, because that was not requested".to_owned())
    } else if extra_keys > limit as usize {
        Some(format!(
            "no extra key was deleted, because {extra_keys} exceed the limit of {limit} deletes"
        ))
    } else {
        None
    };
    let mut jobs = Vec::new();
    for difference in differences {
        let table = difference.suspect.table;
        if progress.is_abandoned(table) {
            continue;
        }
        if let Some(refusal) = refusal
            .as_ref()
            .filter(|_| difference.mismatch == Mismatch::Extra)
        {
            progress.note(table, refusal);
            continue;
        }
        let found = match difference.suspect.source_key.clone() {
            Some(key) => Some((table, key)),
            None => find_source_key(session, difference)?,
        };
        match found {
            Some((table, key)) => jobs.push(Job {
                difference,
                table,
                key,
            }),
            None => progress.note(
                table,
                "some keys were not repaired, because their key in the source is unknown",
            ),
        }
    }
    Ok(jobs)
}

/// Guesses the source's key from the copy's, and accepts it only if its deletion would remove exactly that key.
fn find_source_key(session: &mut Session<'_>, difference: &Difference) -> Outcome<Option<(usize, RowKey)>> {
    let readings = difference.key().map(|key| key.readings()).unwrap_or_default();
    let place = session.plan.place(difference.view, difference.suspect.table);
    let guesses = place
        .tables
        .iter()
        .flat_map(|&table| readings.iter().map(move |values| (table, values)));
    for (table, values) in guesses {
        let deletion = session.source.deletion(&session.plan.tables[&table].name, values);
        let Some(deletion) = session.context.isolate(&[table], deletion)?.flatten() else {
            continue;
        };
        let records = session.predictor.encode_all(deletion.events)?;
        let effects = match difference.view {
            View::Topic => session.predictor.on_topic(&records),
            View::Target => session.predictor.on_target(session.target.as_mut(), &records),
        };
        let effects = session.context.isolate(&[table], effects)?.unwrap_or_default();
        let last = effects.iter().filter_map(Effect::update).next_back();
        if last.is_some_and(|update| update.digest == difference.suspect.digest) {
            return Ok(Some((table, deletion.key)));
        }
    }
    Ok(None)
}

/// Keeps only the jobs that the source task has accepted.
fn send(session: &Session<'_>, jobs: &mut Vec<Job<'_>>, deletes: bool) {
    let context = session.context;
    context.progress.begin(format!("repairing {} keys", jobs.len()));
    jobs.sort_by_key(|job| job.table);
    let mut accepted = Vec::new();
    for jobs in jobs.chunk_by(|one, next| one.table == next.table) {
        let table = jobs[0].table;
        for jobs in jobs.chunks(KEYS_PER_REQUEST) {
            let outcome = context.host.repair(Repair {
                table: session.plan.tables[&table].name.clone(),
                keys: jobs.iter().map(|job| job.key.clone()).collect(),
                deletes,
            });
            accepted.extend(jobs.iter().map(|_| outcome.is_ok()));
            if let Err(error) = outcome {
                context.progress.note(
                    table,
                    &format!("the source did not accept a repair: {}", Chain(&error)),
                );
            }
        }
    }
    let mut accepted = accepted.into_iter();
    jobs.retain(|_| accepted.next() == Some(true));
}
