//! Warns about columns that changes lack: parts of the record key, large values, and those outside a column list.

use std::collections::{BTreeSet, HashMap};

use towpath_cdc::modes::FailureMode;
use towpath_cdc::validation::{MAX_LISTED, listed};
use towpath_cdc::{Operation, TableId};
use towpath_connect::{Finding, FindingKind, Result, Severity};
use towpath_postgres_types::{Described, KeyFlaw, list_tables};
use towpath_postgres_wire::Connection;

use super::advice::full_identity;
use super::identity::Identities;
use super::publication::Publication;
use super::tables::Table;
use super::{Findings, names};
use crate::catalog::unpublished::{Unpublished, unpublished_columns};
use crate::debezium::record_key;
use crate::server::database::{joined, parsed};
use crate::settings::{Settings, UnreliableKeyMode};

const KEY_COLUMNS: &str = "message.key.columns";

struct Columns<'a> {
    settings: &'a Settings,
    publication: &'a Publication<'a>,
    identities: &'a Identities<'a>,
    /// The captured tables.
    described: HashMap<TableId, Described>,
    unpublished: Vec<Unpublished>,
    /// The columns with `STORAGE PLAIN`, whose values are never omitted.
    inline: BTreeSet<(u32, String)>,
}

pub(super) async fn check(
    connection: &mut Connection,
    publication: &Publication<'_>,
    identities: &Identities<'_>,
    findings: &mut Findings,
) -> Result<()> {
    let settings = publication.settings;
    let mut tables = list_tables(connection).await?;
    let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
    tables.retain(|table| settings.captures(&table.id));
    let described = settings
        .new_catalog()
        .describe_tables(connection, &tables)
        .await?;

    let sql = format!(
        "SELECT attrelid, attname FROM pg_catalog.pg_attribute WHERE attrelid = ANY ('{{{}}}') AND attlen = -1 \
         AND attstorage = 'p'",
        joined(oids.iter().map(u32::to_string))
    );
    let inline = connection.query(&sql).await?;
    let unpublished = unpublished_columns(connection, settings, &oids).await?;

    let columns = Columns {
        settings,
        publication,
        identities,
        described: described
            .into_iter()
            .map(|one| (one.table.id.clone(), one))
            .collect(),
        unpublished,
        inline: inline
            .iter()
            .filter_map(|row| parsed(row, 0).zip(parsed(row, 1)))
            .collect(),
    };

    columns.check_keys(findings);
    columns.check_old_keys(findings);
    columns.check_placeholders(findings);
    columns.check_column_lists(findings);
    columns.check_types(findings);
    Ok(())
}

impl<'a> Columns<'a> {
    fn captured(&self) -> Vec<(&'a Table, &Described)> {
        let tables = self.publication.tables.matching(&|table| table.is_captured);
        let tables = tables.into_iter();
        tables
            .filter_map(|table| Some((table, self.described.get(&table.id)?)))
            .collect()
    }

    /// The tables and partitions whose updates or deletes are captured, each with the table that their records describe.
    fn tables_with_captured_changes(&self) -> Vec<(&'a Table, &Described)> {
        let tables = self.publication.tables_needing_identity().into_iter();
        let described = |table| self.described.get(&self.publication.sender(table).id);
        tables
            .filter_map(|table| Some((table, described(table)?)))
            .collect()
    }

