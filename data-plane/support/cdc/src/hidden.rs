//! Keeps a column hidden after it, or its table, is renamed. `column.exclude.list` and the masks match names, so a
//! renamed column is matched by its earlier name too, until that rule is removed. The offset stores those names.
//! An ordered copy stores a [`Mark`] with each column instead.

mod marks;
mod named;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use serde::{Deserialize, Serialize};
use towpath_connect::{ConfigMap, Finding, FindingKind, OffsetMap, OffsetValue, Severity};
use towpath_connector_kit::SettingError;

pub use self::marks::{ALLOW_KEY, Hiding, Mark, Ruling, update_marks};
pub use self::named::NamedColumns;
use crate::TableId;
use crate::filter::Patterns;
use crate::validation::listed;

const FIELD: &str = "towpath_hidden_columns";
/// Keeps the field within a quarter of the 1 MiB that an offset may have.
const MAX_IDS: usize = 4_000;

/// The hidden columns of one connector. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct HiddenColumns(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    rules: Vec<Patterns>,
    state: RwLock<State>,
}

/// All names are qualified, as rules match them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    /// The name by which a rule matches a column, by the database's ID of that column.
    ids: BTreeMap<String, String>,
    /// The same, by the later names of the column.
    renamed: BTreeMap<String, String>,
    /// The names in `renamed` that may belong to other columns.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    guessed: BTreeSet<String>,
    /// The JSON of the other fields, or `None` if it is outdated.
    #[serde(skip)]
    json: Option<OffsetValue>,
}

/// A table's name and columns at one time.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    pub table: &'a TableId,
    pub columns: &'a [&'a str],
}

fn hides_columns(key: &str) -> bool {
    key == "column.exclude.list"
        || (key.starts_with("column.mask.") && key != ALLOW_KEY)
        || key.starts_with("column.truncate.")
}

impl HiddenColumns {
    pub(crate) fn read(config: &ConfigMap) -> Result<Self, SettingError> {
        let rules = config.iter().filter(|(key, _)| hides_columns(key));
        let rules = rules.map(|(key, list)| Patterns::parse(key, list.unwrap_or_default()));
        let rules: Vec<Patterns> = rules.collect::<Result<_, _>>()?;

        // An ordered copy stores the hidden columns with its tables.
        let is_needed = rules.iter().any(|rule| !rule.is_empty()) && !config.is_ordered_copy();
        Ok(Self(is_needed.then(|| {
            Arc::new(Shared {
                rules,
                state: RwLock::default(),
            })
        })))
    }

    /// Whether any rule hides columns.
    pub fn has_rules(&self) -> bool {
        self.0.is_some()
    }

    /// The name by which a rule has matched this column, if the column has been renamed since.
    pub(crate) fn earlier_name(&self, name: &str) -> Option<String> {
        self.0.as_ref()?.read().renamed.get(name).cloned()
    }

    pub(crate) fn renamed_count(&self) -> usize {
        self.0.as_ref().map_or(0, |shared| shared.read().renamed.len())
    }

    /// Notes the current name of the column that the database identifies by `id`.
    pub fn observe(&self, id: impl FnOnce() -> String, table: &TableId, column: &str) {
        let Some(shared) = &self.0 else { return };
        let id = id();
        let name = format!("{table}.{column}");

        let earlier = shared.read().ids.get(&id).cloned();
        if let Some(earlier) = &earlier {
            shared.rename(earlier, name.clone());
        }
        if let Some(ruled) = shared
            .ruled_name(name)
            .filter(|ruled| Some(ruled) != earlier.as_ref())
        {
            shared.change(|state| {
                if state.ids.len() < MAX_IDS {
                    state.ids.insert(id, ruled);
                }
            });
        }
    }

