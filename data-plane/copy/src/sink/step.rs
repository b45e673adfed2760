//! What the [`Machine`] asks its caller to do.

use super::lookup::Lookup;
use super::target::{Action, Pages, Place};
#[cfg(doc)]
use super::{Machine, Target};

/// What the caller must do before it asks for the next step.
#[derive(Debug)]
pub enum Step {
    /// Call [`Target::execute`] with these actions. Pass the outcome to [`Machine::executed`].
    Execute(Vec<Action>),
    /// Call [`Target::find`]. Pass the rows to [`Machine::found`], and then the outcome to [`Machine::executed`].
    Find(Box<Lookup>),
    /// Call [`Target::read_journal`], and pass the pages to [`Machine::read_pages`].
    Read(Pages),
    /// Call [`Jobs::start`](super::Jobs::start).
    StartJob(Vec<Action>),
    /// Call [`Jobs::start_online`](super::Jobs::start_online).
    StartOnlineJob(Vec<Action>),
    /// Call [`Jobs::finish`](super::Jobs::finish), and pass the outcome to [`Machine::executed`].
    FinishJob(Vec<Action>),
    /// Have the target inspect these tables, and pass the faults to [`Machine::inspected`].
    Inspect(Vec<Place>),
    /// Deliver the topic's records from this offset next.
    Seek(i64),
}
