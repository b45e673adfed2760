//! Changes the type of a column: it tries the source's new type first, and otherwise one that holds all values. It
//! never deletes rows, because an event does not tell whether a backfill follows.

use towpath_connect::error::Chain;
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::table::TableId;

use super::history::{History, Sight, Version};
use super::names::{self, TypeName};
use super::relation::Relation;
use super::{CopiedType, Engine, key_lengths};
use crate::sink::capacity::Capacity;
use crate::sink::settings::SinkSettings;
use crate::sink::store::{Fallback, Store, TableColumn};
use crate::sink::{evolution, key_mark, tables};

/// The alterations that an event needs.
#[derive(Clone, Debug)]
pub(crate) struct Retyping {
    pub(crate) columns: Vec<Retype>,
    /// The alterations that can make room in a MySQL key. They apply only if the server finds the key too long.
    pub(super) shortened: Vec<Retype>,
    pub(crate) version: Version,
}

/// The ways to alter one column, in order of preference.
#[derive(Clone, Debug)]
pub(crate) struct Retype {
    column: String,
    current: String,
    copied: CopiedType,
    attempts: Vec<Attempt>,
    /// Whether the column can store the field's values even if every attempt fails.
    is_optional: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Attempt {
    /// A type of the same family.
    Widen(String),
    /// A shorter MySQL type, used only if no stored value is longer. Even strict mode would silently cut off trailing
    /// spaces.
    Shorten(String),
    /// The field's type, if every stored value can be converted and restored.
    Restorable,
    /// PostgreSQL's `bytea`, if every stored value is the hex text that the sink writes for bytes.
    FromHex,
    /// A type that stores the values as text or bytes.
    Convert(String),
    /// Text in which the stored values are spelled as in their events, so that keys still match.
    SourceText,
    CatchAll,
}

impl Retyping {
    /// Alters the columns. The table must be locked, and all earlier events must be committed.
    pub(crate) async fn apply(
        &self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        table: &TableId,
        history: &mut History,
    ) -> Result<(), DbError> {
        for column in &self.columns {
            let is_replay = column.copied.is_key && key_mark::is_replay(store, settings, table).await?;
            column.alter(store, table, is_replay, &self.shortened).await?;
            history.mark_altered(table, &column.column);
        }
        history.record(table, &self.version);
        Ok(())
    }
}

impl Retype {
    /// Plans the alteration of a column. Returns `None` if the column stays as it is.
    pub(super) fn new(column: &TableColumn, copied: &CopiedType, sight: Sight) -> Option<Self> {
        let relation = Relation::new(&column.declared, copied);
        let is_mysql = copied.target == Database::MySql;
        let merges_keys =
            is_mysql && copied.is_key && column.sql_type.ends_with("char") && !column.compares_bytes;
        let is_optional = matches!(relation, Relation::Holds | Relation::CatchAll) && !merges_keys;
        // Narrow a key column when its source is narrowed. Otherwise its values could later become the text `5.00`
        // instead of `5`.
        let narrows_key = copied.is_key
            && sight == Sight::Changed
            && has_own_spelling(copied.target, &column.declared)
            && !has_own_spelling(copied.target, &copied.declared);
        let may_keep_bytes = is_mysql
            && TypeName::new(&column.declared).is_binary()
            && !TypeName::new(&copied.declared).is_binary();

        let mut attempts = match (relation, sight) {
            // Redeclare the column with the same type, because the definition of a key column adds a binary collation.
            (Relation::Holds | Relation::CatchAll, _) if merges_keys => {
                vec![Attempt::Widen(column.declared.clone())]
            }
            (Relation::Holds, _) if narrows_key => vec![Attempt::Restorable],
            (Relation::Holds, _) | (Relation::CatchAll, Sight::Old | Sight::Mixed) => return None,
            (Relation::CatchAll, _) if copied.declared == "bytea" => {
                vec![Attempt::FromHex, Attempt::Restorable]
            }
            (Relation::CatchAll, _) if !may_keep_bytes => vec![Attempt::Restorable],
            (Relation::Widen(types), _) => narrows_key
                .then_some(Attempt::Restorable)
                .into_iter()
                .chain(types.into_iter().map(Attempt::Widen))
                .chain([Attempt::CatchAll])
                .collect(),
            (_, Sight::Mixed) => vec![Attempt::CatchAll],
            _ => vec![Attempt::Restorable, Attempt::CatchAll],
        };

        // Fall back to a bytes type, because the stored bytes may not be valid text.
        if may_keep_bytes && !is_optional {
            attempts.push(Attempt::Convert(copied.mysql_bytes_type()));
        }
        Some(Self {
            column: column.name.clone(),
            current: column.declared.clone(),
            copied: copied.clone(),
            attempts,
            is_optional,
        })
    }

