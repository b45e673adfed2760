//! Reads the server's settings and its present definitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_ddl::Session;
use towpath_mysql_ddl::shape::{Column, Edit, Edited, ForeignKey, Server, Shape, Step, steps};
use towpath_mysql_wire::{Connection, Error, Flavor, TextRow};

use super::shadows::shadowed;
use super::state::Flaw;
use crate::server::codes::{is_denied, is_table_missing};
use crate::server::database::logs_cascades;
use crate::server::sql::{quote_account, quoted};
use crate::settings::Settings;

/// A lock wait timeout, a deadlock, and concurrent DDL.
const LOCKED: [u16; 3] = [1205, 1213, 1684];
/// The storage engines whose tables do not contain the rows that the binlog shows under their names.
const INDIRECT_ENGINES: [&str; 5] = ["blackhole", "connect", "federated", "mrg_myisam", "spider"];

/// The settings and server properties that stay the same during a run.
pub(super) struct Scope {
    pub(super) settings: Arc<Settings>,
    pub(super) server: Server,
    /// The value of `lower_case_table_names`.
    pub(super) lower_case_names: u8,
    pub(super) logs_cascades: bool,
    /// The connector's account, quoted.
    pub(super) account: String,
    /// The default collation of each database when the run began.
    pub(super) collations: BTreeMap<String, String>,
}

/// The tables that a survey reads.
pub(crate) struct Request {
    pub(super) scope: Arc<Scope>,
    pub(super) wanted: Vec<TableId>,
    /// The keys of all entries.
    pub(super) tracked: BTreeSet<TableId>,
    /// The keys of the copied tables, if the server's tables are to be listed.
    pub(super) expected: Option<BTreeSet<TableId>>,
}

pub(crate) struct CatalogSnapshot {
    pub(super) tables: BTreeMap<TableId, Shown>,
    /// Whether the survey includes all tables that were not tracked yet.
    pub(super) is_listing: bool,
    pub(super) time_ms: i64,
}

pub(super) enum Shown {
    Table(Shape),
    OtherObject,
    Missing,
    Flawed(Flaw),
    Locked,
}

impl Scope {
    pub(super) async fn read(connection: &mut Connection, settings: &Arc<Settings>) -> Result<Self> {
        let sql = "SELECT @@GLOBAL.collation_server, @@GLOBAL.default_storage_engine, @@lower_case_table_names, CURRENT_USER()";
        let rows = connection.query(sql).await?;
        let [collation, engine, case, account] =
            [0, 1, 2, 3].map(|index| rows.first().map(|row| text(row, index)).unwrap_or_default());

        let charsets =
            "SELECT character_set_name, default_collate_name FROM information_schema.character_sets";
        let databases = "SELECT IF(@@lower_case_table_names, LOWER(schema_name), schema_name), default_collation_name \
                         FROM information_schema.schemata";

        Ok(Self {
            settings: Arc::clone(settings),
            server: Server {
                is_mariadb: connection.flavor() == Flavor::MariaDb,
                version: connection.server_version(),
                collation,
                engine,
                default_collations: pairs(connection, charsets).await?,
            },
            lower_case_names: case.parse().unwrap_or_default(),
            logs_cascades: logs_cascades(connection).await?,
            account: quote_account(&account),
            collations: pairs(connection, databases).await?,
        })
    }

    pub(super) fn fold(&self, name: &str) -> String {
        if self.lower_case_names == 0 {
            name.to_owned()
        } else {
            name.to_lowercase()
        }
    }

    /// Returns the table's key: a normalized name that is the same for all spellings of the name.
    pub(super) fn key(&self, name: &TableId) -> TableId {
        TableId {
            namespace: self.fold(&name.namespace),
            name: self.fold(&name.name),
        }
    }

    /// The name that the server gives a new table.
    pub(super) fn spelling(&self, name: &TableId) -> TableId {
        if self.lower_case_names == 1 {
            self.key(name)
        } else {
            name.clone()
        }
    }

    /// Whether the filters select the table, and it does not belong to a sink.
    pub(super) fn admits(&self, name: &TableId) -> bool {
        !name.name.starts_with("_towpath_") && self.settings.captures(&self.spelling(name))
    }

    /// Whether a rule omits the table on purpose.
    pub(super) fn excludes(&self, name: &TableId) -> bool {
        self.settings.common.filters.excludes_table(&self.spelling(name))
    }

    pub(super) fn tracks(&self, name: &TableId) -> bool {
        self.admits(name) || shadowed(name).any(|original| self.admits(&original))
    }

    /// The foreign keys whose changes the binlog omits.
    pub(super) fn unlogged_keys<'a>(
        &self,
        shape: &'a Shape,
    ) -> impl Iterator<Item = &'a ForeignKey> + use<'a> {
        let are_logged = self.logs_cascades;
        shape.cascading_keys().filter(move |_| !are_logged)
    }

    /// Applies an edit to a shape, and normalizes the parent names of its foreign keys with [`Self::key`].
    pub(super) fn apply(&self, edit: &Edit, old: &Shape, database_collation: &str) -> Option<Edited> {
        let mut edited = edit.apply(old, &self.server, database_collation)?;
        for key in &mut edited.shape.foreign_keys {
            key.parent = self.key(&key.parent);
        }
        Some(edited)
    }

    /// Parses the output of `SHOW CREATE TABLE`.
    pub(super) fn parse(&self, database: &str, sql: &str) -> Shown {
        let edited = match steps(
            sql,
            Session {
                database,
                ..Session::default()
            },
            &self.server,
        )
        .as_slice()
        {
            [Step::Create(_, edit)] => self.apply(edit, &Shape::default(), &self.server.collation),
            _ => None,
        };
        let Some(Edited { mut shape, .. }) = edited else {
            return unsupported("has a definition that is not understood");
        };

        if INDIRECT_ENGINES.contains(&shape.engine.as_str()) {
            return unsupported(&format!(
                "has the engine {}, whose rows the binlog does not describe",
                shape.engine
            ));
        }
        for Column { r#type, .. } in &mut shape.columns {
            if matches!(
                r#type.charset(),
                "utf8mb4" | "utf16" | "utf16le" | "utf32" | "gb18030" | "binary"
            ) {
                let labels = r#type.labels.iter().enumerate();
                r#type.unclear_labels = labels
                    .filter(|(_, label)| label.contains('?'))
                    .map(|(index, _)| index)
                    .collect();
            }
        }
        Shown::Table(shape)
    }
}

