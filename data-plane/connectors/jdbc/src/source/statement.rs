//! Builds the SQL that reads a table or query, either in full or after a position.

use towpath_java_time::moment::Moment;
use towpath_sql_client::database::Database;
use towpath_sql_client::table::TableId;

use super::keys::choices::Mode;
use super::offset::Position;
use super::rows::Cursor;
use super::settings::{InitialTimestamp, Settings};
use super::unread::Unread;

/// The SQLite function that converts any stored time value to microseconds since 1970.
pub(crate) const MOMENT_FUNCTION: &str = "towpath_micros";

/// A bind parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bind {
    Integer(i64),
    Moment(Moment),
    /// The exclusive upper time bound. For a local-time column during a repeated DST hour, the bound moves back to the
    /// start of that hour ([`towpath_java_time::zone::Zone::wall_end`]), because new rows can still sort between
    /// existing ones.
    End(Moment),
}

/// A SQL statement and its bind parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Statement {
    pub(crate) sql: String,
    pub(crate) binds: Vec<Bind>,
    /// The table that all columns come from, as written in the statement.
    pub(crate) table: Option<String>,
}

/// The bounds of one read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) after: Position,
    /// The exclusive upper timestamp bound. Only used in modes with a timestamp.
    pub(crate) before: Moment,
    /// The inclusive upper ID bound. Only used in `incrementing` mode.
    pub(crate) up_to: Option<i64>,
}

/// The statement that reads the rows of `range` from the table, or from the query if there is no table.
pub(crate) fn build(
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    range: &Range,
) -> Statement {
    let mode = settings.progress.mode;
    let mut statement = Statement {
        sql: from(settings, table),
        binds: Vec::new(),
        table: table.map(|table| table_name(settings, table)),
    };

    let names = Names::new(settings, cursor);
    let mut suffix = own_limit(settings, table).unwrap_or(&settings.query_suffix);
    match mode {
        Mode::Bulk => {}
        Mode::Incrementing => names.by_id(&mut statement, first_id(settings, range), range.up_to),
        Mode::Timestamp | Mode::TimestampIncrementing => {
            let order = names.restrict_times(&mut statement, settings, range);
            if mode == Mode::Timestamp && is_limit(suffix) {
                // The limit only chooses the last timestamp, because a later read cannot continue among its rows.
                let time = &names.time;
                let limited =
                    format!(" AND {time} <= (SELECT MAX(row_time) FROM (SELECT {time} AS row_time FROM ");
                statement.sql.push_str(&(limited + &source(settings, table)));
                names.restrict_times(&mut statement, settings, range);
                let limit = std::mem::take(&mut suffix).trim_end_matches([';', ' ']);
                statement
                    .sql
                    .push_str(&format!(" ORDER BY {order} ASC {limit}\n) AS limited_rows)"));
            }
            statement.sql.push_str(&format!(" ORDER BY {order} ASC"));
        }
    }

    if !suffix.is_empty() {
        statement.sql.push(' ');
        statement.sql.push_str(suffix);
    }
    statement
}

fn is_limit(suffix: &str) -> bool {
    let is_keyword = |word: &str| word.eq_ignore_ascii_case("LIMIT") || word.eq_ignore_ascii_case("FETCH");
    suffix.split_whitespace().any(is_keyword)
}

/// Builds the statement that reads the rows whose IDs are in these inclusive ranges.
pub(crate) fn with_ids(
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    ranges: &[(i64, i64)],
) -> Statement {
    let id = Names::new(settings, cursor).id;
    Statement {
        sql: format!(
            "{} WHERE {} ORDER BY {id} ASC",
            from(settings, table),
            in_ranges(&id, ranges)
        ),
        ..without_rows(settings, table)
    }
}

/// Builds a query whose result is 0 if [`with_ids`] would read no row.
pub(crate) fn probe_ids(
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    ranges: &[(i64, i64)],
) -> String {
    let id = Names::new(settings, cursor).id;
    let source = source(settings, table);
    if settings.database() != Database::Postgres || !settings.reads_only_tables() {
        return format!("SELECT COUNT(*) FROM {source} WHERE {}", in_ranges(&id, ranges));
    }

    // PostgreSQL assumes that wide ranges have many rows, and would scan the table. So look each one up in the index,
    // which would be too slow for a query or a view that is computed each time.
    let ranges: Vec<String> = ranges
        .iter()
        .map(|(first, last)| format!("({first},{last})"))
        .collect();
    format!(
        "SELECT COUNT((SELECT MIN({id}) FROM {source} WHERE {id} BETWEEN missing_ids.low AND missing_ids.high)) \
         FROM (VALUES {}) AS missing_ids (low, high)",
        ranges.join(",")
    )
}

