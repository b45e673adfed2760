//! `change.events.source.types`: gives columns the types that they have in the source, and follows their changes.
//!
//! `names` parses a type and `mapping` translates it for the target. `relation` compares the type with an existing
//! column, `history` detects a type change, `retyping` alters the column, and `restoring` gives the column its source's
//! type again after a backfill. `values` converts values for the column, and `limits` finds the values that it cannot
//! store. `key_lengths` fits a key into MySQL's length limit.

mod history;
mod key_lengths;
pub(crate) mod limits;
mod mapping;
mod names;
mod relation;
mod restoring;
pub(crate) mod retyping;
pub(crate) mod values;

use std::collections::HashMap;

use towpath_connect::{ConnectRecord, SchemaRef};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::table::TableId;

use super::capacity::Capacity;
use super::cell::Kind;
use super::ddl::{Ddl, KEY_COLLATION};
use super::layout::{Field, Layout};
use super::reading::Reading;
use super::settings::SinkSettings;
use super::store::{Fallback, Store, TableColumn, TableFacts, UniqueKey};
use history::{History, Sight, Version};
use mapping::MySqlServer;
use names::TypeName;
use restoring::Restorations;
use retyping::{Retype, Retyping};

/// The schema parameter with a column's type, as the source database spells it.
pub(crate) const PARAMETER: &str = "__towpath.source.column.type";

/// The database that produced a change event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Engine {
    Postgres,
    MySql,
    MariaDb,
}

impl Engine {
    fn from_envelope(schema: &SchemaRef) -> Option<Self> {
        match schema.field("source")?.schema.name()? {
            "io.debezium.connector.postgresql.Source" => Some(Self::Postgres),
            "io.debezium.connector.mysql.Source" => Some(Self::MySql),
            "io.debezium.connector.mariadb.Source" => Some(Self::MariaDb),
            _ => None,
        }
    }

    fn database(self) -> Database {
        match self {
            Self::Postgres => Database::Postgres,
            Self::MySql | Self::MariaDb => Database::MySql,
        }
    }
}

/// The column type that a field's source type asks for.
#[derive(Clone, Debug)]
pub(crate) struct CopiedType {
    engine: Engine,
    target: Database,
    /// The type as the target's catalog spells it. It has passed the grammar check, so it is safe in SQL.
    declared: String,
    is_key: bool,
    /// Whether the field is the text of a date or a `numeric(p,s)`, in which every value has the same number of digits
    /// after the point.
    has_fixed_text: bool,
    /// For a key column in MySQL, its share of the key's maximum length.
    key_length: Option<usize>,
    /// The labels of the existing column, if it is a PostgreSQL enum.
    labels: Vec<String>,
}

impl CopiedType {
    /// The type in a column definition.
    pub(crate) fn definition(&self) -> String {
        self.define(&self.declared)
    }

    /// Adds the character set and collation to a MySQL type.
    fn define(&self, declared: &str) -> String {
        let name = TypeName::new(declared);
        let collation = match name.base() {
            _ if self.target != Database::MySql => return declared.to_owned(),
            "enum" | "set" if names::may_collide(&name.labels().unwrap_or_default()) => "COLLATE utf8mb4_bin",
            // A plain binary collation is enough for a `CHAR` key, because `CHAR` has no trailing spaces to compare.
            "char" if self.key_length.is_some() => "COLLATE utf8mb4_bin",
            "varchar" if self.key_length.is_some() => KEY_COLLATION,
            base if ["char", "text", "enum", "set"]
                .iter()
                .any(|end| base.ends_with(end)) =>
            {
                ""
            }
            _ => return declared.to_owned(),
        };
        format!("{declared} CHARACTER SET utf8mb4 {collation}")
    }

    /// Returns the fallback type, which stores every value of the field. It is used when no more specific type fits.
    fn catch_all(&self) -> String {
        if self.target == Database::MySql && TypeName::new(&self.declared).is_binary() {
            self.mysql_bytes_type()
        } else {
            self.text_type()
        }
    }

    fn mysql_bytes_type(&self) -> String {
        self.key_length
            .map_or("longblob".to_owned(), |length| format!("varbinary({length})"))
    }

