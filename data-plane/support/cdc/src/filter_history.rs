//! Detects the tables that a filter change has added after the initial snapshot. They are *unread*: their existing rows
//! are missing from the topics until a backfill has read them. `auto.backfill=true` finds such tables itself. A table that
//! is already unread stays unread, whatever the settings are.
//!
//! The offset at the end of each batch stores the filters and the available tables. No table is reported for an offset
//! that lacks them, such as Debezium's.

use std::collections::{BTreeMap, BTreeSet};

use towpath_connect::{ConfigMap, Finding, FindingKind, OffsetMap, OffsetValue, Severity};

use crate::filter::{Patterns, Selection};
use crate::requests::{Requests, UNREAD};
use crate::snapshot::{Progress, select_tables};
use crate::validation::{MAX_LISTED, ServerFindings, listed};
use crate::{CommonSettings, CommonState, SnapshotSettings, SnapshotWhen, TableId};

const FILTERS: &str = "towpath_table_filters";
const KNOWN_TABLES: &str = "towpath_known_tables";
/// The offset field that is set while the initial snapshot has matched no table, and no row has been emitted since.
const EMPTY_SNAPSHOT: &str = "towpath_empty_snapshot";
/// The maximum size of the stored filters. Longer filters are not stored, because every offset commit would repeat
/// them.
const MAX_FILTER_BYTES: usize = 16 << 10;
/// The maximum number of added tables that are checked for rows and remembered.
pub(crate) const MAX_ADDED_TABLES: usize = 1000;

#[derive(Debug, Default)]
pub struct FilterHistory {
    connector: String,
    snapshot: Option<SnapshotSettings>,
    /// The server's findings, which list the available tables. `None` if those are not stored.
    server: Option<ServerFindings>,
    /// The current filters as JSON. `None` if they are not stored.
    filters: Option<OffsetValue>,
    /// The filters for namespaces and for tables in the stored offset, if they have changed since.
    earlier: Option<[Selection; 2]>,
    /// The tables that the stored offset reports.
    unread: BTreeSet<String>,
    is_snapshot_empty: bool,
    /// Whether the stored offset was written after a completed snapshot that matched no table, and before any row was
    /// emitted.
    follows_empty_snapshot: bool,
    /// See [`Self::with_hidden_tables`].
    is_all_unread: bool,
    /// The unread tables that may merely be new, by name. They are stored in the offset, but not reported yet.
    undecided: BTreeMap<String, TableId>,
}

impl FilterHistory {
    /// Restores the history from the `stored` offset. `namespace` is `schema` or `database`. Marks the initial snapshot
    /// in `stored` as unfinished if it matched no table and the filters have changed. Repeating that snapshot is safe,
    /// because the connector has not emitted any row.
    pub fn restore(
        connector: &str,
        config: &ConfigMap,
        namespace: &str,
        settings: &CommonSettings,
        server: &ServerFindings,
        stored: &mut Option<OffsetMap>,
    ) -> Self {
        if !reports_unread(settings) {
            let unread = stored.as_ref().and_then(|stored| field(stored, UNREAD));
            return Self {
                connector: connector.to_owned(),
                snapshot: Some(settings.snapshot.clone()),
                unread: unread.unwrap_or_default(),
                ..Self::default()
            };
        }

        let keys =
            [namespace, "table"].map(|name| ["include", "exclude"].map(|kind| format!("{name}.{kind}.list")));
        let entry = |key: &String| Some((key.clone(), config.get(key)?.trim().to_owned()));
        let mut current: BTreeMap<String, String> = keys.iter().flatten().filter_map(entry).collect();
        current.retain(|_, list| !list.is_empty());
        // Store nothing if there are no filters, because every table is then captured and no later change can add one.
        let json = serde_json::to_string(&current).ok();
        let json = json.filter(|json| !current.is_empty() && json.len() <= MAX_FILTER_BYTES);

        let mut history = Self {
            connector: connector.to_owned(),
            snapshot: Some(settings.snapshot.clone()),
            server: Some(server.clone()),
            filters: json.map(|json| json.as_str().into()),
            is_snapshot_empty: server.has_no_table(),
            ..Self::default()
        };

        let Some(stored) = stored else { return history };
        let earlier =
            field::<BTreeMap<String, String>>(stored, FILTERS).filter(|earlier| *earlier != current);
        let was_empty = stored.get(EMPTY_SNAPSHOT).is_some();
        if was_empty && earlier.is_some() {
            tracing::info!("the initial snapshot matched no table, so it is repeated with the new filters");
            Progress::mark(settings.modes.release, stored);
            return history;
        }

        history.is_snapshot_empty = was_empty;
        // Ignore the earlier filters if the snapshot is unfinished, because it continues with the current filters.
        if Progress::from_offset(stored).is_none() {
            history.earlier = earlier.and_then(|earlier| selections(&earlier, &keys));
            history.unread = field(stored, UNREAD).unwrap_or_default();
            history.follows_empty_snapshot = was_empty;
            if let Some(OffsetValue::String(tables)) = stored.get(KNOWN_TABLES) {
                server.restore_tables(tables);
            }
        }
        history
    }

