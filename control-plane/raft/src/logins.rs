//! Tracks which members ask their users for a login, so that a node without an access file is no way around the
//! others'. The polling task in `polling.rs` supplies the results.

use std::collections::BTreeSet;

use tokio::sync::watch;

#[derive(Debug)]
pub struct GroupLogins {
    is_required_here: bool,
    /// The other members that require logins. `None` while their first answers are awaited.
    others: watch::Sender<Option<BTreeSet<u64>>>,
}

impl Default for GroupLogins {
    fn default() -> Self {
        Self {
            is_required_here: false,
            others: watch::Sender::new(Some(BTreeSet::new())),
        }
    }
}

impl GroupLogins {
    /// Creates the state of a node that has an access file.
    pub fn required_here() -> Self {
        Self {
            is_required_here: true,
            ..Self::default()
        }
    }

    /// Returns another member that requires logins. Waits until each has been asked once.
    pub async fn other_member(&self) -> Option<u64> {
        let mut others = self.others.subscribe();
        let known = others.wait_for(Option::is_some).await.ok()?;
        known.as_ref()?.first().copied()
    }

    pub(crate) fn is_required_here(&self) -> bool {
        self.is_required_here
    }

    pub(crate) fn expect_answers(&self) {
        self.others.send_replace(None);
    }

    /// Records each member's answer. A member that has not answered keeps its last one.
    pub(crate) fn note(&self, answers: impl Iterator<Item = (u64, Option<bool>)>) {
        self.others.send_modify(|others| {
            let before = others.take().unwrap_or_default();
            let requiring = answers.filter(|(node, answer)| answer.unwrap_or_else(|| before.contains(node)));
            *others = Some(requiring.map(|(node, _)| node).collect());
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn member_requires_logins_until_it_says_otherwise_or_leaves() {
        let logins = GroupLogins::default();
        logins.expect_answers();
        assert_eq!(logins.other_member().now_or_never(), None);

        for (answers, expected) in [
            (vec![(2, Some(false)), (3, None)], None),
            (vec![(2, Some(true)), (3, Some(true))], Some(2)),
            (vec![(2, Some(false)), (3, None)], Some(3)),
            (vec![(2, Some(false))], None),
        ] {
            logins.note(answers.into_iter());
            assert_eq!(logins.other_member().now_or_never(), Some(expected));
        }
    }
}
