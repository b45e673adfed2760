//! Compares the tables of a CDC source with their topics and with a sink's target, while writes continue.
//!
//! 1. `plan` sends example events through the pipelines, to learn where each table goes and which columns are stable.
//! 2. `scan` reads the tables, the topics and the targets once, and spills digests.
//! 3. `join` finds the keys whose digests differ. Under load, most of these suspects were only changed during the scans.
//! 4. `recheck` decides each suspect by log positions instead of clocks.
//! 5. `differences` attributes the remaining keys to a stage, and `repair` sends their rows again.
//!
//! Steps 3 to 5 take the differences in batches, so that a repair of any size needs bounded memory.
//! An ordered copy has its own steps, in `ordered`.
//!
//! Terms:
//! - A *view* is what the source is compared with: the topics or the targets.
//! - A *destination* is where a table's rows are in a view: a topic, a table or an index.
//! - A *suspect* is a key whose digests differ. It becomes a *difference* if the recheck confirms it.
//! - A *gap* is something that could not be compared. It keeps a table from being reported as equal.
//! - A table is *abandoned* if its results cannot be trusted. Its differences are discarded.

mod catch_up;
mod context;
mod differences;
mod digest;
mod effect;
mod host;
mod join;
mod ordered;
mod plan;
mod progress;
mod readers;
mod recheck;
mod render;
mod repair;
mod scan;
mod session;
mod spill;
mod topics;

use std::collections::BTreeMap;

use towpath_connect::error::Chain;
use towpath_wire::v1;

use self::context::{Context, Outcome, Stop};
pub use self::digest::Digester;
use self::effect::View;
pub use self::host::{CopyReaders, Decoder, Encoder, Host, Origin, Side};
use self::join::Join;
pub use self::progress::Progress;
use self::repair::DeleteBudget;
use self::session::Session;

/// Runs a verification on the calling thread and up to two more, and blocks until it has ended.
pub fn run(
    host: &dyn Host,
    request: &v1::StartVerificationRequest,
    progress: &Progress,
) -> v1::VerificationResult {
    let _runtime = host.runtime().enter();
    let context = Context::new(host, request, progress);
    let stop = match verify(&context) {
        Ok(()) => return progress.conclude(),
        Err(stop) => stop,
    };
    let state = match stop {
        Stop::Cancelled => "CANCELLED",
        Stop::Inconclusive(_) => "INCONCLUSIVE",
        Stop::Reader(_) | Stop::Host(_) | Stop::Kafka(_) | Stop::Spill(_) => "FAILED",
    };
    progress.abort(state, Chain(&stop).to_string())
}

/// Maps each table's name to its index in [`Progress`].
type Tables = BTreeMap<String, usize>;

fn verify(context: &Context<'_>) -> Outcome<()> {
    if let Some(readers) = context.host.copy_readers()? {
        return ordered::verify(context, readers);
    }
    let mut budget = DeleteBudget::new(context.request);
    let unconfirmed = compare(context, None, &mut budget)?;
    if !unconfirmed.is_empty() {
        compare(context, Some(&unconfirmed), &mut budget)?;
    }
    Ok(())
}

/// Compares the requested tables, or only those in `again`. Returns the tables whose repair could not be confirmed, for
/// example because the repair made the sink create a table or a column.
fn compare(context: &Context<'_>, again: Option<&Tables>, budget: &mut DeleteBudget) -> Outcome<Tables> {
    let progress = context.progress;
    progress.begin("examining the tables");
    let (mut session, start) = Session::open_caught_up(context, again)?;
    for table in again.into_iter().flat_map(Tables::values) {
        let note = "it was repaired and then compared again, because the repair could not be confirmed by key; the counts \
                    are those of the second comparison";
        progress.note(*table, note);
    }
    session.source.await_visibility()?;

    progress.begin("reading the tables, topics and targets");
    let scans = scan::run(&mut session, &start)?;
    let mut joins = [View::Topic, View::Target].map(|view| Join::new(view, &scans, &start));
    let mut unconfirmed = Tables::new();
    let mut is_first = true;
    loop {
        let in_topics = joins[0].next_batch(&mut session)?;
        let in_targets = joins[1].next_batch(&mut session)?;
        let mut differences = differences::attribute(&mut session, &scans, in_topics, in_targets)?;
        session.check_definitions()?;
        differences.retain(|difference| !progress.is_abandoned(difference.suspect.table));
        if context.request.repair {
            if std::mem::take(&mut is_first) {
                budget.reserve(&session, &differences, &joins)?;
            }
            repair::run(
                &mut session,
                &mut differences,
                budget,
                &scans.expected.record_bytes,
            )?;
            let tables = differences.iter().map(|difference| difference.suspect.table);
            for table in tables.filter(|table| progress.is_abandoned(*table)) {
                unconfirmed.insert(session.plan.tables[&table].name.clone(), table);
            }
        }
        progress.add_differences(differences::report(&differences, &session.plan));
        if joins.iter().all(Join::is_finished) || !differences.iter().any(|one| one.is_repaired) {
            break;
        }
    }
    for join in joins {
        join.skip_rest(&session)?;
    }
    Ok(unconfirmed)
}