    /// Follows a table from one definition to another, without IDs. If a hidden column is gone, the new column in its
    /// place is hidden, or else every new column, because it may have been renamed to any of them.
    pub fn follow(&self, old: Names<'_>, new: Names<'_>) {
        let Some(shared) = &self.0 else { return };
        let is_new = |column: &&str| !old.columns.contains(column);

        for (index, column) in old.columns.iter().enumerate() {
            let Some(ruled) = shared.ruled_name(format!("{}.{column}", old.table)) else {
                continue;
            };
            let successors = match new.columns.get(index) {
                _ if new.columns.contains(column) => vec![*column],
                Some(successor) if is_new(successor) => vec![*successor],
                _ => new.columns.iter().copied().filter(is_new).collect(),
            };
            for successor in &successors {
                let name = format!("{}.{successor}", new.table);
                if successors.len() == 1 {
                    shared.rename(&ruled, name);
                } else {
                    shared.guess(&ruled, name);
                }
            }
        }
    }

    /// Hides a column of a logged change if it can be a hidden column that was renamed and then dropped, so that its ID
    /// is unknown. `may_be` accepts the IDs that the column can have had.
    pub fn suspect(&self, logged: Names<'_>, column: &str, may_be: impl Fn(&str) -> bool) {
        let Some(shared) = &self.0 else { return };
        let qualified = |column: &str| format!("{}.{column}", logged.table);
        let present = logged
            .columns
            .iter()
            .filter_map(|column| shared.ruled_name(qualified(column)));
        let present: Vec<String> = present.collect();

        let mut missing = shared.read().ids.clone();
        missing.retain(|id, ruled| may_be(id) && !present.contains(ruled));
        for ruled in missing.values() {
            shared.guess(ruled, qualified(column));
        }
    }

    /// Adds what an offset has stored, apart from the columns whose rules have been removed or updated.
    pub(crate) fn restore(&self, offset: &OffsetMap) {
        let (Some(shared), Some(OffsetValue::String(json))) = (&self.0, offset.get(FIELD)) else {
            return;
        };
        let mut stored: State = serde_json::from_str(json).unwrap_or_default();
        stored.ids.retain(|_, ruled| shared.matches(ruled));
        stored.renamed.retain(|name, ruled| !shared.covers(name, ruled));
        stored.guessed.retain(|name| stored.renamed.contains_key(name));

        shared.change(|state| {
            state.ids.extend(stored.ids);
            state.renamed.extend(stored.renamed);
            state.guessed.extend(stored.guessed);
        });
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        let Some(shared) = &self.0 else { return };
        let mut state = shared.state.write().unwrap_or_else(PoisonError::into_inner);
        if state.json.is_none() && !(state.ids.is_empty() && state.renamed.is_empty()) {
            state.json = serde_json::to_string(&*state)
                .ok()
                .map(|json| json.as_str().into());
        }
        if let Some(json) = &state.json {
            offset.insert_static(FIELD, json.clone());
        }
    }

    /// Asks for the new names in the configuration, because a reset of the offsets forgets the earlier ones. Only a guess
    /// degrades the connector, because it can hide a column that the user wants.
    pub(crate) fn finding(&self) -> Option<Finding> {
        let state = self.0.as_ref()?.read();
        let renamed = state.renamed.iter();
        let renamed = renamed.filter(|(name, _)| state.guessed.is_empty() || state.guessed.contains(*name));
        let renamed: Vec<_> = renamed
            .map(|(name, ruled)| format!("{name} (was {ruled})"))
            .collect();
        if renamed.is_empty() {
            return None;
        }

        let (severity, cause) = if state.guessed.is_empty() {
            (
                Severity::Notice,
                "by their earlier names, which a reset of the offsets forgets",
            )
        } else {
            (
                Severity::Degraded,
                "because each of them may be a hidden column with a new name",
            )
        };
        let message = format!("these columns are hidden {cause}: {}", listed(&renamed));
        let fix = "in `column.exclude.list` or the mask, replace the earlier names with those of the columns to hide";
        Some(Finding::new(FindingKind::Setting, severity, message, fix))
    }
}

