//! Asks the source task to resend the rows that differ, and rechecks them until they match. Writing to the target
//! directly would race with the stream.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use towpath_connect::TopicPartitionOffsets;
use towpath_connect::error::Chain;
use towpath_connect::verify::{Repair, RowKey};
use towpath_wire::v1;

use crate::context::{Outcome, Stop};
use crate::differences::Difference;
use crate::digest::Digester;
use crate::effect::{Effect, View};
use crate::join::Join;
use crate::recheck::{Mismatch, Recheck, Suspect, Suspects};
use crate::scan::entries::RowEntry;
use crate::session::Session;

const DEFAULT_MAX_DELETES: u32 = 100;
/// The maximum number of keys in one repair request. It is high because each request waits for polls of the leader and
/// the source task.
const KEYS_PER_REQUEST: usize = 5_000;
const KEY_BYTES_PER_REQUEST: usize = 1 << 20;
/// How many times a repair is tried. A restart of the source task discards pending repairs, and writing to a deleted
/// topic can cause such a restart.
const ATTEMPTS: usize = 2;
/// How long an attempt may make no progress. The attempt ends only if [`IDLE_ROUNDS`] rounds also made no progress.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_ROUNDS: u32 = 3;
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// A difference that the source task can repair.
struct Job<'d> {
    difference: &'d mut Difference,
    table: usize,
    key: RowKey,
}

/// The limit on deleting extra keys. A comparison that would exceed the limit deletes no keys at all.
pub(crate) struct DeleteBudget {
    limit: usize,
    reserved: usize,
    pub(crate) refusal: Option<String>,
}

impl DeleteBudget {
    pub(crate) fn new(request: &v1::StartVerificationRequest) -> Self {
        let refusal = "extra keys were not deleted, because that was not requested";
        Self {
            limit: request.max_deletes.unwrap_or(DEFAULT_MAX_DELETES) as usize,
            reserved: 0,
            refusal: (!request.delete_extra).then(|| refusal.to_owned()),
        }
    }

