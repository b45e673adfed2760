//! Tables whose rows may have changed without events. The offset keeps each table with the time of its latest change,
//! because only the control plane knows whether the copy has been verified since then.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::json;
use towpath_cdc::auto_backfill::incomplete_copy;
use towpath_cdc::validation::listed;
use towpath_connect::{Finding, Gap, GapScope, OffsetMap, OffsetValue, Result};

use crate::stored;

/// The most tables that are listed. Further ones share the entry [`OTHERS`], which is a gap of the whole connector.
const MAX_TABLES: usize = 500;
/// The entry for the tables beyond the limit. It has no dot, so it cannot equal a qualified name.
const OTHERS: &str = "other tables";

#[derive(Default)]
pub(crate) struct StaleTables {
    times: BTreeMap<String, i64>,
    field: Option<OffsetValue>,
}

impl StaleTables {
    pub(crate) fn from_offset(offset: &OffsetMap, key: &str) -> Result<Self> {
        let times = stored::parse(offset, key, |text| serde_json::from_str(text).ok())?;
        Ok(Self {
            times: times.unwrap_or_default(),
            field: offset.get(key).cloned(),
        })
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap, key: &'static str) {
        if let Some(value) = &self.field {
            offset.insert_static(key, value.clone());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    pub(crate) fn may_contain(&self, name: &str) -> bool {
        self.times.contains_key(name) || self.times.contains_key(OTHERS)
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.times.keys().cloned().collect()
    }

    pub(crate) fn latest(&self) -> i64 {
        self.times.values().copied().max().unwrap_or_default()
    }

    pub(crate) fn extend(&mut self, tables: impl IntoIterator<Item = (String, i64)>) {
        for (name, time) in tables {
            let has_room = self.times.len() < MAX_TABLES || self.times.contains_key(&name);
            let latest = self
                .times
                .entry(if has_room { name } else { OTHERS.to_owned() })
                .or_default();
            *latest = time.max(*latest);
        }
        self.refresh();
    }

    /// Notes a change of these tables now. Its time is later than all others, so that it counts as a new gap.
    pub(crate) fn mark(&mut self, names: impl IntoIterator<Item = String>) {
        let now = towpath_clock::now_ms().max(self.latest().saturating_add(1));
        self.extend(names.into_iter().map(|name| (name, now)));
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&str, i64) -> bool) {
        self.times
            .retain(|name, time| name == OTHERS || is_kept(name, *time));
        self.refresh();
    }

    fn refresh(&mut self) {
        self.field = (!self.is_empty()).then(|| json!(self.times).to_string().as_str().into());
    }

    /// Returns a finding that lists the tables, most recently changed first. The control plane inserts the commands
    /// that repair them before `advice`.
    pub(crate) fn finding(&self, cause: &'static str, reason: &str, advice: &str) -> Option<Finding> {
        if self.is_empty() {
            return None;
        }

        let mut names: Vec<_> = self.times.keys().cloned().collect();
        names.sort_by_key(|name| Reverse(self.times[name]));
        let gaps = self.times.iter().map(|(name, time)| {
            let scope = if name == OTHERS {
                GapScope::Connector
            } else {
                GapScope::Table(name.clone())
            };
            Gap::new(scope, time.to_string())
        });

        let message = format!("the copies of {} may be stale, because {reason}", listed(&names));
        Some(
            incomplete_copy(message, advice)
                .with_tracked_gaps(cause, gaps)
                .needing_resync(),
        )
    }
}