impl Shared {
    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut state);
        state.json = None;
    }

    fn matches(&self, name: &str) -> bool {
        self.rules.iter().any(|rule| rule.matches(name))
    }

    /// Whether every rule that matches `ruled` also matches `name`. Any one rule is not enough, because a truncation of all
    /// columns would then replace an exclusion.
    fn covers(&self, name: &str, ruled: &str) -> bool {
        self.rules
            .iter()
            .all(|rule| !rule.matches(ruled) || rule.matches(name))
    }

    /// The name by which a rule matches the column: an earlier one, or else its own.
    fn ruled_name(&self, name: String) -> Option<String> {
        let earlier = self.read().renamed.get(&name).cloned();
        earlier.or_else(|| self.matches(&name).then_some(name))
    }

    /// Applies the rules of `ruled` to `name`, and returns whether they did not apply yet.
    fn rename(&self, ruled: &str, name: String) -> bool {
        let earlier = self.read().renamed.get(&name).cloned();
        let is_covered =
            self.covers(&name, ruled) || earlier.is_some_and(|earlier| self.covers(&earlier, ruled));
        if !is_covered {
            self.change(|state| state.renamed.extend([(name, ruled.to_owned())]));
        }
        !is_covered
    }

    fn guess(&self, ruled: &str, name: String) {
        if self.rename(ruled, name.clone()) {
            self.change(|state| state.guessed.extend([name]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hiding(list: &str) -> HiddenColumns {
        HiddenColumns::read(&ConfigMap::from_iter([("column.exclude.list", list)])).unwrap()
    }

    fn table(name: &str) -> TableId {
        TableId {
            namespace: "app".to_owned(),
            name: name.to_owned(),
        }
    }

    fn restarted(hidden: &HiddenColumns, list: &str) -> HiddenColumns {
        let mut offset = OffsetMap::new();
        hidden.store(&mut offset);
        let next = hiding(list);
        next.restore(&offset);
        next
    }

    #[test]
    fn column_that_is_renamed_during_a_stop_is_hidden_until_its_rule_is_removed() {
        let first = hiding("app.users.pin");
        first.observe(|| "1.2".to_owned(), &table("users"), "pin");

        let second = restarted(&first, "app.users.pin");
        second.observe(|| "1.2".to_owned(), &table("people"), "code");
        second.observe(|| "1.3".to_owned(), &table("people"), "name");
        assert_eq!(second.earlier_name("app.people.code").unwrap(), "app.users.pin");
        assert_eq!(second.earlier_name("app.people.name"), None);
        let finding = second.finding().unwrap();
        assert!(finding.message.ends_with("app.people.code (was app.users.pin)"));
        assert_eq!(finding.severity, Severity::Notice);

        for (list, is_renamed) in [
            ("app.users.pin,app.x.y", true),
            ("app.users.pin,app.people.code", false),
            ("app.x.y", false),
        ] {
            let third = restarted(&second, list);
            assert_eq!(
                third.earlier_name("app.people.code").is_some(),
                is_renamed,
                "{list}"
            );
            assert_eq!(third.finding().is_some(), is_renamed, "{list}");
        }
    }

    #[test]
    fn columns_that_can_have_replaced_a_hidden_one_are_hidden() {
        let users = &table("users");
        for (columns, expected) in [
            (&["id", "code", "name", "age"][..], &["code"][..]),
            (&["id", "name", "code", "age"], &["code", "age"]),
            (&["id", "age", "pin", "name"], &[]),
            (&["id", "name"], &[]),
        ] {
            let hidden = hiding("app.users.pin");
            let old = Names {
                table: users,
                columns: &["id", "pin", "name"],
            };
            hidden.follow(
                old,
                Names {
                    table: users,
                    columns,
                },
            );

            let is_renamed = |column: &&str| hidden.earlier_name(&format!("app.users.{column}")).is_some();
            assert_eq!(
                Vec::from_iter(columns.iter().copied().filter(is_renamed)),
                expected
            );
            let finding = restarted(&hidden, "app.users.pin").finding();
            let is_degraded = finding.is_some_and(|finding| finding.severity == Severity::Degraded);
            assert_eq!(is_degraded, expected.len() > 1, "{columns:?}");
        }
    }
}
