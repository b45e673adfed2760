//! What the nodes of release 0.1.7 need during a rolling upgrade.

use serde::{Deserialize, Serialize, Serializer};

/// The flags that 0.1.7 expects in each answer to a poll. As the leader, it stops using a feature whose flag a member
/// omits. This release always sends them, and ignores those that it receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(crate) struct Capabilities {}

impl Serialize for Capabilities {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let flags = [
            "reads_parts",
            "keeps_events",
            "keeps_history",
            "keeps_runs",
            "keeps_user_state",
            "keeps_verifications",
            "keeps_losses",
        ];
        serializer.collect_map(flags.map(|flag| (flag, true)))
    }
}