    fn text_type(&self) -> String {
        match (self.target, self.key_length) {
            (Database::MySql, Some(length)) => format!("varchar({length})"),
            (Database::MySql, None) => "longtext".to_owned(),
            _ => "text".to_owned(),
        }
    }

    /// The definition for an existing MySQL column that becomes part of the key, if it is text or bytes.
    pub(crate) fn key_definition(&self, column: &TableColumn) -> Option<String> {
        let length = |declared: &str| names::mysql_length(declared);
        let declared = match length(&column.declared)? {
            current if Some(current) <= self.key_length && column.declared.contains('(') => {
                column.declared.clone()
            }
            _ if length(&self.declared).is_some() => self.declared.clone(),
            _ => self.catch_all(),
        };
        Some(self.define(&declared))
    }

    /// Switches to a type whose values MySQL stores outside the row, because rows have a size limit.
    pub(crate) fn move_off_row(&mut self) {
        match TypeName::new(&self.declared).base() {
            _ if self.key_length.is_some() => {}
            "char" | "varchar" => self.declared = "text".to_owned(),
            "binary" | "varbinary" => self.declared = "blob".to_owned(),
            _ => {}
        }
    }
}

/// A change event and its table.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival<'a> {
    pub(crate) record: &'a ConnectRecord,
    pub(crate) table: &'a TableId,
    /// The table's current description, or `None` if it does not exist.
    pub(crate) facts: Option<&'a TableFacts>,
    /// The table's keys, if they have already been read.
    pub(crate) unique_keys: Option<&'a [UniqueKey]>,
    /// Whether the table receives the events of one source table, in order.
    pub(crate) is_ordered: bool,
}

/// What a task knows about the types of its target and its sources.
#[derive(Debug, Default)]
pub(crate) struct SourceTypes {
    mysql: Option<MySqlServer>,
    /// The PostgreSQL target's spelling of each source type, or `None` if it lacks the type.
    postgres: HashMap<String, Option<String>>,
    pub(crate) history: History,
    pub(crate) restorations: Restorations,
    has_warned: bool,
}

impl SourceTypes {
    /// Forgets the target's types, because an extension may have been installed.
    pub(crate) fn forget(&mut self) {
        self.postgres.clear();
    }

    /// Sets the [`CopiedType`] of each field, unless the events have no source types.
    pub(crate) async fn choose(
        &mut self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        arrival: Arrival<'_>,
        layout: &mut Layout,
    ) -> Result<(), DbError> {
        let has_types = layout.fields.iter().any(|field| field.source_type.is_some());
        let engine = arrival
            .record
            .value_schema
            .as_ref()
            .and_then(Engine::from_envelope);
        let Some(engine) = engine.filter(|_| has_types) else {
            if !std::mem::replace(&mut self.has_warned, true) {
                tracing::warn!(
                    table = %arrival.table,
                    "`change.events.source.types` has no effect on records without source types; set \
                     `lossy.type.handling.mode` to `string` in the source connector"
                );
            }
            return Ok(());
        };

        let target = settings.database();
        layout.has_exact_names = target == Database::Postgres;
        for (index, field) in layout.fields.iter_mut().enumerate() {
            let declared = match self.translate(store, field, engine, target).await? {
                Some(declared) => declared,
                None => self.generic(settings, field)?,
            };

            // Treat the default of a bit string or `hstore` as unknown, because it is not in the column's notation.
            let is_bits = field
                .semantic
                .as_ref()
                .is_some_and(|semantic| semantic.reading == Reading::Bits);
            if field.default.is_some() && (is_bits || declared.ends_with("hstore")) {
                field.default = None;
                field.has_unknown_default = true;
            }

            field.copied = Some(CopiedType {
                engine,
                target,
                declared,
                is_key: layout.keys.contains(&index),
                has_fixed_text: has_fixed_text(field, engine),
                key_length: None,
                labels: Vec::new(),
            });
        }

        if target == Database::MySql {
            key_lengths::fit(layout, arrival.facts);
        }
        Ok(())
    }

