//! Compares the tables of a CDC source with their topics and with a sink's target, while writes continue.
//!
//! 1. `plan` sends example events through the pipelines, to learn where each table goes and which columns are stable.
//! 2. `scan` reads the tables, the topics and the targets once, and spills digests.
//! 3. `join` finds the keys whose digests differ. Under load, most of these suspects were only changed during the scans.
//! 4. `recheck` decides each suspect by log positions instead of clocks.
//! 5. `differences` attributes the remaining keys to a stage, and `repair` sends their rows again.

mod catch_up;
mod context;
mod differences;
mod digest;
mod effect;
mod host;
mod join;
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

use towpath_connect::error::Chain;
use towpath_wire::v1;

use self::context::{Context, Outcome, Stop};
use self::effect::View;
pub use self::host::{Decoder, Encoder, Host, Origin, Side};
pub use self::progress::Progress;
use self::session::Session;

/// Runs a verification on the calling thread and two more, and blocks until it has ended.
pub fn run(
    host: &dyn Host,
    request: &v1::StartVerificationRequest,
    progress: &Progress,
) -> v1::VerificationResult {
    let _runtime = host.runtime().enter();
    let context = Context::new(host, request, progress);
    let stop = match verify(&context) {
        Ok(differences) => return progress.conclude(differences),
        Err(stop) => stop,
    };
    let state = match stop {
        Stop::Cancelled => "CANCELLED",
        Stop::Inconclusive(_) => "INCONCLUSIVE",
        Stop::Reader(_) | Stop::Host(_) | Stop::Kafka(_) | Stop::Spill(_) => "FAILED",
    };
    progress.abort(state, Chain(&stop).to_string())
}

fn verify(context: &Context<'_>) -> Outcome<Vec<(usize, v1::RowDifference)>> {
    context.progress.begin("examining the tables");
    let mut session = Session::open(context)?;
    let start = session.catch_up(View::Target)?;
    session.source.await_visibility()?;

    context.progress.begin("reading the tables, topics and targets");
    let scans = scan::run(&mut session, &start)?;
    let in_topics = join::topics(&mut session, &scans, &start)?;
    let in_targets = join::targets(&mut session, &scans, &start)?;
    let mut differences = differences::attribute(&mut session, &scans, in_topics, in_targets)?;

    session.check_definitions()?;
    if context.request.repair {
        repair::run(&mut session, &mut differences, &scans.expected.record_bytes)?;
    }
    Ok(differences::report(&differences, &session.plan))
}
