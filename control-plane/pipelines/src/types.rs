//! The source types that have values which the target's corresponding type cannot store.

use std::collections::BTreeSet;

use crate::endpoint::Engine;
use crate::report::listed;
use crate::tables::Table;

const POSTGRES_NUMBERS: &[&str] = &["FLOAT4", "FLOAT8", "REAL", "DOUBLE", "NUMERIC"];
const POSTGRES_DATES: &[&str] = &["DATE", "TIMESTAMP", "TIMESTAMPTZ"];
const MYSQL_DATES: &[&str] = &["DATE", "DATETIME", "TIMESTAMP"];
const MYSQL_TEXT: &[&str] = &[
    "CHAR",
    "VARCHAR",
    "TINYTEXT",
    "TEXT",
    "MEDIUMTEXT",
    "LONGTEXT",
    "JSON",
];

/// The values that do not fit, each with the types that can have them.
fn gaps(from: Engine, to: Engine) -> &'static [(&'static str, &'static [&'static str])] {
    match (from, to) {
        (Engine::Postgres, Engine::MySql | Engine::MariaDb) => &[
            ("NaN and infinite numbers", POSTGRES_NUMBERS),
            ("infinite dates, and years outside 1 to 9999", POSTGRES_DATES),
        ],
        (Engine::MySql | Engine::MariaDb, Engine::Postgres) => &[
            ("text with a NUL character", MYSQL_TEXT),
            ("zero dates", MYSQL_DATES),
        ],
        _ => &[],
    }
}

/// Returns one warning for all tables. Each of `types` is `schema.table.TYPE`.
pub(crate) fn warning(from: Engine, to: Engine, tables: &[Table], types: &[String]) -> Option<String> {
    let typed: BTreeSet<(&str, String)> = types
        .iter()
        .filter_map(|entry| entry.rsplit_once('.'))
        .filter_map(|(table, kind)| Some((table, kind.split([' ', '(']).next()?.to_ascii_uppercase())))
        .collect();

    let group = |(values, kinds): &(&str, &[&str])| {
        let has_kind = |table: &String| {
            kinds
                .iter()
                .any(|kind| typed.contains(&(table, (*kind).to_owned())))
        };
        let affected: Vec<_> = tables.iter().map(Table::to_string).filter(has_kind).collect();
        (!affected.is_empty()).then(|| format!("{values} ({})", listed(&affected)))
    };

    let groups: Vec<_> = gaps(from, to).iter().filter_map(group).collect();
    (!groups.is_empty()).then(|| {
        format!(
            "the target's types cannot store {}. The first such value turns its column into text or bytes; to keep the \
             type, use `--ordered`, which has cast rules for such values",
            groups.join(", or ")
        )
    })
}
