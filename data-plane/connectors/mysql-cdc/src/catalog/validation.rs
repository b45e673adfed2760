//! Checks that the captured tables exist, have keys and can be read. The server lists only the tables on which the user
//! has some privilege.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::validation::{Expressions, MAX_LISTED, listed};
use towpath_cdc::{SnapshotWhen, TableId};
use towpath_connect::ConfigMap;
use towpath_mysql_wire::{Error, TextRow, quote_identifier, quote_literal};

use crate::server::validation::privileges::{Account, is_denied};
use crate::settings::Settings;
use crate::validation::{Checker, USER, text};

impl Checker<'_> {
    pub(crate) async fn captured_databases(&mut self) -> Result<Vec<String>, Error> {
        let rows = self
            .connection
            .query("SELECT schema_name FROM information_schema.schemata")
            .await?;
        let names = rows.iter().map(|row| text(row, 0).to_owned());
        Ok(names
            .filter(|name| self.settings.captures_database(name))
            .collect())
    }

    /// The number of tables, and a checksum. Reads only names, for which MariaDB does not open the tables.
    pub(crate) async fn tables_checksum(&mut self, databases: &[String]) -> Result<(u64, String), Error> {
        if databases.is_empty() {
            return Ok((0, String::new()));
        }
        let sql = format!(
            "SELECT count(*), sum(crc32(concat(table_schema, '.', table_name))) \
             FROM information_schema.tables WHERE table_schema IN ({})",
            literals(databases.iter().collect())
        );
        let rows = self.connection.query(&sql).await?;
        let parse = |row: &TextRow| (text(row, 0).parse().unwrap_or_default(), text(row, 1).to_owned());
        Ok(rows.first().map(parse).unwrap_or_default())
    }

    /// Lists the captured tables, unless their databases have more than `limit` tables.
    pub(crate) async fn captured_tables(&mut self, limit: u64) -> Result<Option<BTreeSet<TableId>>, Error> {
        let databases = self.captured_databases().await?;
        if databases.is_empty() {
            return Ok(Some(BTreeSet::new()));
        }

        let from = format!(
            "FROM information_schema.tables WHERE table_schema IN ({})",
            literals(databases.iter().collect())
        );
        let count = self.connection.query(&format!("SELECT count(*) {from}")).await?;
        if count
            .iter()
            .any(|row| text(row, 0).parse().is_ok_and(|count: u64| count > limit))
        {
            return Ok(None);
        }

        let sql = format!(
            "SELECT table_schema, table_name {from} AND table_type IN ('BASE TABLE', 'SYSTEM VERSIONED')"
        );
        let rows = self.connection.query(&sql).await?;
        let (captured, omitted): (BTreeSet<_>, BTreeSet<_>) = rows
            .iter()
            .map(table_id)
            .partition(|id| self.settings.captures(id));

        self.findings
            .recommend_omitted(omitted.iter(), &self.settings.common);
        Ok(Some(captured))
    }

    /// Warns about capital letters in a case-sensitive filter if the server stores names in lower case. A pipeline's
    /// filters are case-sensitive, so they can miss a name that the application's queries use.
    pub(crate) async fn check_name_case(&mut self) -> Result<(), Error> {
        const KEY: &str = "table.include.list";
        let list = self.config.get(KEY).unwrap_or_default();
        if !list.contains("(?-i)") || !list.contains(char::is_uppercase) {
            return Ok(());
        }
        let case = self
            .connection
            .query_value("SELECT @@lower_case_table_names")
            .await?;
        if case.as_deref() == Some("1") {
            let message = "the server has `lower_case_table_names=1`, so names with capital letters match nothing; write \
                 the database and the tables in lower case";
            self.findings.validation_only(KEY, message.to_owned());
        }
        Ok(())
    }

    /// Checks the table expressions, and returns whether there are expressions for columns too.
    pub(crate) fn check_table_expressions(&mut self, tables: &BTreeSet<TableId>) -> bool {
        let names: Vec<String> = tables.iter().map(TableId::to_string).collect();
        self.findings
            .set_available(names.iter().cloned().zip(tables.iter().cloned()).collect());
        expressions(self.settings, self.config).check_tables(&names, self.findings)
    }

    pub(crate) async fn check_tables(
        &mut self,
        tables: &BTreeSet<TableId>,
        account: &Account,
    ) -> Result<(), Error> {
        let has_column_expressions = self.check_table_expressions(tables);
        towpath_cdc::naming::check_shared_topics(&self.settings.common, tables, self.findings);
        if tables.is_empty() {
            return Ok(());
        }

        // As in Debezium, a unique index serves as the key of a table without a primary key.
        let mut keyless: BTreeSet<&TableId> = tables.iter().collect();
        for row in self.describe(tables, "non_unique", "statistics").await? {
            if text(&row, 2) == "0" {
                keyless.remove(&table_id(&row));
            }
        }

        if has_column_expressions {
            let common = &self.settings.common;
            let mut columns = Vec::new();
            let mut customized = BTreeSet::new();
            for row in self.describe(tables, "column_name", "columns").await? {
                let id = table_id(&row);
                let column = text(&row, 2);
                let is_key = common.filters.has_key_column(&id, column);
                if is_key {
                    keyless.remove(&id);
                }
                columns.push(format!("{id}.{column}"));
                if (is_key && common.auto_backfill.is_some()) || common.mask_signature(&id, column).is_some()
                {
                    customized.insert(id);
                }
            }
            expressions(self.settings, self.config).check_columns(&columns, self.findings);
            self.check_customized(&customized.into_iter().collect::<Vec<_>>())
                .await;
        }

        // Skip this warning with `auto.backfill`, for which a stricter check of the keys follows.
        if !keyless.is_empty() && self.settings.common.auto_backfill.is_none() {
            let names: Vec<String> = keyless.iter().map(ToString::to_string).collect();
            let message = format!(
                "these tables have no primary key or unique index, so their records have no key, and a sink cannot apply \
                 their updates and deletes: {}; add a primary key, or name unique columns in `message.key.columns`",
                listed(&names)
            );
            self.findings.warning("table.include.list", message);
        }

        self.check_select(tables, account).await
    }

    /// Reads the tables' rows of a view in `information_schema`, as the database, the table and `column`.
    pub(crate) async fn describe(
        &mut self,
        tables: &BTreeSet<TableId>,
        column: &str,
        view: &str,
    ) -> Result<Vec<TextRow>, Error> {
        let sql = format!(
            "SELECT table_schema, table_name, {column} FROM information_schema.{view} WHERE table_schema IN ({}) AND \
             table_name IN ({})",
            literals(tables.iter().map(|id| &id.namespace).collect()),
            literals(tables.iter().map(|id| &id.name).collect())
        );
        let mut rows = self.connection.query(&sql).await?;
        rows.retain(|row| tables.contains(&table_id(row)));
        Ok(rows)
    }

    /// Checks the `SELECT` privilege. This gives only a warning, because the connector takes no snapshot if it has an
    /// offset.
    async fn check_select(&mut self, tables: &BTreeSet<TableId>, account: &Account) -> Result<(), Error> {
        let snapshot = &self.settings.common.snapshot;
        if snapshot.mode.when == SnapshotWhen::Never || account.has_everywhere("SELECT") {
            return Ok(());
        }

        let is_read = |name: &String| {
            (snapshot.tables.is_empty() || snapshot.tables.matches(name))
                && !snapshot.overrides.contains_key(name)
        };
        let quoted = |id: &TableId| {
            format!(
                "{}.{}",
                quote_identifier(&id.namespace),
                quote_identifier(&id.name)
            )
        };

        let read: BTreeMap<String, String> = tables
            .iter()
            .map(|id| (id.to_string(), quoted(id)))
            .filter(|(name, _)| is_read(name))
            .collect();
        let statements: Vec<String> = read
            .values()
            .map(|table| format!("SELECT * FROM {table} LIMIT 0"))
            .collect();

        // A short lock timeout is enough, because the server checks the privilege before it waits for a table's lock.
        self.connection.query("SET lock_wait_timeout = 1").await?;
        let outcomes = self.connection.query_all(&statements).await?;
        let denied = read
            .into_iter()
            .zip(outcomes)
            .filter(|(_, outcome)| outcome.as_ref().is_err_and(is_denied));
        let (names, quoted): (Vec<String>, Vec<String>) = denied.map(|(table, _)| table).unzip();

        if !names.is_empty() {
            let grants = quoted
                .iter()
                .take(MAX_LISTED)
                .map(|table| format!("GRANT SELECT ON {table} TO {};", account.quoted));
            let message = format!(
                "a snapshot cannot read every column of {}; run: {}",
                listed(&names),
                grants.collect::<Vec<_>>().join(" ")
            );
            self.findings.warning(USER, message);
        }
        Ok(())
    }
}

pub(crate) fn expressions<'a>(settings: &'a Settings, config: &'a ConfigMap) -> Expressions<'a> {
    Expressions {
        needs_table: true,
        config,
        namespace: "database",
        fallback_key: USER,
        scope: "on which the user has the SELECT privilege",
        signal_tables: settings.common.signals.tables(),
    }
}

pub(crate) fn table_id(row: &TextRow) -> TableId {
    TableId {
        namespace: text(row, 0).to_owned(),
        name: text(row, 1).to_owned(),
    }
}

fn literals(names: BTreeSet<&String>) -> String {
    let quoted: Vec<String> = names.into_iter().map(|name| quote_literal(name)).collect();
    quoted.join(", ")
}