    /// The alteration for a value that the column's type cannot store.
    pub(super) fn for_limit(column: &TableColumn, copied: &CopiedType, wider: String) -> Self {
        let is_mysql_date = copied.target == Database::Postgres && copied.engine != Engine::Postgres;
        let attempt = if copied.has_fixed_text && (is_mysql_date || column.declared == copied.declared) {
            Attempt::SourceText
        } else {
            Attempt::Convert(wider)
        };
        Self {
            column: column.name.clone(),
            current: column.declared.clone(),
            copied: copied.clone(),
            attempts: vec![attempt],
            is_optional: false,
        }
    }

    /// Shortens a MySQL key column that exceeds its share of the key.
    pub(super) fn for_key_share(column: &TableColumn, copied: &CopiedType) -> Option<Self> {
        let share = copied.key_length?;
        let is_longer = column.sql_type.starts_with("var") && names::mysql_length(&column.declared)? > share;
        is_longer.then(|| Self {
            column: column.name.clone(),
            current: column.declared.clone(),
            copied: copied.clone(),
            attempts: vec![Attempt::Shorten(format!("{}({share})", column.sql_type))],
            is_optional: true,
        })
    }

    /// Applies the alteration from [`Self::for_limit`].
    pub(crate) async fn apply(
        &self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        table: &TableId,
        history: &mut History,
    ) -> Result<(), DbError> {
        let lock = evolution::lock(store, settings, table).await?;
        let altered = self.alter(store, table, false, &[]).await;
        lock.release(store, altered).await?;
        history.mark_limited(table, &self.column, &self.copied.declared);
        Ok(())
    }

    async fn describe(&self, store: &mut dyn Store, table: &TableId) -> Result<Option<TableColumn>, DbError> {
        let columns = store.describe(table).await?.map(|facts| facts.columns);
        Ok(columns
            .into_iter()
            .flatten()
            .find(|column| column.name == self.column))
    }

    /// Alters the column. `is_replay` means that a truncation follows if the key's type conflicts with the rows.
    async fn alter(
        &self,
        store: &mut dyn Store,
        table: &TableId,
        is_replay: bool,
        shortened: &[Self],
    ) -> Result<(), DbError> {
        let column = self.describe(store, table).await?;
        // Another task may have altered the column in the meantime.
        let Some(column) = column.filter(|column| column.declared == self.current) else {
            return Ok(());
        };

        let database = self.copied.target;
        let must_keep_spelling = self.copied.is_key
            && !is_replay
            && has_own_spelling(database, &self.current)
            && tables::has_rows(store, database, table).await?;

        let mut failure = None;
        for attempt in &self.attempts {
            if must_keep_spelling
                && *attempt != Attempt::SourceText
                && matches!(
                    Capacity::parse(database, &self.declared(attempt)),
                    Some(Capacity::Text(_))
                )
            {
                return Err(DbError::Missing(format!(
                    "key column \"{}\" of table \"{table}\" has the type {}, which cannot store all values of its \
                     source, and as text the stored keys would not match their events; empty the table, restart the \
                     task and backfill the table",
                    self.column, self.current
                )));
            }

            if !self.is_lossless(store, table, &column, attempt).await? {
                continue;
            }

            let sql = self.statements(attempt, table, &column).join("; ");
            let mut ran = evolution::attempt(store, database, &sql).await?;
            for other in shortened.iter().filter(|other| other.column != self.column) {
                if ran.as_ref().is_err_and(key_lengths::is_too_long) {
                    Box::pin(other.alter(store, table, false, &[])).await?;
                    ran = evolution::attempt(store, database, &sql).await?;
                }
            }

            match ran {
                Ok(()) => {
                    tracing::info!(%table, sql, "table altered");
                    return match attempt {
                        Attempt::Shorten(_) => Ok(()),
                        _ => self.verify(store, table).await,
                    };
                }
                Err(error) => failure = Some(format!("`{sql}` failed: {}", Chain(&error))),
            }
        }

        if self.is_optional {
            tracing::info!(%table, column = self.column, "column keeps its type, which stores its old and new values");
            return Ok(());
        }
        Err(self.error(table, &failure.unwrap_or_default()))
    }

