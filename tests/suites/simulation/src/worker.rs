//! A model of a worker process as the control plane sees it. It has the same session, outbox, lease and reconciliation
//! as `data-plane/worker`, written as a state machine without tasks and with a clock that may run fast, run slow or
//! stop. The real code depends on a runtime and on randomly ordered maps, so its rules are reimplemented here one by
//! one.

mod clock;
mod outbox;
mod runs;
mod session;

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;
use towpath_types::{Epoch, UnitId};
use towpath_wire::v1;

pub(crate) use self::clock::Clock;
use self::outbox::Outbox;
use self::runs::Wanted;
pub(crate) use self::runs::{Phase, Run};
use self::session::Session;
pub(crate) use self::session::{offset_of, partition_of};
use crate::agenda::{LinkId, Millis};

/// Units that are fenced only by the lease must stop within this time after it expires, by the worker's own clock.
pub(crate) const STOP_AFTER_LEASE_MS: Millis = 200;
/// How long a unit may take to stop in all other cases.
const MAX_STOP_MS: Millis = 900;
const FLUSH_MS: Millis = 700;
const RECORD_MS: Millis = 250;

/// An action that a worker asks the simulation to perform.
#[derive(Debug)]
pub(crate) enum Act {
    Open(usize),
    Say(LinkId, Box<v1::WorkerMessage>),
    Close(LinkId),
    /// The process has exited on its own.
    Exit,
    /// A run has received the offset to resume from.
    Began {
        unit: UnitId,
        epoch: Epoch,
        offset: u64,
    },
    /// A commit was acknowledged.
    Committed {
        unit: UnitId,
        offset: u64,
    },
}

/// What happens to source tasks that are fenced only by the lease when the lease is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseLost {
    Stop,
    /// They keep running, because duplicates are preferred to a pause.
    Continue,
}

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) id: String,
    pub(crate) classes: Vec<&'static str>,
    pub(crate) policy: LeaseLost,
    pub(crate) incarnation: u64,
    pub(crate) process: Option<Process>,
    /// When the worker's next timer fires.
    pub(crate) alarm: Option<Millis>,
}

impl Worker {
    /// Sets the timer to `at`. Returns `false` if it is already set to fire by then.
    pub(crate) fn set_alarm(&mut self, at: Millis, now: Millis) -> bool {
        let is_set = self.alarm.is_some_and(|alarm| alarm > now && alarm <= at);
        if !is_set {
            self.alarm = Some(at);
        }
        !is_set
    }
}

/// The state of one process, which is lost when the process ends.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) clock: Clock,
    policy: LeaseLost,
    rng: StdRng,
    session: Session,
    outbox: Outbox,
    wanted: Wanted,
    pub(crate) runs: BTreeMap<UnitId, Run>,
    lease_until: Option<Millis>,
    /// The lease of a new session that has not yet received its first assignment.
    early_lease: Option<Millis>,
    pub(crate) lease_is_lost: bool,
    has_assignment: bool,
    /// Whether anything has changed since the worker last confirmed its releases.
    must_confirm_releases: bool,
    next_flush: Millis,
    next_record: Millis,
    is_leaving: bool,
    /// Whether the control plane has recorded the departure and stopped assigning units.
    departure_is_noted: bool,
    given_back: BTreeSet<(UnitId, Epoch)>,
    tasks_may_fail: bool,
    acts: Vec<Act>,
}

impl Process {
    pub(crate) fn new(rng: StdRng, now: Millis, node: usize, policy: LeaseLost) -> Self {
        let mut rng = rng;
        let clock = Clock::new(rng.random_range(930..=1_070));
        Self {
            clock,
            policy,
            session: Session::disconnected_at(node, now),
            outbox: Outbox::default(),
            wanted: Wanted::default(),
            runs: BTreeMap::new(),
            lease_until: None,
            early_lease: None,
            lease_is_lost: false,
            has_assignment: false,
            must_confirm_releases: false,
            next_flush: now,
            next_record: now,
            is_leaving: false,
            departure_is_noted: false,
            given_back: BTreeSet::new(),
            tasks_may_fail: true,
            acts: Vec::new(),
            rng,
        }
    }

    pub(crate) fn stop_failing(&mut self) {
        self.tasks_may_fail = false;
    }

    /// Whether the worker lacks a current assignment, and so may still be running units that it no longer owns.
    pub(crate) fn is_uninformed(&self) -> bool {
        self.lease_is_lost || self.lease_until.is_none() || !self.has_assignment
    }

    /// Whether the worker's units are guaranteed not to have been reassigned. A departing worker gives up its lease
    /// with its goodbye.
    pub(crate) fn holds_lease(&self, now: Millis) -> bool {
        !self.is_leaving && self.lease_until.is_some_and(|until| now < until)
    }

    pub(crate) fn describe_lease(&self) -> String {
        let until = self.lease_until;
        let clock = self.clock;
        let state = if self.lease_is_lost { "lost" } else { "held" };
        format!("lease until {until:?}, {state}, {clock:?}")
    }

    /// Whether this run must stop when the lease expires, because nothing else prevents a second run.
    pub(crate) fn needs_lease(&self, unit: &UnitId, run: &Run) -> bool {
        self.policy == LeaseLost::Stop && run.is_unfenced(unit)
    }

    /// Whether source tasks must stop because the lease has expired.
    fn sources_must_end(&self) -> bool {
        self.lease_is_lost && self.policy == LeaseLost::Stop
    }

    pub(crate) fn take_acts(&mut self) -> Vec<Act> {
        std::mem::take(&mut self.acts)
    }

    /// Starts a graceful shutdown: stop all units, notify the control plane, and exit.
    pub(crate) fn leave(&mut self, now: Millis) {
        self.is_leaving = true;
        self.advance_at(now);
    }

    pub(crate) fn has_runs(&self) -> bool {
        !self.runs.is_empty()
    }

    pub(crate) fn note_departure(&mut self) {
        self.departure_is_noted = true;
    }

    /// Does whatever is due.
    pub(crate) fn advance(&mut self, identity: &v1::Register, now: Millis) {
        self.advance_at(now);
        self.keep_session(identity, now);
        self.advance_at(now);
        self.flush(now);
    }

    fn advance_at(&mut self, now: Millis) {
        if self.lease_until.is_some_and(|until| until <= now) {
            self.lease_is_lost = true;
        }
        self.reconcile(now);
        self.progress(now);
        // Units that have just stopped make way for their new runs.
        self.reconcile(now);
    }

    /// Sets the lease. It takes effect only with the session's first assignment, so that a stale assignment cannot
    /// start anything.
    fn set_lease(&mut self, until: Millis) {
        if self.has_assignment {
            self.lease_until = Some(until);
            self.lease_is_lost = false;
            self.must_confirm_releases = true;
        } else {
            self.early_lease = Some(until);
        }
    }

    fn mark_assignment_received(&mut self) {
        self.has_assignment = true;
        if let Some(until) = self.early_lease.take() {
            self.set_lease(until);
        }
    }

    /// The time of the next timer.
    pub(crate) fn next_due(&self) -> Millis {
        let runs = self.runs.values().filter_map(Run::due);
        let lease = self.lease_until.filter(|_| !self.lease_is_lost);
        let dues = runs.chain(lease).chain([self.next_flush, self.next_record]);
        dues.chain(self.session.due(&self.clock))
            .min()
            .unwrap_or(self.next_flush)
    }
}
