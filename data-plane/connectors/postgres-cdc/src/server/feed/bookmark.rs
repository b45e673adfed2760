//! Remembers how far a feed has been read, so that another connection can continue at exactly that message. The server
//! can only start at the beginning of a transaction, so the messages of that transaction that were already delivered
//! are skipped.

use towpath_postgres_wire::{Error, Lsn, Message, Received};

/// A change's position, and its number among the changes at that position.
type ChangePosition = (Lsn, u64);

#[derive(Default)]
pub(super) struct Bookmark {
    /// Every transaction that commits before this position has been delivered.
    pub(super) resume: Lsn,
    pub(super) is_in_transaction: bool,
    /// How often the server has restarted the open transaction.
    pub(super) restarts: u32,
    /// The last change of the open transaction on the current connection.
    current: ChangePosition,
    /// The last change that was delivered. Cleared once the current connection has reached it.
    skip_through: Option<ChangePosition>,
}

impl Bookmark {
    pub(super) fn new(resume: Lsn) -> Self {
        Self {
            resume,
            ..Self::default()
        }
    }

    /// Notes a message, and returns whether it has to be delivered.
    #[inline]
    pub(super) fn admit(&mut self, received: &Received) -> Result<bool, Error> {
        let (lsn, message) = match received {
            Received::Data { lsn, message } => (*lsn, message),
            Received::Keepalive { wal_end, .. } => {
                self.advance(*wal_end);
                return Ok(true);
            }
        };

        match *message {
            Message::Begin { final_lsn, .. } if self.is_in_transaction => {
                self.restart(final_lsn)?;
                return Ok(false);
            }
            Message::Begin { final_lsn, .. } => {
                self.resume = final_lsn;
                self.is_in_transaction = true;
            }
            Message::Commit { end_lsn, .. } => *self = Self::new(end_lsn),
            Message::Logical {
                is_transactional: false,
                ..
            } => self.advance(lsn),
            Message::Origin { .. } | Message::Relation(_) | Message::Type { .. } => {
                return Ok(self.skip_through.is_none_or(|last| self.current >= last));
            }
            Message::Insert { .. }
            | Message::Update { .. }
            | Message::Delete { .. }
            | Message::Truncate { .. }
            | Message::Logical { .. } => {
                let earlier = if self.current.0 == lsn { self.current.1 } else { 0 };
                self.current = (lsn, earlier + 1);
                self.skip_through.take_if(|last| self.current > *last);
                return Ok(self.skip_through.is_none());
            }
        }

        Ok(true)
    }

    fn advance(&mut self, position: Lsn) {
        if !self.is_in_transaction {
            self.resume = self.resume.max(position);
        }
    }

    #[cold]
    fn restart(&mut self, commit: Lsn) -> Result<(), Error> {
        if commit != self.resume {
            return Err(Error::transient(format!(
                "the server did not repeat the transaction that commits at {}; reconnecting",
                self.resume
            )));
        }
        self.skip_through = self.skip_through.or(Some(self.current));
        self.current = ChangePosition::default();
        self.restarts += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What the server sends from `start`. The second transaction's changes precede the first one's commit.
    fn log(start: Lsn) -> Vec<Received> {
        let data = |lsn, message| Received::Data {
            lsn: Lsn(lsn),
            message,
        };

        let mut all = Vec::new();
        for (commit, changes) in [(50, [30, 30, 40]), (60, [10, 20, 20])] {
            all.push(Received::Keepalive {
                wal_end: Lsn(commit),
                wants_reply: false,
            });
            if Lsn(commit) < start {
                continue;
            }

            all.push(data(
                0,
                Message::Begin {
                    final_lsn: Lsn(commit),
                    time: 0,
                    xid: 1,
                },
            ));

            for (oid, lsn) in (0..).zip(changes) {
                all.push(data(
                    0,
                    Message::Type {
                        oid,
                        schema: String::new(),
                        name: String::new(),
                    },
                ));
                all.push(data(lsn, Message::Truncate { relations: vec![oid] }));
            }

            all.push(data(
                0,
                Message::Commit {
                    end_lsn: Lsn(commit + 10),
                    time: 0,
                },
            ));
        }

        all
    }

    #[test]
    fn each_change_is_delivered_once_wherever_two_connections_end() {
        let is_data = |one: &Received| matches!(one, Received::Data { .. });
        let whole = log(Lsn(0));
        for first in 0..=whole.len() {
            for second in 0..=whole.len() {
                let mut bookmark = Bookmark::default();
                let mut delivered = Vec::new();
                for count in [first, second, usize::MAX] {
                    let sent = log(bookmark.resume).into_iter().take(count);
                    delivered.extend(sent.filter(|one| bookmark.admit(one).unwrap()).filter(is_data));
                }

                // Ignore a repeated table announcement before the next change, which is allowed.
                delivered.dedup_by(|a, b| {
                    a == b
                        && matches!(
                            a,
                            Received::Data {
                                message: Message::Type { .. },
                                ..
                            }
                        )
                });
                assert!(
                    delivered.iter().eq(whole.iter().filter(|one| is_data(one))),
                    "{first} {second}"
                );
            }
        }
    }

    #[test]
    fn another_transaction_cannot_continue_the_open_one() {
        let mut bookmark = Bookmark::default();
        bookmark.admit(&log(Lsn(0))[1]).unwrap();
        assert!(bookmark.admit(&log(Lsn(60))[2]).is_err());
    }
}