    /// Fails if the column still needs an alteration, because the task would repeat it forever.
    async fn verify(&self, store: &mut dyn Store, table: &TableId) -> Result<(), DbError> {
        let column = self.describe(store, table).await?;
        match column.map(|column| (Relation::new(&column.declared, &self.copied), column.declared)) {
            Some((Relation::Widen(_) | Relation::Unrelated, declared)) => {
                Err(self.error(table, &format!("the database made it {declared}")))
            }
            _ => Ok(()),
        }
    }

    fn error(&self, table: &TableId, cause: &str) -> DbError {
        DbError::Missing(format!(
            "column \"{}\" of table \"{table}\" has the type {}, which cannot store all values of its source; remove \
             what depends on the column, or change it to {} by hand; {cause}",
            self.column,
            self.current,
            self.attempts
                .first()
                .map(|attempt| self.declared(attempt))
                .unwrap_or_default()
        ))
    }

    fn declared(&self, attempt: &Attempt) -> String {
        match attempt {
            Attempt::Widen(declared) | Attempt::Shorten(declared) | Attempt::Convert(declared) => {
                declared.clone()
            }
            Attempt::Restorable | Attempt::FromHex => self.copied.declared.clone(),
            Attempt::CatchAll => self.copied.catch_all(),
            Attempt::SourceText => self.copied.text_type(),
        }
    }

    fn statements(&self, attempt: &Attempt, table: &TableId, column: &TableColumn) -> Vec<String> {
        let copied = &self.copied;
        let database = self.copied.target;
        let table = table.quoted(database);
        let name = database.quoted(&column.name);
        let declared = self.declared(attempt);
        let mut statements = Vec::new();

        if database == Database::Postgres {
            let using = match attempt {
                Attempt::Widen(_) => String::new(),
                Attempt::CatchAll => format!(" USING {name}::text"),
                Attempt::SourceText => format!(
                    " USING {}",
                    stored_date_text(&name, &column.declared, &copied.declared)
                ),
                Attempt::FromHex => format!(" USING {name}::bytea"),
                _ => format!(" USING {}", conversion(&name, &column.declared, &declared)),
            };
            // Drop the default first, because `USING` does not apply to it.
            if !using.is_empty() && column.fallback != Fallback::Null {
                statements.push(format!("ALTER TABLE {table} ALTER {name} DROP DEFAULT"));
            }
            statements.push(format!("ALTER TABLE {table} ALTER {name} TYPE {declared}{using}"));
            return statements;
        }

        let steps = mysql_steps(attempt, column, &declared)
            .iter()
            .map(|step| (*step).to_owned());
        let nullability = if column.is_nullable { "NULL" } else { "NOT NULL" };
        for declared in steps.chain([declared]) {
            let counts =
                column.fallback == Fallback::Sequence && TypeName::new(&declared).base().ends_with("int");
            let counter = if counts && matches!(attempt, Attempt::Widen(_)) {
                " AUTO_INCREMENT"
            } else {
                ""
            };
            let definition = copied.define(&declared);
            statements.push(format!(
                "ALTER TABLE {table} MODIFY {name} {definition} {nullability}{counter}"
            ));
        }
        statements
    }

