//! Lists the database's tables, and checks that the captured ones can be streamed and read by a snapshot.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::{SnapshotWhen, TableId};
use towpath_connect::Severity;
use towpath_postgres_wire::{Connection, Error, Tuple};

use super::advice::{first_listed, grantable_role, missing_identities};
use super::server::Server;
use super::{Findings, USER, alter_each_sql, names, sql_list};
use crate::catalog::publication::LACKS_IDENTITY;
use crate::server::database::{is_true, joined, parsed};
use crate::settings::Settings;

const KEY: &str = "table.include.list";
const COLUMNS: &str = "c.oid, n.nspname, c.relname, format('%I.%I', n.nspname, c.relname), quote_ident(n.nspname), \
    (SELECT inhparent FROM pg_catalog.pg_inherits WHERE inhrelid = c.oid AND c.relispartition), \
    c.relkind = 'p', c.relpersistence = 'p', pg_has_role(c.relowner, 'USAGE'), has_schema_privilege(n.oid, 'USAGE'), \
    has_table_privilege(c.oid, 'SELECT'), row_security_active(c.oid), \
    (SELECT string_agg(inhparent::text, ',') FROM pg_catalog.pg_inherits WHERE inhrelid = c.oid AND NOT c.relispartition), \
    c.relrowsecurity, c.relkind = 'r' AND c.relhassubclass, \
    c.oid IN (SELECT prrelid FROM pg_catalog.pg_publication_rel r WHERE to_jsonb(r) ->> 'prattrs' IS NOT NULL)";
const TABLES: &str = "pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.relkind IN ('r', 'p') AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema' ORDER BY 2, 3";

pub(super) struct Table {
    pub(super) oid: u32,
    pub(super) id: TableId,
    /// The qualified name for SQL, with quotes only where they are needed.
    pub(super) quoted: String,
    quoted_schema: String,
    /// The partitioned table of which this is a partition.
    parent: Option<u32>,
    /// The tables in its `INHERITS` clause.
    inherits: Vec<u32>,
    pub(super) is_partitioned: bool,
    /// Whether changes are written to the WAL. No other table can be published.
    pub(super) is_logged: bool,
    pub(super) is_owned: bool,
    has_schema_usage: bool,
    has_select: bool,
    /// Whether row-level security applies to the connector's role.
    has_row_security: bool,
    /// Whether row-level security is enabled.
    pub(super) has_policies: bool,
    /// Whether other tables may inherit from this one.
    pub(super) has_children: bool,
    /// Whether any publication lists its columns.
    pub(super) has_column_list: bool,
    /// See [`LACKS_IDENTITY`].
    pub(super) lacks_identity: bool,
    /// See [`grantable_role`].
    pub(super) owner: Option<String>,
    pub(super) is_captured: bool,
}

impl Table {
    fn from_row(row: &Tuple, settings: &Settings) -> Option<Self> {
        let id = TableId {
            namespace: parsed(row, 1)?,
            name: parsed(row, 2)?,
        };
        Some(Self {
            oid: parsed(row, 0)?,
            quoted: parsed(row, 3)?,
            quoted_schema: parsed(row, 4)?,
            parent: parsed(row, 5),
            inherits: row
                .text(12)
                .unwrap_or_default()
                .split(',')
                .filter_map(|oid| oid.parse().ok())
                .collect(),
            is_partitioned: is_true(row, 6),
            is_logged: is_true(row, 7),
            is_owned: is_true(row, 8),
            has_schema_usage: is_true(row, 9),
            has_select: is_true(row, 10),
            has_row_security: is_true(row, 11),
            has_policies: is_true(row, 13),
            has_children: is_true(row, 14),
            has_column_list: is_true(row, 15),
            lacks_identity: is_true(row, 16),
            owner: parsed(row, 17),
            is_captured: settings.captures(&id),
            id,
        })
    }
}

/// All user tables, in name order.
pub(super) struct Tables {
    all: Vec<Table>,
    index_by_oid: BTreeMap<u32, usize>,
}

