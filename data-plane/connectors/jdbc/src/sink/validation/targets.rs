//! Checks that the tables of the `topics` can become exact copies, for `change.events.reload`. It changes nothing.

use std::collections::HashMap;

use towpath_connect::error::Chain;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::mysql::codes;
use towpath_sql_client::table::TableId;

use crate::sink::settings::SinkSettings;
use crate::sink::store::{Descriptions, Fallback, Store, TableFacts};
use crate::sink::{key_mark, naming, tables};

const MYSQL_FOREIGN_KEYS: &str = "SELECT constraint_name, constraint_schema, table_name, unique_constraint_schema, \
     referenced_table_name, DATABASE() FROM information_schema.referential_constraints WHERE @@foreign_key_checks";

/// Messages that each name a table, the problem and its fix.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<String>,
    /// The warnings about tables that have rows.
    pub(super) occupied: Vec<String>,
    pub(super) warnings: Vec<String>,
}

struct Checker<'c> {
    store: &'c mut dyn Store,
    settings: &'c SinkSettings,
    /// The rows of [`MYSQL_FOREIGN_KEYS`]. That query opens every table of the server, so it runs once.
    mysql_foreign_keys: Vec<Vec<String>>,
    /// All existing tables, if one query could describe them.
    described: Option<Descriptions>,
    /// For each PostgreSQL schema, the grants that a new table needs.
    creation_grants: HashMap<Option<String>, Vec<String>>,
    /// Whether a table that already has rows is accepted, provided that all of them came from change events.
    accepts_copies: bool,
    findings: Findings,
}

pub(super) async fn check(
    store: &mut dyn Store,
    settings: &SinkSettings,
    topics: &[&str],
    accepts_copies: bool,
) -> Result<Findings, DbError> {
    let database = settings.database();
    let current = settings.connection.url.name.as_deref();
    let mysql_foreign_keys = match database {
        Database::MySql => store.read(MYSQL_FOREIGN_KEYS).await?,
        Database::Postgres | Database::Sqlite => Vec::new(),
    };
    let mut checker = Checker {
        store,
        settings,
        mysql_foreign_keys,
        described: None,
        creation_grants: HashMap::new(),
        accepts_copies,
        findings: Findings::default(),
    };

    let copies = topics.iter().map(|topic| {
        let table = settings.names.table(topic, None, database, current)?;
        naming::check_table(&table, database).map(|()| (table, true))
    });
    let offsets = settings.offsets_table.iter();
    let offsets = offsets
        .map(|name| towpath_sql_client::table::parse(name, database, current).map(|table| (table, false)));
    let tables: Vec<Result<(TableId, bool), String>> = copies.chain(offsets).collect();

    if database == Database::Postgres {
        let ids: Vec<_> = tables.iter().flatten().map(|(table, _)| table).collect();
        match checker.store.describe_many(&ids).await {
            // Ignore a permanent error here, because the per-table queries will find the table that caused it.
            Err(error) if error.remedy() == Remedy::Fail => {}
            described => checker.described = Some(described?),
        }
    }

    for table in tables {
        match table {
            Err(problem) => checker.findings.errors.push(problem),
            Ok((table, is_copy)) => match checker.check_table(&table, is_copy).await {
                Err(error) if error.remedy() == Remedy::Fail => {
                    let message = format!("table \"{table}\" cannot be used: {}", Chain(&error));
                    checker.findings.errors.push(message);
                }
                other => other?,
            },
        }
    }
    Ok(checker.findings)
}