fn in_ranges(id: &str, ranges: &[(i64, i64)]) -> String {
    let conditions = ranges
        .iter()
        .map(|(first, last)| format!("{id} BETWEEN {first} AND {last}"));
    conditions.collect::<Vec<_>>().join(" OR ")
}

/// Builds the statement that reads the rows from one timestamp to another, inclusive.
pub(crate) fn with_times(
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    (first, last): (Moment, Moment),
) -> Statement {
    let mut statement = without_rows(settings, table);
    let names = Names::new(settings, cursor);
    let time = &names.time;
    let first = names.moment(&mut statement, first);
    let last = names.moment(&mut statement, last);

    statement.sql = format!(
        "{} WHERE {time} BETWEEN {first} AND {last} ORDER BY {time} ASC",
        from(settings, table)
    );
    statement
}

/// Builds a statement that lists the newest rows of a range of timestamps, each as a text: `TIME/ID` or `TIME`.
pub(crate) fn newest_positions(
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    range: &Range,
    limit: usize,
) -> Statement {
    let names = Names::new(settings, cursor);
    let mut statement = Statement {
        sql: source(settings, table),
        binds: Vec::new(),
        table: None,
    };
    let position = names.restrict_times(&mut statement, settings, range);
    statement.sql = format!(
        "SELECT CONCAT_WS('/', {position}) FROM {} ORDER BY {} DESC LIMIT {limit}",
        statement.sql, names.time
    );
    statement
}

/// Builds a statement that returns the same columns as [`build`], but no rows.
pub(crate) fn without_rows(settings: &Settings, table: Option<&TableId>) -> Statement {
    Statement {
        sql: format!("SELECT * FROM {} WHERE 1 = 0", source(settings, table)),
        binds: Vec::new(),
        table: table.map(|table| table_name(settings, table)),
    }
}

/// Builds a statement that returns one of the unread rows, if there are any.
pub(crate) fn first_unread(
    settings: &Settings,
    table: Option<&TableId>,
    cursor: &Cursor,
    unread: Unread,
) -> Statement {
    let mut statement = without_rows(settings, table);
    let names = Names::new(settings, cursor);
    let condition = match unread {
        Unread::WithoutTimestamp => "IS NULL".to_owned(),
        Unread::After(moment) => format!("> {}", names.moment(&mut statement, moment)),
    };
    statement.sql = format!(
        "{} WHERE {} {condition} LIMIT 1",
        from(settings, table),
        names.time
    );
    statement
}

fn from(settings: &Settings, table: Option<&TableId>) -> String {
    match (table, &settings.query) {
        (None, Some(query)) if settings.progress.mode == Mode::Bulk => query.text().to_owned(),
        _ => format!("SELECT * FROM {}", source(settings, table)),
    }
}

/// Returns the SQL after `FROM` for the table or the query.
pub(crate) fn source(settings: &Settings, table: Option<&TableId>) -> String {
    match (table, &settings.query) {
        (Some(table), _) => table_name(settings, table),
        // A subquery lets the custom query have its own conditions, joins and order. The newline keeps a trailing line
        // comment from swallowing the parenthesis.
        (None, Some(query)) => {
            let alias = settings.database().quoted("query_rows");
            format!("({}\n) AS {alias}", query.parts().0)
        }
        (None, None) => String::new(),
    }
}

/// Returns the custom query's limit clause, which is moved to the outer query so that it counts only new rows.
/// `query.suffix` takes precedence over it.
fn own_limit<'a>(settings: &'a Settings, table: Option<&TableId>) -> Option<&'a str> {
    let query = settings.query.as_ref().filter(|_| table.is_none())?;
    let counts = settings.progress.mode != Mode::Bulk && settings.query_suffix.is_empty();
    query.parts().1.filter(|_| counts)
}

/// Whether a read of new rows may stop before the last one. Any `query.suffix` is treated as a limit.
pub(crate) fn has_limit(settings: &Settings, table: Option<&TableId>) -> bool {
    own_limit(settings, table).is_some() || !settings.query_suffix.is_empty()
}

fn table_name(settings: &Settings, table: &TableId) -> String {
    let bare = TableId {
        container: None,
        name: table.name.clone(),
    };
    let table = if settings.qualify { table } else { &bare };
    if settings.quote {
        table.quoted(settings.database())
    } else {
        table.to_string()
    }
}