    /// Whether the attempt would keep every stored value, if it succeeds.
    async fn is_lossless(
        &self,
        store: &mut dyn Store,
        table: &TableId,
        column: &TableColumn,
        attempt: &Attempt,
    ) -> Result<bool, DbError> {
        let database = self.copied.target;
        let name = database.quoted(&column.name);
        let from = &column.declared;
        let to = &self.copied.declared;
        let is_changed = match attempt {
            Attempt::Widen(_) | Attempt::Convert(_) | Attempt::SourceText | Attempt::CatchAll => None,
            Attempt::Shorten(shorter) => {
                names::mysql_length(shorter).map(|most| format!("CHAR_LENGTH({name}) > {most}"))
            }
            Attempt::FromHex => Some(format!(r"E'\\x' || encode({name}::bytea, 'hex') <> {name}")),
            Attempt::Restorable if database == Database::MySql => mysql_loss(&name, column, &self.copied),
            // The source's own conversion also discards the layout of the text.
            Attempt::Restorable if to == "jsonb" => None,
            Attempt::Restorable => {
                let restored = conversion(&format!("({})::{to}", conversion(&name, from, to)), to, from);
                let differs = format!("({restored})::{from}::text IS DISTINCT FROM {name}::text");
                // Bytes that were written to a text column are in hex, and converting that text would encode them twice.
                Some(match to.as_str() {
                    "bytea" => format!(r"({differs} OR left({name}::text, 2) = E'\\x')"),
                    _ => differs,
                })
            }
        };
        let Some(is_changed) = is_changed else {
            return Ok(true);
        };

        let sql = format!(
            "SELECT 1 FROM {} WHERE {name} IS NOT NULL AND {is_changed} LIMIT 1",
            table.quoted(database)
        );

        evolution::savepoint(store, database).await?;
        let found = store.read(&sql).await;
        if let Err(error) = &found
            && error.remedy() != Remedy::Fail
        {
            return found.map(|_| false);
        }

        evolution::undo(store, database).await?;
        Ok(found.is_ok_and(|rows| rows.is_empty()))
    }
}

/// The types that a MySQL column passes through, because the direct conversion would change or reject values.
fn mysql_steps(attempt: &Attempt, column: &TableColumn, declared: &str) -> &'static [&'static str] {
    let is_text = matches!(
        Capacity::parse(Database::MySql, declared),
        Some(Capacity::Text(_))
    );
    let is_from_digits = names::mysql_length(&column.declared).is_some();
    match (column.sql_type.as_str(), TypeName::new(declared).words.as_str()) {
        // The text of a `FLOAT` has only six digits.
        ("float", _) if is_text => &["double"],
        ("bit", "bit") => &[],
        // Text and bytes hold bits as a decimal number.
        ("bit", _) if *attempt != Attempt::Restorable => &["bigint unsigned"],
        // The server reads digits as a signed integer.
        (_, "bit") if is_from_digits => &["decimal(20,0) unsigned", "bigint unsigned"],
        (_, "bigint unsigned") if is_from_digits => &["decimal(20,0) unsigned"],
        _ => &[],
    }
}

/// Whether the database's text of a value can differ from the source's, as in `5.00` and `5`.
fn has_own_spelling(database: Database, declared: &str) -> bool {
    use Capacity::{Decimal, Float32, Float64, Instant, Timestamp};
    matches!(
        Capacity::parse(database, declared),
        Some(Decimal(_) | Float32 | Float64 | Timestamp(_) | Instant(_))
    )
}

/// Builds the PostgreSQL expression that converts a value. The expression applies no length limit and leaves that to
/// the assignment to the column, because a cast would truncate the value instead of failing.
fn conversion(value: &str, from: &str, to: &str) -> String {
    let [source, target] = [from, to].map(|declared| Capacity::parse(Database::Postgres, declared));
    let name = TypeName::new(to);
    let brackets = if name.is_array { "[]" } else { "" };
    match (source, target) {
        (Some(Capacity::Bytes(_)), Some(Capacity::Text(_))) => format!("convert_from({value}, 'UTF8')"),
        (Some(Capacity::Text(_)), Some(Capacity::Bytes(_))) => format!("convert_to({value}::text, 'UTF8')"),
        (Some(Capacity::Boolean), Some(number)) if number.is_number() => format!("{value}::int"),
        _ if name.base() == "character" => format!("{value}::text::text{brackets}"),
        _ if name.base() == "bit" => format!("{value}::text::varbit{brackets}"),
        _ => format!("{value}::text::{to}"),
    }
}

/// Like [`mysql_date_text`], for a column that may be wider than its source's type. A value from before the source was
/// narrowed keeps its digits.
fn stored_date_text(name: &str, current: &str, wanted: &str) -> String {
    let stored = mysql_date_text(name, current);
    if current == wanted {
        return stored;
    }
    let narrowed = format!("{name}::{wanted}");
    let text = mysql_date_text(&narrowed, wanted);
    format!("CASE WHEN {name} = {narrowed} THEN {text} ELSE {stored} END")
}

