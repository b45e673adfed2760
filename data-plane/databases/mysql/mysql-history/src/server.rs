//! Reads the current definitions from a server. Queries are pipelined, because a snapshot may hold a global lock.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_connector_kit::java_order;
use towpath_mysql_ddl::{Catalog, Known, Options, Session, TableDef};
use towpath_mysql_wire::{Connection, Error, ORIGINAL_TIME_ZONE, TextRow};
use tracing::warn;

use crate::changes::Policy;
use crate::format::SNAPSHOT_START;

const BUILTIN_DATABASES: [&str; 4] = ["mysql", "performance_schema", "sys", "information_schema"];
/// `ER_BAD_DB_ERROR` and `ER_NO_SUCH_TABLE`.
const MISSING: [u16; 2] = [1049, 1146];
/// The bit of `ANSI_QUOTES` in `sql_mode`.
const ANSI_QUOTES: u64 = 4;

/// A statement that recreates a part of the server's state.
#[derive(Debug)]
pub(crate) struct Definition {
    database: String,
    pub(crate) sql: String,
    /// Whether Debezium's snapshot has this statement too. If not, the statement is stored but not published.
    pub(crate) is_published: bool,
}

impl Definition {
    pub(crate) fn new(database: &str, sql: String) -> Self {
        Self {
            database: database.to_owned(),
            sql,
            is_published: true,
        }
    }

    pub(crate) fn session(&self) -> Session<'_> {
        Session {
            database: &self.database,
            sql_mode: if self.sql.starts_with("CREATE TABLE \"") {
                ANSI_QUOTES
            } else {
                0
            },
            server_charset: None,
        }
    }

    /// Parses the `CREATE TABLE` of a table.
    pub(crate) fn parse(&self, options: &Options, id: &TableId) -> Result<Arc<TableDef>> {
        let mut catalog = Catalog::new(options.clone());
        catalog.apply(&self.sql, self.session());
        let reason = match catalog.get(id) {
            Some(Known::Table(table)) => return Ok(Arc::clone(table)),
            Some(Known::Unknown(reason)) => reason,
            None => self.sql.as_str(),
        };
        Err(ConnectorError::external(format!(
            "the definition of the table {id} is not understood: {reason}; add the table to `table.exclude.list`, or use \
             Debezium's jars"
        )))
    }
}

/// Returns the current definitions of these tables, and omits those that do not exist.
///
/// # Errors
/// If a definition cannot be read or is not understood.
pub async fn read_tables(
    connection: &mut Connection,
    options: &Options,
    tables: &[TableId],
) -> Result<Vec<Arc<TableDef>>> {
    let shown = show_tables(connection, tables, &|_| true).await?;
    let parsed = tables
        .iter()
        .zip(shown)
        .filter_map(|(id, shown)| Some(shown?.parse(options, id)));
    parsed.collect()
}

/// Returns the statements of Debezium's snapshot, in its order.
pub(crate) async fn read_all(connection: &mut Connection, policy: Policy<'_>) -> Result<Vec<Definition>> {
    let server = connection
        .query("SELECT @@character_set_server, @@collation_server")
        .await?;
    let locales = "SELECT schema_name, default_character_set_name, default_collation_name FROM information_schema.schemata";
    let locales = connection.query(locales).await?;
    let locales: HashMap<&str, &TextRow> = locales.iter().map(|row| (cell(row, 0), row)).collect();
    let tables = list_tables(connection, policy).await?;
    let shown = show_tables(connection, &tables, &*policy.scope.captures).await?;

    let (charset, collation) = server
        .first()
        .map(|row| (cell(row, 0), cell(row, 1)))
        .unwrap_or_default();
    let mut all = vec![Definition::new(
        "",
        format!("{SNAPSHOT_START}{charset}, collation_server={collation}"),
    )];
    let mut databases = Vec::new();
    let mut created: HashMap<&str, Vec<(String, Definition)>> = HashMap::new();
    for (id, shown) in tables.iter().zip(shown) {
        all.push(Definition::new(
            &id.namespace,
            format!("DROP TABLE IF EXISTS {}", qualified(id)),
        ));
        if !created.contains_key(id.namespace.as_str()) {
            databases.push(id.namespace.as_str());
        }
        created
            .entry(&id.namespace)
            .or_default()
            .extend(shown.map(|shown| (id.to_string(), shown)));
    }
    // Also store the databases that have no tables but a character set of their own. Debezium omits them, although
    // later tables inherit that character set.
    for (&database, row) in &locales {
        let is_builtin = BUILTIN_DATABASES.contains(&database.to_ascii_lowercase().as_str());
        if !is_builtin
            && !created.contains_key(database)
            && cell(row, 1) != charset
            && policy.keeps_database(database)
        {
            all.push(Definition {
                is_published: false,
                ..Definition::new(database, create_database_sql(database, &locales))
            });
        }
    }
    for database in databases {
        let name = quote_identifier(database);
        let statements = [
            format!("DROP DATABASE IF EXISTS {name}"),
            create_database_sql(database, &locales),
            format!("USE {name}"),
        ];
        all.extend(statements.map(|sql| Definition::new(database, sql)));
        let mut created = created.remove(database).unwrap_or_default();
        if policy.settings.is_lock_free {
            let capacity = java_order::made_for(created.len());
            java_order::sort(&mut created, capacity, |(name, _)| name);
        }
        all.extend(created.into_iter().map(|(_, definition)| definition));
    }
    Ok(all)
}