    /// Returns `None` if the target has no such type, or if the source's text is not a type.
    async fn translate(
        &mut self,
        store: &mut dyn Store,
        field: &Field,
        engine: Engine,
        target: Database,
    ) -> Result<Option<String>, DbError> {
        if target == Database::MySql && self.mysql.is_none() {
            let version = store.read("SELECT VERSION()").await?.concat().concat();
            self.mysql = Some(MySqlServer::from_version(&version));
        }

        let source = field.source_type.as_deref();
        let Some(source) = source.filter(|source| !needs_text(field, source)) else {
            return Ok(None);
        };

        Ok(match (engine, self.mysql) {
            (Engine::Postgres, Some(server)) => {
                mapping::postgres_to_mysql(source, &field.field_type.kind, server)
            }
            (_, Some(server)) => mapping::mysql_to_mysql(source, engine, server),
            (Engine::Postgres, None) => {
                if !self.postgres.contains_key(source) {
                    let found = find_postgres_type(store, source).await?;
                    self.postgres.insert(source.to_owned(), found);
                }
                self.postgres.get(source).cloned().flatten()
            }
            (_, None) => mapping::mysql_to_postgres(source, engine),
        })
    }

    /// The type that the field would have without source types, in the catalog's spelling.
    fn generic(&self, settings: &SinkSettings, field: &Field) -> Result<String, DbError> {
        let generic = Ddl::new(settings).sql_type(&field.name, &field.field_type.kind, None)?;
        Ok(mapping::catalog_spelling(
            &generic.to_ascii_lowercase(),
            self.mysql,
        ))
    }

    /// Returns the columns that have to be altered before the event is written. The list may be empty if the task only
    /// has to record the event's types in its history.
    pub(crate) async fn compare(
        &mut self,
        store: &mut dyn Store,
        arrival: Arrival<'_>,
        layout: &mut Layout,
    ) -> Result<Retyping, DbError> {
        let version = Version::new(layout);
        let facts = arrival.facts.filter(|facts| !facts.is_view());

        let mut columns = Vec::new();
        let mut shortened = Vec::new();
        let mut waiting = Vec::new();
        for index in 0..layout.fields.len() {
            let column = facts.and_then(|facts| layout.column(facts, &layout.fields[index].name));
            let field = &mut layout.fields[index];
            let column = column.filter(|column| column.fallback != Fallback::Generated);
            let (Some(column), Some(copied)) = (column, &mut field.copied) else {
                continue;
            };

            let sight = self.history.sight(arrival, &version, &field.name);
            // If the wanted type is only a guess, keep a user-defined type that the user has given the PostgreSQL
            // column, because such events cannot name one. Keep it until the source's type changes.
            let is_guess = field.source_type.is_none() || copied.engine.database() != copied.target;
            if is_guess
                && copied.target == Database::Postgres
                && sight != Sight::Changed
                && let Some(labels) = user_defined_labels(store, column).await?
            {
                copied.declared.clone_from(&column.declared);
                copied.labels = labels;
            }

            shortened.extend(Retype::for_key_share(column, copied));
            let is_limited = self
                .history
                .is_limited(arrival.table, &column.name, &copied.declared);
            match Retype::new(column, copied, sight) {
                Some(retype) => columns.push(retype),
                None if arrival.is_ordered && !copied.is_key && !is_limited => {
                    waiting.extend(Retype::new(column, copied, Sight::Unknown));
                }
                None => {}
            }
        }

        if !columns.is_empty() {
            waiting.clear();
        }
        let waiting = Retyping {
            columns: waiting,
            shortened: Vec::new(),
            version: version.clone(),
        };
        self.restorations.set(arrival.table, waiting);

        Ok(Retyping {
            columns,
            shortened,
            version,
        })
    }
}

/// Whether the field is text that a column of its source type would misread or reject.
fn needs_text(field: &Field, source: &str) -> bool {
    let name = TypeName::new(source);
    let is_text = match &field.field_type.kind {
        Kind::Array(element) => **element == Kind::Text,
        kind => *kind == Kind::Text && !name.is_array && !field.has_logical_type,
    };
    let base = name.base();
    // `binary.handling.mode` can encode bytes as Base64 or hex.
    let is_encoded = base == "bytea" || base.ends_with("blob") || base.ends_with("binary");
    is_text && is_encoded
}