/// Builds the PostgreSQL expression for MySQL's text of a date or timestamp, which is in UTC and has all digits.
fn mysql_date_text(name: &str, declared: &str) -> String {
    const SECONDS: &str = "YYYY-MM-DD HH24:MI:SS";
    let (value, digits) = match Capacity::parse(Database::Postgres, declared) {
        Some(Capacity::Timestamp(digits)) => (name.to_owned(), digits),
        Some(Capacity::Instant(digits)) => (format!("{name} AT TIME ZONE 'UTC'"), digits),
        _ => return format!("to_char({name}::timestamp, 'YYYY-MM-DD')"),
    };
    match digits {
        0 => format!("to_char({value}, '{SECONDS}')"),
        _ => format!("to_char({value}, '{SECONDS}.') || left(to_char({value}, 'US'), {digits})"),
    }
}

/// Builds the condition for a value that MySQL might change silently. `None` means that strict mode rejects any loss.
fn mysql_loss(name: &str, column: &TableColumn, copied: &CopiedType) -> Option<String> {
    let wanted = TypeName::new(&copied.declared);
    let is_text_or_bytes = names::mysql_length(&column.declared).is_some();

    let cast = match Capacity::parse(Database::MySql, &copied.declared) {
        Some(Capacity::Text(_) | Capacity::Bytes(_) | Capacity::Uuid) => return None,
        Some(Capacity::Integer(_)) => format!("CAST({name} AS DECIMAL(65,0))"),
        Some(Capacity::Decimal(Some((precision, scale)))) => {
            format!("CAST({name} AS DECIMAL({precision},{scale}))")
        }
        Some(Capacity::Float64) if is_text_or_bytes => return Some(mysql_double_loss(name)),
        Some(Capacity::Float64) => format!("CAST({name} + 0e0 AS DECIMAL(65,30))"),
        Some(Capacity::Date) => format!("CAST({name} AS DATE)"),
        Some(Capacity::Time(digits)) => format!("CAST({name} AS TIME({digits}))"),
        Some(Capacity::Timestamp(digits) | Capacity::Instant(digits)) => {
            format!("CAST({name} AS DATETIME({digits}))")
        }
        _ if copied.declared == "json" => format!("CAST({name} AS JSON)"),
        _ if wanted.base() == "bit" => {
            let most = u64::MAX.checked_shr(64_u32.saturating_sub(wanted.modifiers.parse().unwrap_or(1)));
            format!(
                "LEAST(GREATEST(CAST({name} AS DECIMAL(65,0)), 0), {})",
                most.unwrap_or_default()
            )
        }
        // A number of one or two digits would get a century.
        _ if wanted.base() == "year" => format!("LEAST(GREATEST(CAST({name} AS DECIMAL(65,0)), 1901), 2155)"),
        _ if wanted.base().starts_with("inet") => format!("CAST(CAST({name} AS {}) AS CHAR)", wanted.base()),
        _ if wanted.labels().is_some() || (wanted.is_spatial() && is_text_or_bytes) => return None,
        _ => return Some("TRUE".to_owned()),
    };

    Some(if is_text_or_bytes {
        format!("NOT (CAST({cast} AS BINARY) <=> CAST({name} AS BINARY))")
    } else {
        format!("NOT ({cast} <=> {name})")
    })
}

/// Builds the condition for text that is not a double as the sink writes it. The server's own text has another layout,
/// so only the significant digits are compared.
fn mysql_double_loss(name: &str) -> String {
    const WRITTEN: &str = "'^-?(0|[1-9][0-9]*)[.](0|[0-9]*[1-9])(E-?[0-9]+)?$'";
    let [stored, converted] = [name, &format!("{name} + 0e0")].map(|value| {
        let mantissa = format!("SUBSTRING_INDEX(LOWER(CAST({value} AS CHAR)), 'e', 1)");
        format!("TRIM(BOTH '0' FROM REPLACE(REPLACE({mantissa}, '.', ''), '-', ''))")
    });
    format!("NOT (CAST({name} AS CHAR) REGEXP {WRITTEN} AND {stored} <=> {converted})")
}