    /// Treats every table as unread after an empty snapshot. Use this for a server that hides the tables on which the
    /// user has no privilege. The snapshot is not repeated, because that could skip the logged changes of a table that
    /// is merely new.
    #[must_use]
    pub fn with_hidden_tables(mut self) -> Self {
        self.is_all_unread = self.follows_empty_snapshot;
        self
    }

    /// Whether [`Self::unread_tables`] can return any table.
    pub fn may_have_unread_tables(&self) -> bool {
        self.is_all_unread || self.earlier.is_some() || !self.unread.is_empty()
    }

    /// Returns the captured `tables` that no snapshot has read. The caller passes the non-empty ones to
    /// [`Requests::add_unread`].
    pub fn unread_tables(&self, tables: Vec<TableId>, settings: &CommonSettings) -> Vec<TableId> {
        let is_stored = |id: &TableId| self.unread.contains(&id.to_string());
        let (mut unread, mut others): (Vec<_>, Vec<_>) = tables.into_iter().partition(is_stored);
        others.retain(|id| {
            let name = id.to_string();
            let is_added = |[namespaces, names]: &[Selection; 2]| {
                !(namespaces.admits(&id.namespace) && names.admits(&name))
            };
            self.is_all_unread || self.earlier.as_ref().is_some_and(is_added)
        });
        unread.extend(Self::reportable(others, settings));
        unread
    }

    /// Returns the `unread` tables that the filters have added since the stored offset. Only these are backfilled by
    /// default, because the user may have declined or canceled the backfill of the others.
    pub fn added_tables(&self, unread: &[TableId]) -> Vec<TableId> {
        let is_added = |id: &&TableId| !self.is_all_unread && !self.unread.contains(&id.to_string());
        unread.iter().filter(is_added).cloned().collect()
    }

    /// After an empty snapshot, delays the report of these unread tables until [`Self::forget_new_tables`] has decided.
    pub fn defer_report(&mut self, tables: Vec<TableId>) {
        if self.is_all_unread {
            self.undecided = tables.into_iter().map(|id| (id.to_string(), id)).collect();
            self.undecided.retain(|name, _| !self.unread.contains(name));
        }
    }

    /// Forgets the deferred tables whose creation appeared in the stream. The remaining ones are reported once the
    /// stream has caught up.
    pub fn forget_new_tables(
        &mut self,
        requests: &mut Requests,
        is_new: &dyn Fn(&TableId) -> bool,
        is_caught_up: bool,
    ) {
        if self.undecided.is_empty() {
            return;
        }
        requests.remove_unread(&|name| self.undecided.get(name).is_some_and(is_new));
        if is_caught_up {
            self.undecided.clear();
        }
    }

    /// Returns the unread `tables` whose existing rows the configuration asks for.
    pub fn reportable(mut tables: Vec<TableId>, settings: &CommonSettings) -> Vec<TableId> {
        if !reports_unread(settings) {
            return Vec::new();
        }
        select_tables(&mut tables, settings, |id| (id, 0));
        tables.truncate(MAX_ADDED_TABLES);
        tables
    }

