//! Lists the captured tables for the checks, and checks the filters against them. The server lists only the tables on
//! which the user has some privilege.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_cdc::validation::Expressions;
use towpath_connect::ConfigMap;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_wire::{Error, TextRow, quote_literal};

use crate::catalog::tables::table_id;
use crate::server::sql::text;
use crate::server::validation::privileges::Account;
use crate::server::validation::{Checker, USER};
use crate::settings::Settings;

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

    pub(crate) fn check_visibility(&mut self, tables: &BTreeSet<TableId>, account: &Account) {
        let databases: BTreeSet<_> = tables.iter().map(|id| id.namespace.as_str()).collect();
        for database in databases
            .into_iter()
            .filter(|name| account.reads_single_tables(name))
        {
            let message = format!(
                "the user may read only single tables of {database}, so any others are hidden and are not copied; to copy \
                 all that match, run `GRANT SELECT ON {}.* TO {};`",
                quote_identifier(database),
                account.quoted
            );
            self.findings.warning(USER, message);
        }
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

fn literals(names: BTreeSet<&String>) -> String {
    let quoted: Vec<String> = names.into_iter().map(|name| quote_literal(name)).collect();
    quoted.join(", ")
}