    /// Counts all extra keys against the limit: those in the `first` batch, and those that `joins` have yet to return.
    pub(crate) fn reserve(
        &mut self,
        session: &Session<'_>,
        first: &[Difference],
        joins: &[Join<'_>],
    ) -> Outcome<()> {
        if self.refusal.is_some() {
            return Ok(());
        }
        let extra = || first.iter().filter(|one| one.mismatch == Mismatch::Extra);
        let mut keys = extra().count();
        // Count the topics' and the targets' extra keys separately, and take the maximum.
        // A sum would count a key twice if it is extra in both.
        for join in joins {
            let known = extra().filter(|one| one.view == join.view || one.in_target.is_some());
            keys = keys.max(known.count() + join.later_extra_keys(session)?);
        }
        self.reserve_keys(keys);
        Ok(())
    }

    pub(crate) fn reserve_keys(&mut self, keys: usize) {
        self.reserved += keys;
        let keys = self.reserved;
        let limit = self.limit;
        if keys > limit && self.refusal.is_none() {
            self.refusal = Some(format!(
                "no extra key was deleted, because {keys} exceed the limit of {limit} deletes"
            ));
        }
    }
}

/// Repairs `differences`. If the repair fails, they are still reported.
pub(crate) fn run(
    session: &mut Session<'_>,
    differences: &mut Vec<Difference>,
    budget: &DeleteBudget,
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    let mut displaced = Vec::new();
    let outcome = repair(session, differences, &mut displaced, budget, record_bytes);
    differences.extend(displaced.into_iter().filter(|row| !row.is_repaired));
    match outcome {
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

/// Applies deletes before writes. In a case-insensitive target, deleting the extra key `a` also deletes the valid row
/// `A`, which must then be resent. Kafka does not order the two records if they are in different partitions.
fn repair(
    session: &mut Session<'_>,
    differences: &mut [Difference],
    displaced: &mut Vec<Difference>,
    budget: &DeleteBudget,
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    let jobs = choose(session, differences, budget)?.into_iter();
    let (mut deletes, mut writes): (Vec<_>, Vec<_>) =
        jobs.partition(|job| job.difference.mismatch == Mismatch::Extra);
    *displaced = find_displaced(session, &deletes, record_bytes)?;
    writes.extend(choose(session, displaced, budget)?);

    let mut deleted = apply(session, &mut deletes, true, record_bytes);
    if deleted.is_ok() && !deletes.is_empty() {
        deleted = session.catch_up(View::Target).map(drop);
    }

    // If the source does have a row for a deleted key, resend the row for the topic's other consumers.
    send(session, &mut deletes, false);
    if deleted.is_err() {
        send(session, &mut writes, false);
        return deleted;
    }
    apply(session, &mut writes, false, record_bytes)
}

/// Sends the jobs and confirms them. Keeps only those that the source task has accepted.
fn apply(
    session: &mut Session<'_>,
    jobs: &mut Vec<Job<'_>>,
    deletes: bool,
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    for _ in 0..ATTEMPTS {
        let start = session.topics.ends()?;
        let mut left: Vec<_> = jobs.extract_if(.., |job| !job.difference.is_repaired).collect();
        send(session, &mut left, deletes);
        let confirmed = confirm(session, &mut left, start, record_bytes);
        jobs.append(&mut left);
        confirmed?;
        if jobs.iter().all(|job| job.difference.is_repaired) {
            return Ok(());
        }
    }
    for job in jobs.iter().filter(|job| !job.difference.is_repaired) {
        let note = "some keys still differ after their repair; check the connectors' logs and dead letters";
        session.context.progress.note(job.table, note);
    }
    Ok(())
}

/// Returns the valid target rows that `deletes` would also remove, such as `A` when the key `a` is deleted.
fn find_displaced(
    session: &mut Session<'_>,
    deletes: &[Job<'_>],
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<Vec<Difference>> {
    let mut keys: BTreeMap<usize, Vec<RowKey>> = BTreeMap::new();
    for Job {
        difference, table, ..
    } in deletes
    {
        let key = &difference.suspect.target_key;
        if difference.view == View::Topic && difference.in_target.is_none() && !key.is_empty() {
            keys.entry(*table).or_default().push(key.clone());
        }
    }

    let view = View::Target;
    let mut displaced = Vec::new();
    Recheck { view, record_bytes }.fetch(session, keys, |session, table, keys| {
        let Some(target) = &mut session.target else {
            return Ok(());
        };
        let name = &session.plan.destination(view, table).name;
        let deleted: BTreeSet<_> = keys.iter().collect();

        for row in target
            .fetch(name, keys)?
            .into_iter()
            .filter(|row| !deleted.contains(&row.key))
        {
            let suspect = Suspect::in_target(RowEntry {
                digest: Digester::default().target_key(name, &row.key),
                sum: 0,
                table,
                source_key: RowKey::new(),
                target_key: row.key,
            });
            displaced.push(Difference::displaced(&session.plan, suspect));
        }
        Ok(())
    })?;
    Ok(displaced)
}

/// Rechecks the jobs' keys against the events after `start`, and marks the keys that match as repaired.
fn confirm(
    session: &mut Session<'_>,
    jobs: &mut [Job<'_>],
    start: TopicPartitionOffsets,
    record_bytes: &BTreeMap<usize, usize>,
) -> Outcome<()> {
    let mut in_topics = Suspects::default();
    let mut in_targets = Suspects::default();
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
    let mut left = 2 * jobs.len();
    let mut progressed = Instant::now();
    let mut idle_rounds = 0;
    while left > 0 && (idle_rounds < IDLE_ROUNDS || progressed.elapsed() < IDLE_TIME) {
        session.context.pause(ROUND_PAUSE)?;
        for (view, suspects, from) in &mut views {
            let view = *view;
            Recheck { view, record_bytes }.round(session, suspects, from)?;
        }

        let now_left: usize = views.iter().map(|(_, suspects, _)| suspects.len()).sum();
        idle_rounds += 1;
        if now_left < left {
            left = now_left;
            progressed = Instant::now();
            idle_rounds = 0;
        }
    }

    for Job { difference, .. } in jobs {
        let mut digests = difference
            .in_target
            .iter()
            .chain([&difference.suspect])
            .map(|suspect| suspect.digest);
        difference.is_repaired =
            !digests.any(|digest| views.iter().any(|(_, left, _)| left.contains_key(&digest)));
    }
    Ok(())
}

fn choose<'d>(
    session: &mut Session<'_>,
    differences: &'d mut [Difference],
    budget: &DeleteBudget,
) -> Outcome<Vec<Job<'d>>> {
    let progress = session.context.progress;
    let mut jobs = Vec::new();
    for difference in differences {
        let table = difference.suspect.table;
        if progress.is_abandoned(table) {
            continue;
        }
        if let Some(refusal) = budget
            .refusal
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

/// Guesses the source key of a copied row. A guess is accepted only if its delete event would remove exactly that row.
fn find_source_key(session: &mut Session<'_>, difference: &Difference) -> Outcome<Option<(usize, RowKey)>> {
    let readings = difference.key().map(|key| key.readings()).unwrap_or_default();
    let destination = session
        .plan
        .destination(difference.view, difference.suspect.table);
    let guesses = destination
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

        let last = effects
            .iter()
            .filter_map(Effect::update)
            .rfind(|update| update.destination == destination.name);
        if last.is_some_and(|update| update.digest == difference.suspect.digest) {
            return Ok(Some((table, deletion.key)));
        }
    }
    Ok(None)
}

/// Sends the jobs to the source task, and removes the rejected ones from `jobs`.
fn send(session: &Session<'_>, jobs: &mut Vec<Job<'_>>, deletes: bool) {
    let context = session.context;
    context.progress.begin(format!("repairing {} keys", jobs.len()));
    jobs.sort_by_key(|job| job.table);

    let mut accepted = Vec::new();
    for jobs in jobs.chunk_by(|one, next| one.table == next.table) {
        let table = jobs[0].table;
        let longest = jobs
            .iter()
            .map(|job| job.key.iter().map(String::len).sum::<usize>())
            .fold(1, usize::max);
        for jobs in jobs.chunks((KEY_BYTES_PER_REQUEST / longest).clamp(1, KEYS_PER_REQUEST)) {
            let outcome = context.host.repair(Repair {
                table: session.plan.tables[&table].name.clone(),
                keys: jobs.iter().map(|job| job.key.clone()).collect(),
                deletes,
            });
            accepted.extend(jobs.iter().map(|_| outcome.is_ok()));
            if let Err(error) = outcome {
                context
                    .progress
                    .note(table, &format!("a repair was refused: {}", Chain(&error)));
            }
        }
    }

    let mut accepted = accepted.into_iter();
    jobs.retain(|_| accepted.next() == Some(true));
}