    /// Adds the filters and the available tables to the offset at the end of a batch.
    pub fn store(&self, mut offset: OffsetMap, state: &CommonState) -> OffsetMap {
        if let Some(tables) = self.server.as_ref().and_then(ServerFindings::stored_tables) {
            offset.insert_static(KNOWN_TABLES, OffsetValue::String(tables));
        }
        if let Some(filters) = &self.filters {
            offset.insert_static(FILTERS, filters.clone());
            let counts = state.emitter.counts;
            if self.is_snapshot_empty && counts.read + counts.streamed == 0 {
                offset.insert_static(EMPTY_SNAPSHOT, OffsetValue::Boolean(true));
            }
        }
        offset
    }

    /// Reports the unread tables that still exist, until a snapshot has read them.
    pub fn finding(&self, requests: &Requests, server: &ServerFindings) -> Option<Finding> {
        let mut names: Vec<_> = requests.unread.names().iter().cloned().collect();
        names.retain(|name| !server.lacks_table(name) && !self.undecided.contains_key(name));
        if names.is_empty() {
            return None;
        }

        let message = format!(
            "the existing rows of {} have not been read, for example because they were not captured during the initial \
             snapshot, or a migration has changed them",
            listed(&names)
        );
        let finding = |fix: &str| {
            Finding::new(FindingKind::NeedsBackfill, Severity::Degraded, &message, fix)
                .with_tracked_gaps("unread", names.iter().map(|name| requests.unread.gap(name)))
        };

        let being_read = requests.tables_being_read();
        let unrequested = names.iter().filter(|name| !being_read.contains(name));
        let unrequested: Vec<_> = unrequested.take(MAX_LISTED).collect();
        let tables = Vec::from_iter(unrequested.iter().map(|name| shell_word(name))).join(" ");
        if tables.is_empty() {
            return Some(finding("keep the connector running until its backfill has ended").being_repaired());
        }

        let connector = shell_word(&self.connector);
        let is_restricted = |name: &&String| {
            self.snapshot
                .as_ref()
                .is_some_and(|snapshot| !snapshot.reads_all(name))
        };
        if unrequested.iter().any(is_restricted) {
            return Some(finding(&format!(
                "the snapshot settings exclude rows that a backfill would send. If all rows may be sent, run `kcctl \
                 backfill {connector} {tables}`. Otherwise select the rows with that command's `--where`, and then run \
                 `kcctl acknowledge {connector} {tables}`"
            )));
        }
        Some(finding(&format!(
            "run `kcctl backfill {connector} {tables}`; for a table without a key, first set `message.key.columns`, or \
             send a blocking snapshot signal instead. If you need only new changes, run `kcctl acknowledge {connector} \
             {tables}`"
        )))
    }
}

fn reports_unread(settings: &CommonSettings) -> bool {
    let mode = settings.snapshot.mode;
    mode.when == SnapshotWhen::Initially && mode.streams && settings.auto_backfill.is_none()
}

/// Parses a JSON field of the offset. A malformed field is ignored, because it is used only for reporting.
fn field<T: serde::de::DeserializeOwned>(offset: &OffsetMap, key: &str) -> Option<T> {
    match offset.get(key) {
        Some(OffsetValue::String(json)) => serde_json::from_str(json).ok(),
        _ => None,
    }
}

fn selections(filters: &BTreeMap<String, String>, keys: &[[String; 2]; 2]) -> Option<[Selection; 2]> {
    let patterns = |key: &String| Patterns::parse(key, filters.get(key).map_or("", String::as_str)).ok();
    let selection = |[include, exclude]: &[String; 2]| {
        Some(Selection {
            included: patterns(include)?,
            excluded: patterns(exclude)?,
        })
    };
    Some([selection(&keys[0])?, selection(&keys[1])?])
}

/// Quotes an argument of a printed command, if a shell needs that.
pub fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|letter| letter.is_alphanumeric() || "._-".contains(letter))
    {
        text.to_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