impl Request {
    pub(crate) async fn read(mut self, connection: &mut Connection) -> Result<CatalogSnapshot> {
        // Clear `sql_mode`, because modes such as `ANSI` hide parts of a definition.
        connection
            .query("SET lock_wait_timeout = 1, sql_mode = ''")
            .await?;

        let mut survey = CatalogSnapshot {
            tables: BTreeMap::new(),
            is_listing: self.expected.is_some(),
            time_ms: towpath_clock::now_ms(),
        };

        if let Some(mut expected) = self.expected.take() {
            // Select only the names, so that MariaDB opens no table.
            for row in connection
                .query("SELECT table_schema, table_name FROM information_schema.tables")
                .await?
            {
                let name = TableId {
                    namespace: text(&row, 0),
                    name: text(&row, 1),
                };
                let key = self.scope.key(&name);
                expected.remove(&key);
                if self.scope.tracks(&name) && self.tracked.insert(key) {
                    self.wanted.push(name);
                }
            }
            self.wanted.extend(expected);
        }

        let mut kinds = BTreeMap::new();
        while let Some(name) = self.wanted.pop() {
            let shown = match self.show(connection, &name, &mut kinds).await {
                Ok(shown) => shown,
                Err(error) if is_table_missing(&error) => Shown::Missing,
                Err(error) if is_denied(&error) => Shown::Flawed(Flaw::Denied),
                Err(error) if error.code().is_some_and(|code| LOCKED.contains(&code)) => Shown::Locked,
                Err(error) if error.is_transient() || error.code().is_none() => return Err(error.into()),
                Err(error) => unsupported(&format!("cannot be opened: {error}")),
            };

            if let Shown::Table(shape) = &shown {
                let parents = self.scope.unlogged_keys(shape).map(|key| key.parent.clone());
                self.wanted
                    .extend(parents.filter(|parent| self.tracked.insert(parent.clone())));
            }
            survey.tables.insert(name, shown);
        }
        Ok(survey)
    }

    /// Reads a table's definition. `kinds` caches the type of each object, by database.
    async fn show(
        &self,
        connection: &mut Connection,
        name: &TableId,
        kinds: &mut BTreeMap<String, BTreeMap<String, String>>,
    ) -> Result<Shown, Error> {
        if !kinds.contains_key(&name.namespace) {
            let sql = format!("SHOW FULL TABLES IN {}", quote_identifier(&name.namespace));
            kinds.insert(name.namespace.clone(), pairs(connection, &sql).await?);
        }

        // Treat an unlisted table as a base table, because a table can be missing from the list while the statement
        // that creates it is committing.
        match kinds[&name.namespace].get(&name.name).map(String::as_str) {
            Some("BASE TABLE") | None => {}
            Some("SYSTEM VERSIONED") => {
                return Ok(unsupported("has system versioning, which is not supported"));
            }
            Some(_) => return Ok(Shown::OtherObject),
        }

        let rows = connection
            .query(&format!("SHOW CREATE TABLE {}", quoted(name)))
            .await?;
        let mut shown = self.scope.parse(
            &name.namespace,
            &rows.first().map(|row| text(row, 1)).unwrap_or_default(),
        );

        if let Shown::Table(shape) = &mut shown {
            for column in &mut shape.columns {
                clarify_labels(connection, name, column).await?;
            }
        }
        Ok(shown)
    }
}

/// Reads the exact text of each unclear `ENUM` or `SET` label from a row that has that label. If no row has it yet, the
/// first row that gets it causes another survey.
async fn clarify_labels(
    connection: &mut Connection,
    table: &TableId,
    column: &mut Column,
) -> Result<(), Error> {
    for index in std::mem::take(&mut column.r#type.unclear_labels) {
        let name = quote_identifier(&column.name);
        let table = quoted(table);
        let sql = if column.r#type.name == "set" {
            format!(
                "SELECT SUBSTRING_INDEX(SUBSTRING_INDEX({name}, ',', -BIT_COUNT(({name} + 0) >> {index})), ',', 1) \
                 FROM {table} WHERE ({name} + 0) >> {index} & 1 LIMIT 1"
            )
        } else {
            format!("SELECT {name} FROM {table} WHERE {name} = {} LIMIT 1", index + 1)
        };
        match connection.query_value(&sql).await? {
            Some(label) => column.r#type.labels[index] = label,
            None => column.r#type.unclear_labels.push(index),
        }
    }
    Ok(())
}

fn unsupported(reason: &str) -> Shown {
    Shown::Flawed(Flaw::Unsupported(reason.to_owned()))
}

async fn pairs(connection: &mut Connection, sql: &str) -> Result<BTreeMap<String, String>, Error> {
    let rows = connection.query(sql).await?;
    Ok(rows.iter().map(|row| (text(row, 0), text(row, 1))).collect())
}

/// Returns a cell as text, even if it is not valid UTF-8, as with a binary default in a definition.
fn text(row: &TextRow, index: usize) -> String {
    String::from_utf8_lossy(row.cells().nth(index).flatten().unwrap_or_default()).into_owned()
}