fn has_fixed_text(field: &Field, engine: Engine) -> bool {
    let source = field.source_type.as_deref().unwrap_or_default();
    let is_fixed = match Capacity::parse(engine.database(), source) {
        Some(Capacity::Decimal(Some(_))) => engine == Engine::Postgres,
        Some(Capacity::Date | Capacity::Timestamp(_) | Capacity::Instant(_)) => engine != Engine::Postgres,
        _ => false,
    };
    is_fixed && field.field_type.kind == Kind::Text && !field.has_logical_type
}

/// Whether the field is the text of a MySQL `TIMESTAMP`, which is in UTC. PostgreSQL's timestamp types do not match,
/// because their names end in `with time zone` or `without time zone`.
pub(crate) fn is_utc_text(field: &Field) -> bool {
    let source = field.source_type.as_deref().map(TypeName::new);
    source.is_some_and(|name| name.words == "timestamp")
        && field.field_type.kind == Kind::Text
        && !field.has_logical_type
}

/// Returns the labels of a MySQL `ENUM` or `SET`, or `None` for other types.
pub(crate) fn mysql_labels(declared: &str) -> Option<Vec<String>> {
    TypeName::new(declared).labels()
}

/// Returns the target's spelling of a PostgreSQL type, if it has that type.
async fn find_postgres_type(store: &mut dyn Store, source: &str) -> Result<Option<String>, DbError> {
    let name = TypeName::new(source);
    // Reject the `reg*` types too, because their values refer to objects of the source database.
    if !name.is_postgres_syntax() || name.base().starts_with("reg") {
        return Ok(None);
    }
    if name.base() != "numeric" && Capacity::parse(Database::Postgres, source).is_some() {
        return Ok(Some(source.to_owned()));
    }

    let [full, words] =
        [source.trim_end_matches("[]"), &name.words].map(|text| Database::Postgres.literal(text));
    let sql = format!(
        "SELECT format_type(oid, NULL), typnamespace = 'pg_catalog'::regnamespace FROM pg_catalog.pg_type \
         WHERE (oid = to_regtype({full}) OR typname = {words}) AND typtype IN ('b', 'r', 'm') \
         AND has_schema_privilege(typnamespace, 'USAGE') ORDER BY pg_type_is_visible(oid) DESC LIMIT 1"
    );
    let row = match store.read(&sql).await {
        Ok(rows) => rows.concat(),
        // Treat a permanent error as a missing type, because an older server rejects some modifiers, such as a negative
        // scale.
        Err(error) if error.remedy() == Remedy::Fail => Vec::new(),
        Err(error) => return Err(error),
    };

    Ok(match &row[..] {
        [_, is_built_in] if is_built_in == "t" => Some(source.to_owned()),
        [spelled, _] => source
            .strip_prefix(&name.words)
            .map(|rest| format!("{spelled}{rest}")),
        _ => None,
    })
}

/// Returns the labels of a column's user-defined type, which are empty unless it is an enum. Returns `None` for a
/// built-in type.
async fn user_defined_labels(
    store: &mut dyn Store,
    column: &TableColumn,
) -> Result<Option<Vec<String>>, DbError> {
    if Capacity::parse(Database::Postgres, &column.declared).is_some() {
        return Ok(None);
    }
    let sql = format!(
        "SELECT e.enumlabel IS NOT NULL, e.enumlabel FROM pg_catalog.pg_type t \
         LEFT JOIN pg_catalog.pg_enum e ON e.enumtypid = t.oid \
         WHERE t.oid = to_regtype({}) AND t.typnamespace <> 'pg_catalog'::regnamespace",
        Database::Postgres.literal(column.sql_type.trim_end_matches("[]"))
    );
    let rows = store.read(&sql).await?;
    let labels = rows.iter().filter_map(|row| match &row[..] {
        [is_label, label] if is_label == "t" => Some(label.clone()),
        _ => None,
    });
    Ok((!rows.is_empty()).then(|| labels.collect()))
}
