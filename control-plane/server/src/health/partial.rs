//! Tracks how long each verdict has been partial, so that missing evidence never counts as health for long.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;
use towpath_types::ConnectorName;

use super::verdict::PARTIAL_TIMEOUT;
use crate::clock::now_ms;

/// The interval between searches of all connectors, which are costly in a large cluster. In between, only the partial
/// verdicts are checked.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct PartialVerdicts {
    /// When each verdict was first seen partial, on both clocks.
    since: BTreeMap<ConnectorName, (Instant, u64)>,
    searched_at: Option<Instant>,
}

impl PartialVerdicts {
    /// Checks the verdicts, and returns those that are overdue, each with the time at which it became partial.
    pub(super) fn update<'a>(
        &mut self,
        connectors: impl Iterator<Item = &'a ConnectorName>,
        is_partial: impl Fn(&ConnectorName) -> bool,
    ) -> BTreeMap<ConnectorName, u64> {
        self.since.retain(|name, _| is_partial(name));

        if self.searched_at.is_none_or(|at| at.elapsed() >= SEARCH_INTERVAL) {
            self.searched_at = Some(Instant::now());
            for name in connectors {
                if !self.since.contains_key(name) && is_partial(name) {
                    self.since.insert(name.clone(), (Instant::now(), now_ms()));
                }
            }
        }

        let overdue = self
            .since
            .iter()
            .filter(|(_, (at, _))| at.elapsed() >= PARTIAL_TIMEOUT);
        overdue.map(|(name, (_, at_ms))| (name.clone(), *at_ms)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_uninterrupted_partial_verdict_becomes_overdue() {
        let name = ConnectorName::new("c").unwrap();
        let mut verdicts = PartialVerdicts::default();
        let mut overdue = Vec::new();

        // The verdict is complete in two single seconds.
        for second in 0..130 {
            let found = verdicts.update([&name].into_iter(), |_| ![55, 123].contains(&second));
            overdue.extend(found.contains_key(&name).then_some(second));
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(overdue, [120, 121, 122]);
    }
}
