//! Translates a source type to the target's catalog spelling. `None` selects the type that the field's schema implies.

use towpath_sql_client::database::Database;

use super::Engine;
use super::names::{self, TypeName};
use crate::sink::capacity::{Capacity, MYSQL_PRECISION, MYSQL_SCALE};
use crate::sink::cell::Kind;

/// The longest `VARCHAR` in `utf8mb4`.
const MAX_VARCHAR: usize = 16_383;

/// The product and version of a MySQL or MariaDB target.
#[derive(Clone, Copy, Debug)]
pub(super) struct MySqlServer {
    is_mariadb: bool,
    version: (u32, u32),
}

impl MySqlServer {
    pub(super) fn from_version(text: &str) -> Self {
        let mut numbers = text.split('.').map(|number| number.parse().unwrap_or_default());
        Self {
            is_mariadb: text.contains("MariaDB"),
            version: (
                numbers.next().unwrap_or_default(),
                numbers.next().unwrap_or_default(),
            ),
        }
    }

    fn is_mariadb_since(self, major: u32, minor: u32) -> bool {
        self.is_mariadb && self.version >= (major, minor)
    }

    /// Returns the type for JSON. MariaDB gets a plain `LONGTEXT`, because its `JSON` adds a check constraint that
    /// would outlive a change of the source's type.
    fn json(self) -> &'static str {
        if self.is_mariadb { "longtext" } else { "json" }
    }
}

fn varchar(length: Option<usize>) -> String {
    match length {
        Some(length @ ..=MAX_VARCHAR) => format!("varchar({length})"),
        _ => "longtext".to_owned(),
    }
}

/// Respells one of the types of `Ddl::sql_type`, in lower case.
pub(super) fn catalog_spelling(generic: &str, mysql: Option<MySqlServer>) -> String {
    if let Some(element) = generic.strip_suffix("[]") {
        return catalog_spelling(element, mysql) + "[]";
    }
    let spelled = match (generic, mysql) {
        ("json", Some(server)) => server.json(),
        ("int", None) => "integer",
        ("decimal", None) => "numeric",
        ("time", None) => "time without time zone",
        ("timestamp", None) => "timestamp without time zone",
        ("timestamptz", None) => "timestamp with time zone",
        _ => generic,
    };
    spelled.to_owned()
}

pub(super) fn mysql_to_mysql(source: &str, engine: Engine, server: MySqlServer) -> Option<String> {
    let source = names::normalize_mysql(source)?;
    let name = TypeName::new(&source);
    let has_vectors = server.is_mariadb_since(11, 7) || (!server.is_mariadb && server.version >= (9, 0));
    let is_too_fine = matches!(
        Capacity::parse(Database::MySql, &source),
        Some(Capacity::Decimal(Some((_, scale)))) if scale > MYSQL_SCALE
    );
    let translated = match name.base() {
        "varchar" => return Some(varchar(name.size())),
        "json" if engine == Engine::MariaDb => "longtext",
        "json" => server.json(),
        "decimal" if is_too_fine && !server.is_mariadb => "longtext",
        "uuid" if !server.is_mariadb_since(10, 7) => "char(36)",
        "inet4" if !server.is_mariadb_since(10, 10) => "varchar(15)",
        "inet6" if !server.is_mariadb_since(10, 5) => "varchar(45)",
        "vector" if !has_vectors => return None,
        _ => &source,
    };
    Some(translated.to_owned())
}

pub(super) fn mysql_to_postgres(source: &str, engine: Engine) -> Option<String> {
    let source = names::normalize_mysql(source)?;
    let name = TypeName::new(&source);
    let size = name.size().unwrap_or_default();

    let translated = match (name.base(), name.words.ends_with("unsigned")) {
        ("tinyint" | "year", _) | ("smallint", false) => "smallint",
        ("smallint" | "mediumint", _) | ("int", false) => "integer",
        ("int", true) | ("bigint", false) => "bigint",
        ("bigint", true) => "numeric(20,0)",
        ("decimal", _) if name.modifiers.contains(',') => {
            return Some(format!("numeric({})", name.modifiers));
        }
        ("bit", _) if size > 1 => return Some(format!("bit({size})")),
        // Use `character varying` for `char` too, because PostgreSQL's `character` would pad the values.
        ("char" | "varchar", _) if size > 0 => return Some(format!("character varying({size})")),
        ("json", _) if engine == Engine::MariaDb => "text",
        ("date", _) => "date",
        ("datetime", _) => return Some(format!("timestamp({size}) without time zone")),
        ("timestamp", _) => return Some(format!("timestamp({size}) with time zone")),
        // Use `interval`, because MySQL's `TIME` ranges from -838 to 838 hours.
        ("time", _) => "interval",
        _ if name.is_spatial() => "bytea",
        _ => return None,
    };
    Some(translated.to_owned())
}

pub(super) fn postgres_to_mysql(source: &str, kind: &Kind, server: MySqlServer) -> Option<String> {
    let translated = match (Capacity::parse(Database::Postgres, source), source, kind) {
        (Some(Capacity::Boolean), ..) => "tinyint(1)",
        (Some(Capacity::Decimal(Some((precision, scale)))), ..)
            if precision <= MYSQL_PRECISION && (0..=precision.min(MYSQL_SCALE)).contains(&scale) =>
        {
            return Some(format!("decimal({precision},{scale})"));
        }
        (Some(Capacity::Decimal(Some(_))), ..) => "longtext",
        (Some(Capacity::Decimal(None)), ..) => {
            return Some(format!("decimal({MYSQL_PRECISION},{MYSQL_SCALE})"));
        }
        // Use `VARCHAR` for fixed-length text too, because MySQL's `CHAR` would remove the padding.
        (Some(Capacity::Text(length)), ..) => return Some(varchar(length)),
        (Some(Capacity::Time(digits)), ..) => return Some(format!("time({digits})")),
        // Use `DATETIME`, because MySQL's `TIMESTAMP` covers only the years from 1970 to 2038.
        (Some(Capacity::Timestamp(digits) | Capacity::Instant(digits)), ..) => {
            return Some(format!("datetime({digits})"));
        }
        (_, "money", Kind::Decimal(Some(scale @ 0..=19))) => return Some(format!("decimal(19,{scale})")),
        (_, "oid", _) => "int unsigned",
        // Use `LONGTEXT`, which keeps spaces and duplicate members as PostgreSQL's `json` does.
        (_, "json", _) => "longtext",
        (_, "jsonb", _) => server.json(),
        _ => return None,
    };
    Some(translated.to_owned())
}