/// The ID to read after; `None` means from the beginning.
pub(crate) fn first_id(settings: &Settings, range: &Range) -> Option<i64> {
    range
        .after
        .incrementing
        .or(settings.progress.initial_incrementing)
}

/// The timestamp to read after; `None` means from the beginning.
fn first_time(settings: &Settings, range: &Range) -> Option<Moment> {
    range
        .after
        .timestamp
        .or(match settings.progress.initial_timestamp {
            InitialTimestamp::Beginning => settings.database().first_moment(),
            InitialTimestamp::At(moment) => Some(moment),
            // The first read starts at the database's current time.
            InitialTimestamp::Now => Some(range.before),
        })
}

/// Quotes a column name if quoting is enabled.
pub(crate) fn column_name(settings: &Settings, name: &str) -> String {
    if settings.quote {
        settings.database().quoted(name)
    } else {
        name.to_owned()
    }
}

/// The SQL expressions for the cursor columns.
struct Names {
    database: Database,
    id: String,
    /// The first non-null timestamp column.
    time: String,
}

impl Names {
    fn new(settings: &Settings, cursor: &Cursor) -> Self {
        let database = settings.database();
        let name = |name: &String| column_name(settings, name);
        let times: Vec<String> = cursor.timestamps.iter().map(name).collect();
        let time = match &times[..] {
            [one] => one.clone(),
            several => format!("COALESCE({})", several.join(",")),
        };
        Self {
            database,
            id: cursor.incrementing.as_ref().map(name).unwrap_or_default(),
            time: match database {
                // SQLite has no timestamp type, so a custom function converts its numbers and texts to microseconds.
                Database::Sqlite => format!("{MOMENT_FUNCTION}({time})"),
                Database::MySql | Database::Postgres => time,
            },
        }
    }

    fn integer(&self, statement: &mut Statement, value: i64) -> String {
        statement.binds.push(Bind::Integer(value));
        self.database.integer_parameter(statement.binds.len())
    }

    fn moment(&self, statement: &mut Statement, value: Moment) -> String {
        statement.binds.push(Bind::Moment(value));
        self.database.moment_parameter(statement.binds.len())
    }

    fn end(&self, statement: &mut Statement, value: Moment) -> String {
        statement.binds.push(Bind::End(value));
        self.database.moment_parameter(statement.binds.len())
    }

    fn by_id(&self, statement: &mut Statement, after: Option<i64>, up_to: Option<i64>) {
        let name = &self.id;
        let mut condition = match after {
            Some(id) => format!("{name} > {}", self.integer(statement, id)),
            None => format!("{name} IS NOT NULL"),
        };
        if let Some(last) = up_to {
            condition.push_str(&format!(" AND {name} <= {}", self.integer(statement, last)));
        }
        statement
            .sql
            .push_str(&format!(" WHERE {condition} ORDER BY {name} ASC"));
    }

    /// Appends the `WHERE` clause of a timestamp mode, and returns the expressions that order its rows.
    fn restrict_times(&self, statement: &mut Statement, settings: &Settings, range: &Range) -> String {
        let after = first_time(settings, range);
        if settings.progress.mode == Mode::Timestamp {
            self.by_time(statement, after, range.before);
            return self.time.clone();
        }
        self.by_both(statement, (after, first_id(settings, range)), range.before);
        format!("{},{}", self.time, self.id)
    }

    fn by_time(&self, statement: &mut Statement, after: Option<Moment>, before: Moment) {
        let name = &self.time;
        let mut condition = String::new();
        if let Some(time) = after {
            condition = format!("{name} > {} AND ", self.moment(statement, time));
        }
        let end = self.end(statement, before);
        statement
            .sql
            .push_str(&format!(" WHERE {condition}{name} < {end}"));
    }

    fn by_both(&self, statement: &mut Statement, after: (Option<Moment>, Option<i64>), before: Moment) {
        let Self {
            id: id_name,
            time: name,
            ..
        } = self;

        let mut condition = format!("{name} < {}", self.end(statement, before));
        match after {
            (None, _) => {}
            (Some(time), None) => {
                let time = self.moment(statement, time);
                condition.push_str(&format!(" AND {name} >= {time}"));
            }
            (Some(time), Some(id)) => {
                let same = self.moment(statement, time);
                let last_id = self.integer(statement, id);
                let later = self.moment(statement, time);
                condition.push_str(&format!(
                    " AND (({name} = {same} AND {id_name} > {last_id}) OR {name} > {later})"
                ));
            }
        }

        statement.sql.push_str(&format!(" WHERE {condition}"));
    }
}

#[cfg(test)]
mod tests;
