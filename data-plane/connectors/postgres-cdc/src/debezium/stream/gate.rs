//! Stops the stream at the point where the rows of a requested snapshot belong.

use towpath_postgres_wire::Lsn;

use crate::server::visibility::{Horizon, UnseenTransactions};

/// Where the stream stops.
#[derive(Default)]
pub(crate) enum Until {
    /// Only at the end of the poll.
    #[default]
    Deadline,
    /// After the current transaction.
    Boundary,
    /// Before the first transaction that commits after this position.
    Position(Lsn),
    /// Before the first transaction that is not part of the horizon, or else at its end.
    Horizon(Horizon),
}

/// Controls where the stream stops while a requested snapshot is in progress.
#[derive(Default)]
pub(crate) struct Gate {
    pub(crate) until: Until,
    pub(crate) unseen: UnseenTransactions,
}

impl Gate {
    /// Whether the stream may begin the transaction that commits at `commit`.
    pub(super) fn admits(&mut self, xid: u32, commit: Lsn) -> bool {
        match &self.until {
            Until::Deadline => {
                self.unseen.xids.push(xid);
                true
            }
            Until::Boundary => false,
            Until::Position(end) => commit < *end,
            Until::Horizon(horizon) => commit < horizon.end && horizon.sees(xid),
        }
    }

    /// Whether a stream that is between transactions at this position stops.
    pub(super) fn is_reached(&self, position: Lsn) -> bool {
        match &self.until {
            Until::Deadline => false,
            Until::Boundary => true,
            Until::Position(end) => position >= *end,
            Until::Horizon(horizon) => position >= horizon.end,
        }
    }
}