impl Tables {
    pub(super) async fn read(connection: &Connection, settings: &Settings) -> Result<Self, Error> {
        let owner = grantable_role("c.relowner");
        let sql = format!("SELECT {COLUMNS}, {LACKS_IDENTITY}, {owner} FROM {TABLES}");
        // Disable just-in-time compilation, which the estimated cost would trigger with thousands of tables.
        let no_jit = if connection.server_version() >= 110_000 {
            "SET LOCAL jit = off; "
        } else {
            ""
        };
        let rows = connection.pipelined(&format!("{no_jit}{sql}")).await?;
        let all: Vec<_> = rows
            .iter()
            .filter_map(|row| Table::from_row(row, settings))
            .collect();
        let index_by_oid = all.iter().map(|table| table.oid).zip(0..).collect();
        let mut tables = Self { all, index_by_oid };
        if settings.ordered.is_some() {
            tables.omit_excluded_partitions(settings);
        }
        Ok(tables)
    }

    fn omit_excluded_partitions(&mut self, settings: &Settings) {
        let is_excluded = |table: &Table| settings.common.filters.excludes_table(&table.id);
        for index in 0..self.all.len() {
            if self.with_ancestors(&self.all[index]).skip(1).any(is_excluded) {
                self.all[index].is_captured = false;
            }
        }
    }

    pub(super) fn matching(&self, condition: &dyn Fn(&Table) -> bool) -> Vec<&Table> {
        self.all.iter().filter(|table| condition(table)).collect()
    }

    /// The table, followed by the partitioned tables that contain it.
    pub(super) fn with_ancestors<'a>(&'a self, table: &'a Table) -> impl Iterator<Item = &'a Table> {
        std::iter::successors(Some(table), |table| self.get(table.parent?))
    }

    /// Whether the table is captured, or is a partition of a captured table and not excluded.
    pub(super) fn is_wanted(&self, table: &Table, settings: &Settings) -> bool {
        table.is_captured
            || (self.with_ancestors(table).any(|table| table.is_captured) && !settings.excludes(&table.id))
    }

    /// Whether `table.include.list` names the table or a partitioned table that contains it.
    pub(super) fn is_named(&self, table: &Table, settings: &Settings) -> bool {
        self.with_ancestors(table)
            .any(|table| settings.common.filters.names_table(&table.id))
    }

    pub(super) fn get(&self, oid: u32) -> Option<&Table> {
        self.all.get(*self.index_by_oid.get(&oid)?)
    }

    /// Warns about rows that a snapshot reads, but whose changes are never streamed.
    pub(super) fn check_streaming(&self, settings: &Settings, findings: &mut Findings) {
        let unlogged = self
            .matching(&|table| !table.is_logged && !table.is_partitioned && self.is_wanted(table, settings));
        if !unlogged.is_empty() {
            let message = format!(
                "the changes of unlogged tables cannot be captured: {}; run `{}{}`, or exclude the tables",
                names(&unlogged),
                missing_identities(first_listed(&unlogged), self),
                alter_each_sql(&unlogged, "SET LOGGED")
            );
            // Use the higher severity only for a table that is listed by name, because a pattern may match an unlogged
            // table only because it happens to be in the schema.
            let severity = if unlogged.iter().any(|table| self.is_named(table, settings)) {
                Severity::Degraded
            } else {
                Severity::Notice
            };
            findings.warning_with_severity(severity, KEY, message);
        }
        self.check_inheritance(settings, findings);
    }

    pub(super) fn check_inheritance(&self, settings: &Settings, findings: &mut Findings) {
        let is_captured = |oid: &u32| self.get(*oid).is_some_and(|table| table.is_captured);
        // Without `auto.backfill`, the parent's snapshot has the rows of an excluded table too.
        let is_omitted =
            |table: &Table| settings.common.auto_backfill.is_some() && settings.excludes(&table.id);
        let children = self.matching(&|table| {
            !table.is_captured && !is_omitted(table) && table.inherits.iter().any(is_captured)
        });
        if !children.is_empty() {
            let message = format!(
                "these tables inherit from a captured table, but their changes are sent under their own names, which \
                 the filters do not match: {}; add them to the filters",
                names(&children)
            );
            findings.warning(KEY, message);
        }
    }