impl Checker<'_> {
    async fn check_table(&mut self, table: &TableId, is_copy: bool) -> Result<(), DbError> {
        let facts = match &self.described {
            Some(described) => described.get(table).cloned(),
            None => self.store.describe(table).await?,
        };
        if facts.is_none() && is_copy && !self.settings.creates {
            let message = tables::missing_table(self.settings, table);
            self.findings.errors.push(message);
            return Ok(());
        }

        let grants = match self.settings.database() {
            Database::MySql => self.mysql_grants(table, facts.as_ref()).await?,
            Database::Postgres if facts.is_none() => {
                if !self.creation_grants.contains_key(&table.container) {
                    let grants = self.postgres_grants(table, None, is_copy).await?;
                    self.creation_grants.insert(table.container.clone(), grants);
                }
                self.creation_grants[&table.container].clone()
            }
            Database::Postgres | Database::Sqlite => {
                self.postgres_grants(table, facts.as_ref(), is_copy).await?
            }
        };
        if !grants.is_empty() {
            let verb = if facts.is_some() {
                "write to or alter"
            } else {
                "create and write to"
            };
            self.findings.errors.push(format!(
                "the user may not {verb} table \"{table}\"; run `{}`",
                grants.join("; ")
            ));
        }

        match facts {
            Some(facts) if is_copy && grants.is_empty() => {
                tables::check_kind(self.settings, table, &facts)?;
                self.check_foreign_keys(table).await?;
                self.check_generated_columns(table, &facts);
                self.check_contents(table).await
            }
            _ => Ok(()),
        }
    }

    /// Returns the statements that give the user the missing privileges. Only an owner may alter a table, but changing
    /// the owner would lock out the present one, unless the present owner is a superuser or has the user's role.
    async fn postgres_grants(
        &mut self,
        table: &TableId,
        facts: Option<&TableFacts>,
        is_copy: bool,
    ) -> Result<Vec<String>, DbError> {
        let literal = |text: &str| Database::Postgres.literal(text);
        let name = facts.map_or("NULL".to_owned(), |_| literal(&table.quoted(Database::Postgres)));
        let schema = table
            .container
            .as_deref()
            .map_or("COALESCE(current_schema(), 'public')".to_owned(), literal);
        let sql = format!(
            "SELECT unnest(ARRAY[CASE WHEN c.oid IS NULL AND n.oid IS NULL \
             AND NOT has_database_privilege(current_database(), 'CREATE') \
             THEN format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user) END, \
             CASE WHEN c.oid IS NULL AND NOT has_schema_privilege(n.oid, 'CREATE') \
             THEN format('GRANT CREATE ON SCHEMA %I TO %I', n.nspname, current_user) END, \
             CASE WHEN NOT (has_table_privilege(c.oid, 'SELECT') AND has_table_privilege(c.oid, 'INSERT') \
             AND has_table_privilege(c.oid, 'UPDATE') AND has_table_privilege(c.oid, 'DELETE')) \
             THEN format('GRANT SELECT, INSERT, UPDATE, DELETE ON %s TO %I', c.oid::regclass, current_user) END, \
             CASE WHEN NOT {is_copy} OR c.oid IS NULL OR pg_has_role(c.relowner, 'USAGE') THEN NULL \
             WHEN pg_has_role(c.relowner, current_user, 'USAGE') \
             THEN format('ALTER TABLE %s OWNER TO %I', c.oid::regclass, current_user) \
             ELSE concat((SELECT format('ALTER ROLE %I INHERIT; ', rolname) FROM pg_catalog.pg_roles \
             WHERE rolname = current_user AND NOT rolinherit), \
             format('GRANT %s TO %I', c.relowner::regrole, current_user)) END]) FROM (SELECT) one \
             LEFT JOIN pg_catalog.pg_class c ON c.oid = to_regclass({name}) \
             LEFT JOIN pg_catalog.pg_namespace n ON n.nspname = {schema}"
        );

        let mut grants = self.store.read(&sql).await?.concat();
        grants.retain(|grant| !grant.is_empty());
        Ok(grants)
    }

    /// Returns the statement that gives the user the missing privileges. The catalog omits the privileges of roles, so
    /// this prepares statements, which checks them without running them.
    async fn mysql_grants(
        &mut self,
        table: &TableId,
        facts: Option<&TableFacts>,
    ) -> Result<Vec<String>, DbError> {
        let name = table.quoted(Database::MySql);
        let column = facts.and_then(|facts| facts.columns.first());
        let column = Database::MySql.quoted(column.map_or("id", |column| &column.name));
        let mut statements = vec![
            format!("SELECT {column} FROM {name}"),
            format!("INSERT INTO {name} ({column}) VALUES (DEFAULT)"),
            format!("UPDATE {name} SET {column} = DEFAULT"),
            format!("DELETE FROM {name}"),
        ];
        statements.extend(
            facts
                .is_none()
                .then(|| format!("CREATE TABLE {name} (id INT PRIMARY KEY)")),
        );

        for statement in statements {
            let sql = format!(
                "SET @probe = {}; PREPARE probe FROM @probe",
                Database::MySql.literal(&statement)
            );
            match self.store.run(&sql).await {
                Err(error) if codes::is_denied(&error) => {
                    let database = table
                        .container
                        .as_ref()
                        .or(self.settings.connection.url.name.as_ref());
                    let database = Database::MySql.quoted(database.map_or("", String::as_str));
                    let user = self.store.read("SELECT CURRENT_USER()").await?.concat().concat();
                    let (user, host) = user.rsplit_once('@').unwrap_or((&user, "%"));
                    let [user, host] =
                        [user, host].map(|name| name.replace('\\', "\\\\").replace('\'', "''"));
                    return Ok(vec![format!(
                        "GRANT SELECT, INSERT, UPDATE, DELETE, CREATE, ALTER ON {database}.* TO '{user}'@'{host}'"
                    )]);
                }
                Err(error) if error.remedy() != Remedy::Fail => return Err(error),
                // Ignore any other error, such as for a missing table, because the server raises it only after the
                // privilege check has passed.
                _ => {}
            }
        }
        Ok(Vec::new())
    }

    async fn check_foreign_keys(&mut self, table: &TableId) -> Result<(), DbError> {
        let (names, fix) = if self.settings.database() == Database::MySql {
            let names = self.mysql_foreign_keys.iter().filter_map(|row| {
                let [key, child_schema, child, parent_schema, parent, current] = &row[..] else {
                    return None;
                };
                let id = (table.container.as_ref().unwrap_or(current), &table.name);
                (id == (child_schema, child) || id == (parent_schema, parent)).then(|| key.clone())
            });
            (
                names.collect(),
                "add `sessionVariables=foreign_key_checks=0` to the URL",
            )
        } else {
            let sql = format!(
                "SELECT DISTINCT conname FROM pg_catalog.pg_constraint WHERE contype = 'f' \
                 AND to_regclass({}) IN (conrelid, confrelid) \
                 AND current_setting('session_replication_role') <> 'replica' ORDER BY 1",
                Database::Postgres.literal(&table.quoted(Database::Postgres))
            );
            let fix = "add `options=-c%20session_replication_role=replica` to the URL, which needs a superuser or \
                 `GRANT SET ON PARAMETER session_replication_role`";
            (self.store.read(&sql).await?.concat(), fix)
        };

        if !names.is_empty() {
            self.findings.errors.push(format!(
                "table \"{table}\" is part of the foreign keys {}, but tables are copied independently of each other; \
                 drop the foreign keys, or {fix}",
                listed(&names)
            ));
        }
        Ok(())
    }

    /// Warns about generated columns. They are not an error, because a column that only the copy has is harmless.
    fn check_generated_columns(&mut self, table: &TableId, facts: &TableFacts) {
        let generated = facts
            .columns
            .iter()
            .filter(|column| column.fallback == Fallback::Generated);
        let names: Vec<String> = generated.map(|column| column.name.clone()).collect();
        if !names.is_empty() {
            self.findings.warnings.push(format!(
                "table \"{table}\" has the generated columns {}; if the source has them too, the sink drops their \
                 expressions, or fails if it cannot, as for a virtual column; make them ordinary columns",
                listed(&names)
            ));
        }
    }

    async fn check_contents(&mut self, table: &TableId) -> Result<(), DbError> {
        let database = self.settings.database();
        let name = table.quoted(database);
        let mut warnings = Vec::new();
        let is_accepted = self.accepts_copies && key_mark::is_marked(self.store, database, table).await?;
        if !is_accepted && tables::has_rows(self.store, database, table).await? {
            self.findings.occupied.push(format!(
                "table \"{table}\" has rows, which a reload or truncation deletes, also at the start of a copy; \
                 choose another table, or empty it before a new copy starts"
            ));
        }

        let (indexes, triggers) = if database == Database::MySql {
            let schema = table
                .container
                .as_deref()
                .map_or("DATABASE()".to_owned(), |name| database.literal(name));
            let name = database.literal(&table.name);
            let indexes = format!(
                "SELECT DISTINCT index_name FROM information_schema.statistics WHERE table_schema = {schema} \
                 AND table_name = {name} AND non_unique = 0 ORDER BY index_name <> 'PRIMARY', 1"
            );
            let triggers = format!(
                "SELECT trigger_name FROM information_schema.triggers WHERE event_object_schema = {schema} \
                 AND event_object_table = {name} ORDER BY 1"
            );
            (indexes, triggers)
        } else {
            let name = database.literal(&name);
            let indexes = format!(
                "SELECT indexrelid::regclass::text FROM pg_catalog.pg_index WHERE indrelid = to_regclass({name}) \
                 AND (indisunique OR indisexclusion) ORDER BY NOT indisprimary, 1"
            );
            let triggers = format!(
                "SELECT tgname FROM pg_catalog.pg_trigger WHERE tgrelid = to_regclass({name}) AND NOT tgisinternal \
                 AND tgenabled IN ('A', CASE current_setting('session_replication_role') \
                 WHEN 'replica' THEN 'R' ELSE 'O' END::\"char\") ORDER BY 1"
            );
            (indexes, triggers)
        };

        if let [_key, extra @ ..] = &self.store.read(&indexes).await?.concat()[..]
            && !extra.is_empty()
        {
            warnings.push(format!(
                "has the unique indexes {} besides its key, on which old and new rows can collide; make them non-unique",
                listed(extra)
            ));
        }

        let triggers = self.store.read(&triggers).await?.concat();
        if !triggers.is_empty() {
            warnings.push(format!(
                "has the triggers {}, which can make it differ from its source; drop or disable them",
                listed(&triggers)
            ));
        }

        let warnings = warnings
            .iter()
            .map(|warning| format!("table \"{table}\" {warning}"));
        self.findings.warnings.extend(warnings);
        Ok(())
    }
}

fn listed(names: &[String]) -> String {
    format!("\"{}\"", names.join("\", \""))
}