    fn key_names<'d>(&self, described: &'d Described) -> Vec<&'d str> {
        let key = self.settings.common.filters.key_of(&described.table).into_iter();
        key.map(|index| described.table.columns[index].name.as_str())
            .collect()
    }

    /// The columns that the changes of a table lack. A partition has the column list of the table that it is sent as.
    fn unpublished(&self, table: &'a Table) -> impl Iterator<Item = &Unpublished> {
        let sender = self.publication.sender(table).oid;
        self.unpublished
            .iter()
            .filter(move |column| column.table == sender)
    }

    fn check_keys(&self, findings: &mut Findings) {
        let describe = |(table, described): (&'a Table, &Described)| {
            if record_key::flaw(described, &self.settings.common.filters) == Some(KeyFlaw::Partial) {
                return Some(record_key::describe_partial(&described.table));
            }
            let key = self.key_names(described);
            let column = self
                .unpublished(table)
                .find(|one| key.contains(&one.column.as_str()))?;
            Some(record_key::describe_unpublished(&described.table, column))
        };
        let consequence = match self.settings.on_unreliable_key {
            UnreliableKeyMode::Allow => "",
            UnreliableKeyMode::Fail | UnreliableKeyMode::SkipDelete => {
                ". Until then, the table fails the task"
            }
        };
        for description in self.captured().into_iter().filter_map(describe).take(MAX_LISTED) {
            findings.warning(KEY_COLUMNS, description + consequence);
        }
    }

    fn check_old_keys(&self, findings: &mut Findings) {
        if self
            .settings
            .common
            .skipped_operations
            .contains(&Operation::Delete)
        {
            return;
        }

        let lacks_key = |(table, described): &(&Table, &Described)| {
            let mut key = self.key_names(described).into_iter();
            key.any(|column| self.identities.omits(table, column))
        };
        let affected = self.tables_with_captured_changes().into_iter().filter(lacks_key);
        let affected: Vec<_> = affected.map(|(table, _)| table).collect();
        if affected.is_empty() {
            return;
        }

        let delete = match self.settings.on_unreliable_key {
            UnreliableKeyMode::Fail => "fails the task",
            UnreliableKeyMode::SkipDelete => "is skipped",
            UnreliableKeyMode::Allow => "gets a wrong key",
        };
        let message = format!(
            "the replica identity of these tables lacks a column of the record key, so a delete {delete}, and an update \
             of that column does not delete the old key: {}; {}, or name the identity's columns in `{KEY_COLUMNS}`",
            names(&affected),
            full_identity(&affected, self.publication.tables)
        );
        findings.warning(KEY_COLUMNS, message);
    }

    fn check_placeholders(&self, findings: &mut Findings) {
        let common = &self.settings.common;
        let reads_values =
            common.auto_backfill.is_some() || common.modes.on_conversion_failure == FailureMode::Fail;
        if reads_values || common.skipped_operations.contains(&Operation::Update) {
            return;
        }

        let reselect = common
            .reselect
            .as_ref()
            .filter(|reselect| reselect.reads_unavailable);
        let mut tables = Vec::new();
        let mut columns = BTreeSet::new();
        for (table, described) in self.tables_with_captured_changes() {
            let id = &described.table.id;
            let is_lost = |name: &&String| {
                self.identities.omits(table, name)
                    && common.filters.admits_column(id, name)
                    && !reselect.is_some_and(|reselect| reselect.admits(id, name))
                    && !self.inline.contains(&(table.oid, (*name).clone()))
                    && self.unpublished(table).all(|one| one.column != **name)
            };
            let all = described.table.columns.iter().zip(&described.converters);
            let lacking = all.filter(|(_, converter)| converter.lacks_placeholder());
            let lost: Vec<_> = lacking.map(|(column, _)| &column.name).filter(is_lost).collect();
            tables.extend((!lost.is_empty()).then_some(table));
            columns.extend(lost.into_iter().map(|name| format!("{id}.{name}")));
        }

        if !tables.is_empty() {
            let message = format!(
                "the types of these columns have no placeholder, so a large (TOAST) value that an update does not change \
                 becomes null, or fails the task if the column is required: {}; {}, or remove \
                 `event.converting.failure.handling.mode`",
                listed(&columns.into_iter().collect::<Vec<_>>()),
                full_identity(&tables, self.publication.tables)
            );
            findings.warning("unavailable.value.placeholder", message);
        }
    }

    fn check_types(&self, findings: &mut Findings) {
        let mut omitted = Vec::new();
        for (table, described) in self.captured() {
            let columns = described.table.columns.iter().filter(|column| {
                column.schema.is_none()
                    && self
                        .settings
                        .common
                        .filters
                        .admits_column(&table.id, &column.name)
            });
            omitted.extend(columns.map(|column| format!("{}.{}", table.id, column.name)));
        }
        if !omitted.is_empty() {
            let message = format!(
                "these columns have unsupported types, so records omit them: {}",
                listed(&omitted)
            );
            let fix = "set `include.unknown.datatypes=true` to get their bytes, remove that key to get their text, or exclude \
                       the columns";
            let finding = Finding::new(FindingKind::Setting, Severity::Notice, message, fix);
            findings.running_only(finding.with_key("include.unknown.datatypes"));
        }
    }

    fn check_column_lists(&self, findings: &mut Findings) {
        let mut exposed = Vec::new();
        for (table, _) in self.captured() {
            let admits = |one: &&Unpublished| {
                !one.is_generated && self.settings.common.filters.admits_column(&table.id, &one.column)
            };
            let columns = self.unpublished(table).filter(admits);
            exposed.extend(columns.map(|one| format!("{}.{}", table.id, one.column)));
        }
        if !exposed.is_empty() {
            let message = format!(
                "the publication's column lists omit these columns, but snapshots and backfills send them: {}; exclude \
                 them with `column.exclude.list` or `column.include.list`",
                listed(&exposed)
            );
            findings.warning("column.exclude.list", message);
        }
    }
}