    /// Warns about captured tables that inherit from other captured tables, because an ordered copy has no `INHERITS`.
    /// [`Self::check_inheritance`] reports the children that are not copied at all.
    pub(super) fn check_copied_parents(&self, findings: &mut Findings) {
        let captured = self.matching(&|table| table.is_captured);
        let inherited: BTreeSet<_> = captured.iter().flat_map(|table| &table.inherits).collect();
        let parents = self.matching(&|table| table.is_captured && inherited.contains(&table.oid));
        if !parents.is_empty() {
            let message = format!(
                "inheritance is not copied, so in the copy, a query of {} lacks the rows of inheriting tables; each of \
                 those has its own copy, so combine them with `UNION ALL`",
                names(&parents)
            );
            findings.validation_only(KEY, message);
        }
    }

    pub(super) async fn check_snapshot(
        &self,
        connection: &mut Connection,
        server: &Server,
        settings: &Settings,
        findings: &mut Findings,
    ) -> Result<(), Error> {
        let snapshot = &settings.common.snapshot;
        self.check_row_security(server, findings);

        // Decide whether a snapshot is certain to run. Validation cannot see offsets, but without a slot there is no
        // position from which the task could resume.
        let is_certain = match snapshot.mode.when {
            SnapshotWhen::Never => return Ok(()),
            SnapshotWhen::Always => true,
            SnapshotWhen::Initially => {
                snapshot.mode.streams && server.slot.is_none() && !settings.slot.is_dropped_on_stop
            }
        };

        let read = self.matching(&|table| {
            let name = table.id.to_string();
            let is_selected = snapshot.tables.is_empty() || snapshot.tables.matches(&name);
            table.is_captured && is_selected && !snapshot.overrides.contains_key(&name)
        });

        let role = &server.role;
        let schemas = read.iter().filter(|table| !table.has_schema_usage);
        let schemas: BTreeSet<String> = schemas.map(|table| table.quoted_schema.clone()).collect();
        if !schemas.is_empty() {
            let schemas = joined(schemas.into_iter());
            let message = format!(
                "a snapshot cannot use the schemas {schemas}; run `GRANT USAGE ON SCHEMA {schemas} TO {role};`"
            );
            findings.error_if(is_certain, USER, message);
        }

        let denied = unreadable(connection, &read, settings).await?;
        if !denied.is_empty() {
            let message = format!(
                "a snapshot cannot read {}; run `GRANT SELECT ON {} TO {role};`",
                names(&denied),
                sql_list(&denied)
            );
            findings.error_if(is_certain, USER, message);
        }
        Ok(())
    }

    /// Checks row-level security in every `snapshot.mode`, because a backfill can read any captured table.
    fn check_row_security(&self, server: &Server, findings: &mut Findings) {
        let restricted = self.matching(&|table| table.is_captured && table.has_row_security);
        if !restricted.is_empty() {
            let message = format!(
                "row-level security can hide rows of {} from a snapshot or a backfill, although all of their changes are \
                 streamed; run `ALTER ROLE {} BYPASSRLS;`",
                names(&restricted),
                server.role
            );
            findings.warning(USER, message);
        }
    }
}

/// The tables with a captured column that the role may not read. Privileges on single columns are enough.
async fn unreadable<'a>(
    connection: &mut Connection,
    tables: &[&'a Table],
    settings: &Settings,
) -> Result<Vec<&'a Table>, Error> {
    let mut candidates: Vec<_> = tables.iter().copied().filter(|table| !table.has_select).collect();
    if candidates.is_empty() {
        return Ok(candidates);
    }

    let sql = format!(
        "SELECT attrelid, attname FROM pg_catalog.pg_attribute WHERE attrelid IN ({}) AND attnum > 0 \
         AND NOT attisdropped AND NOT has_column_privilege(attrelid, attnum, 'SELECT')",
        joined(candidates.iter().map(|table| table.oid.to_string()))
    );
    let rows = connection.query(&sql).await?;
    let mut denied: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
    for (oid, column) in rows.iter().filter_map(|row| parsed(row, 0).zip(row.text(1))) {
        denied.entry(oid).or_default().push(column);
    }

    candidates.retain(|table| {
        let mut columns = denied.get(&table.oid).into_iter().flatten();
        columns.any(|column| settings.common.filters.admits_column(&table.id, column))
    });
    Ok(candidates)
}