/// Builds the `CREATE DATABASE` statement. `locales` has each database's row with its character set and collation.
fn create_database_sql(database: &str, locales: &HashMap<&str, &TextRow>) -> String {
    let locale = locales
        .get(database)
        .map(|row| format!(" CHARSET {} COLLATE {}", cell(row, 1), cell(row, 2)));
    format!(
        "CREATE DATABASE {}{}",
        quote_identifier(database),
        locale.unwrap_or_default()
    )
}

/// Returns the tables that the history keeps, in Debezium's order.
async fn list_tables(connection: &mut Connection, policy: Policy<'_>) -> Result<Vec<TableId>> {
    let Policy { settings, scope } = policy;
    let databases = connection.query("SHOW DATABASES").await?;
    let databases: Vec<&str> = databases.iter().map(|row| cell(row, 0)).collect();
    let queries: Vec<_> = databases
        .iter()
        .map(|name| format!("SHOW FULL TABLES IN {}", quote_identifier(name)))
        .collect();

    let mut tables = Vec::new();
    for (database, rows) in databases.iter().zip(connection.query_all(&queries).await?) {
        let is_ignored =
            settings.ignores_builtin && BUILTIN_DATABASES.contains(&database.to_ascii_lowercase().as_str());
        let rows = match rows {
            Ok(rows) => rows,
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(_) if is_ignored => continue,
            Err(error) => {
                warn!(database, %error, "skipping a database whose tables cannot be listed");
                continue;
            }
        };

        for row in &rows {
            let id = TableId {
                namespace: (*database).to_owned(),
                name: cell(row, 0).to_owned(),
            };
            let is_wanted = match cell(row, 1) {
                "BASE TABLE" if !is_ignored => policy.keeps_table(&id),
                // Include MariaDB's system-versioned tables if they are captured, although Debezium overlooks them.
                "BASE TABLE" | "SYSTEM VERSIONED" => (scope.captures)(&id),
                _ => false,
            };
            tables.extend(is_wanted.then_some(id));
        }
    }

    let included = &scope.common.filters.tables.included;
    tables.sort_by_cached_key(|id| {
        let name = id.to_string();
        let rank = settings
            .only_captured_tables
            .then(|| included.position(&name).unwrap_or(usize::MAX));
        (rank, name.encode_utf16().collect::<Vec<_>>())
    });
    Ok(tables)
}

/// Returns each table's `CREATE TABLE`, or `None` if the table is missing, or is unreadable and not required.
pub(crate) async fn show_tables(
    connection: &mut Connection,
    tables: &[TableId],
    is_required: &(dyn Fn(&TableId) -> bool + Send + Sync),
) -> Result<Vec<Option<Definition>>> {
    // Reset `sql_mode`, because modes such as `ANSI` hide character sets and `AUTO_INCREMENT`. Keep `ANSI_QUOTES`,
    // because its effect is visible in events. Use the server's time zone, so that a `TIMESTAMP` default is shown as in
    // Debezium and in the binlog's statements.
    let plain_mode = format!(
        "SET @towpath_sql_mode = @@sql_mode, time_zone = {ORIGINAL_TIME_ZONE}, \
         sql_mode = IF(FIND_IN_SET('ANSI_QUOTES', @@sql_mode), 'ANSI_QUOTES', '')"
    );
    connection.query(&plain_mode).await?;

    let mut queries: Vec<_> = tables
        .iter()
        .map(|id| format!("SHOW CREATE TABLE {}", qualified(id)))
        .collect();
    queries.push("SET sql_mode = @towpath_sql_mode, time_zone = '+00:00'".to_owned());

    let definition = |(id, rows): (&TableId, Result<Vec<TextRow>, Error>)| match rows {
        Ok(rows) => {
            // Decode lossily, because a binary default is not valid UTF-8.
            let sql = rows
                .first()
                .and_then(|row| row.cells().nth(1).flatten())
                .map(String::from_utf8_lossy);
            Ok(sql.map(|sql| Definition::new(&id.namespace, sql.into_owned())))
        }
        Err(error) if error.is_transient() => Err(error.into()),
        Err(error) if error.code().is_some_and(|code| MISSING.contains(&code)) => Ok(None),
        Err(error) if is_required(id) => Err(ConnectorError::external(format!(
            "cannot read the definition of the table {id}: {error}; add it to `table.exclude.list`, or grant `SELECT` on it \
             and read its existing rows with `kcctl backfill`"
        ))),
        Err(error) => {
            warn!(table = %id, %error, "skipping the definition of a table that is not captured");
            Ok(None)
        }
    };

    let results = connection.query_all(&queries).await?;
    tables.iter().zip(results).map(definition).collect()
}

pub(crate) fn qualified(id: &TableId) -> String {
    format!(
        "{}.{}",
        quote_identifier(&id.namespace),
        quote_identifier(&id.name)
    )
}

fn cell(row: &TextRow, index: usize) -> &str {
    row.text(index).unwrap_or_default()
}
