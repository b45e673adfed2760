//! The supported databases and their SQL dialect differences.

use std::fmt;

use towpath_connect::sql::{mysql, postgres};
use towpath_java_time::moment::{Moment, SECONDS_PER_DAY};

/// A family of databases that share a protocol and a dialect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Database {
    /// MySQL and MariaDB.
    MySql,
    Postgres,
    Sqlite,
}

impl Database {
    /// The name to use in messages.
    pub fn name(self) -> &'static str {
        match self {
            Self::MySql => "MySQL",
            Self::Postgres => "PostgreSQL",
            Self::Sqlite => "SQLite",
        }
    }

    /// The corresponding value of `dialect.name`.
    pub fn dialect(self) -> &'static str {
        match self {
            Self::MySql => "MySqlDatabaseDialect",
            Self::Postgres => "PostgreSqlDatabaseDialect",
            Self::Sqlite => "SqliteDatabaseDialect",
        }
    }

    /// The quote character for identifiers.
    pub fn quote(self) -> char {
        match self {
            Self::MySql | Self::Sqlite => '`',
            Self::Postgres => '"',
        }
    }

    /// Quotes an identifier, doubling any quote characters in it.
    pub fn quoted(self, name: &str) -> String {
        match self {
            Self::MySql | Self::Sqlite => mysql::quote_identifier(name),
            Self::Postgres => postgres::quote_identifier(name),
        }
    }

    /// Formats text as a literal that does not depend on the session's escaping rules.
    pub fn literal(self, text: &str) -> String {
        match self {
            Self::MySql => format!("_utf8mb4 x'{}'", hex::encode(text)),
            Self::Postgres => format!("E'{}'", text.replace('\\', "\\\\").replace('\'', "''")),
            Self::Sqlite => format!("'{}'", text.replace('\'', "''")),
        }
    }

    /// The placeholder for the n-th (1-based) parameter when it is an integer.
    pub fn integer_parameter(self, number: usize) -> String {
        match self {
            // Cast the parameter, because the server would otherwise expect the column's own type, which can be any
            // numeric type.
            Self::Postgres => format!("CAST(${number} AS bigint)"),
            Self::MySql | Self::Sqlite => "?".to_owned(),
        }
    }

    /// The placeholder for the n-th (1-based) parameter when it is a timestamp.
    pub fn moment_parameter(self, number: usize) -> String {
        match self {
            Self::Postgres => format!("${number}"),
            Self::MySql | Self::Sqlite => "?".to_owned(),
        }
    }

    /// The default lower bound for timestamp mode; `None` means unbounded. MySQL needs a bound to exclude its zero
    /// dates, which are invalid and sort before all valid timestamps.
    pub fn first_moment(self) -> Option<Moment> {
        const SECOND_DAY_OF_YEAR_1: i64 = -719_161;
        match self {
            Self::MySql => Some(Moment::new(SECOND_DAY_OF_YEAR_1 * SECONDS_PER_DAY, 0)),
            Self::Postgres | Self::Sqlite => None,
        }
    }
}

impl fmt::Display for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
