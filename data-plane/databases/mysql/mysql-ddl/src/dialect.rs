//! What the result of a statement depends on: the session's `sql_mode`, and which of Debezium's parsers to follow.

use crate::Options;

const REAL_AS_FLOAT: u64 = 1;
const ANSI_QUOTES: u64 = 1 << 2;
const ORACLE: u64 = 1 << 9;
const MAXDB: u64 = 1 << 12;
const NO_BACKSLASH_ESCAPES: u64 = 1 << 20;
/// `STRICT_TRANS_TABLES` and `STRICT_ALL_TABLES`.
const STRICT: u64 = 0b11 << 21;
const EMPTY_STRING_IS_NULL: u64 = 1 << 32;

/// The options for parsing a statement. Every dialect accepts the syntax of both MySQL and MariaDB; dialects differ
/// only in the table model that a statement produces.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Dialect {
    pub(crate) is_mariadb: bool,
    /// Whether to follow Debezium's parser for MariaDB, which resembles the one that Debezium used for MySQL before
    /// 3.6.
    pub(crate) is_legacy: bool,
    /// Whether `TINYINT` has its own JDBC type. Before Debezium 3.7, it had the JDBC type `SMALLINT`.
    pub(crate) has_tinyint: bool,
    pub(crate) keeps_comments: bool,
    pub(crate) sql_mode: u64,
}

impl Dialect {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            is_mariadb: options.is_mariadb,
            is_legacy: options.is_mariadb || !options.release.is_at_least(3, 6),
            has_tinyint: options.release.is_at_least(3, 7),
            keeps_comments: options.keeps_comments,
            sql_mode: 0,
        }
    }

    /// Returns a dialect for a statement from either server.
    pub(crate) fn any(sql_mode: u64) -> Self {
        Self {
            is_mariadb: true,
            sql_mode,
            ..Self::default()
        }
    }

    pub(crate) fn real_is_float(self) -> bool {
        self.sql_mode & REAL_AS_FLOAT != 0
    }

    pub(crate) fn has_ansi_quotes(self) -> bool {
        self.sql_mode & ANSI_QUOTES != 0
    }

    pub(crate) fn has_backslash_escapes(self) -> bool {
        self.sql_mode & NO_BACKSLASH_ESCAPES == 0
    }

    pub(crate) fn is_strict(self) -> bool {
        self.sql_mode & STRICT != 0
    }

    pub(crate) fn has_null_for_empty_string(self) -> bool {
        self.is_mariadb && self.sql_mode & EMPTY_STRING_IS_NULL != 0
    }

    pub(crate) fn has_oracle_types(self) -> bool {
        self.is_mariadb && self.sql_mode & ORACLE != 0
    }

    pub(crate) fn has_maxdb_types(self) -> bool {
        self.sql_mode & MAXDB != 0
    }

    /// The character set that a collation implies, as Debezium's tables of collations name it.
    pub(crate) fn charset_of_collation(self, collation: &str) -> Option<String> {
        let charset = collation_prefix(collation)?.to_ascii_lowercase();
        Some(if charset == "utf8" {
            "utf8mb3".to_owned()
        } else {
            charset
        })
    }
}

/// Returns the character set in a collation's name. MariaDB's `uca1400_ai_ci` and `DEFAULT` name none, because they
/// apply to several character sets.
pub(crate) fn collation_prefix(collation: &str) -> Option<&str> {
    let prefix = collation.split('_').next()?;
    let is_shared = prefix.eq_ignore_ascii_case("default")
        || prefix
            .get(..3)
            .is_some_and(|start| start.eq_ignore_ascii_case("uca"));
    (!is_shared).then_some(prefix)
}
