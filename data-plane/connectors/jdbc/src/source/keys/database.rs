//! Keys of the Database group: the connection, table selection, and number and date mapping.

use towpath_connect::Width;
use towpath_connect::config_def::{ConfigKey, Validator};
use towpath_connector_kit::key::{flag, list, optional, text};
use towpath_sql_client::keys::{Titled, credentials_provider, dialect_name, retry_keys, url, user};

use super::*;
use crate::keys::{CALENDAR, CALENDARS, in_group, words};

pub(super) fn keys(flavour: Flavour) -> Vec<ConfigKey> {
    let groups = [
        login(flavour),
        connection(flavour),
        filters(flavour),
        numbers(),
        dialect(flavour),
    ];
    in_group("Database", groups.concat())
}

fn login(flavour: Flavour) -> Vec<ConfigKey> {
    let url = match flavour {
        Flavour::Confluent => url().default(""),
        Flavour::Aiven => url(),
    };
    let mut keys = vec![url.dependents(&[WHITELIST, BLACKLIST])];
    keys.extend(user());
    keys
}

fn connection(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = retry_keys();
    if flavour == Flavour::Confluent {
        keys.push(credentials_provider());
    }
    keys
}

fn filters(flavour: Flavour) -> Vec<ConfigKey> {
    let names = "Each entry is a table name (optionally qualified or quoted), or a regular expression that matches the whole \
         name.";
    let mut keys = vec![
        list(WHITELIST, "")
            .titled(Width::Long, "Table Whitelist")
            .doc(format!(
                "The tables to copy; empty means all. {names} Cannot be set together with the other lists."
            )),
        list(BLACKLIST, "")
            .titled(Width::Long, "Table Blacklist")
            .doc(format!(
                "The tables not to copy. {names} Cannot be set together with the other lists."
            )),
    ];

    if flavour == Flavour::Confluent {
        keys.push(
            list(INCLUDE, "")
                .valid(Validator::Custom(validators::patterns))
                .titled(Width::Long, "Table Include List")
                .doc(format!("The tables to copy; empty means all. {names}")),
        );
        keys.push(
            list(EXCLUDE, "")
                .valid(Validator::Custom(validators::patterns))
                .titled(Width::Long, "Table Exclude List")
                .doc(format!(
                    "The tables to exclude from `table.include.list`. {names}"
                )),
        );
    }

    keys.push(
        optional(CATALOG_PATTERN)
            .titled(Width::Short, "Catalog pattern")
            .doc(
                "The databases to search for tables, as a pattern with `%` and `_`. The default is the URL's \
                 database, or all databases if the URL has none; a listed table that exists in exactly one other \
                 database is also found. Only for MySQL and MariaDB.",
            ),
    );
    keys.push(
        optional(SCHEMA_PATTERN)
            .high()
            .titled(Width::Short, "Schema pattern")
            .doc(
                "The schemas to search for tables, as a pattern with `%` and `_`. Not set means all. Only for \
                 PostgreSQL.",
            ),
    );
    keys
}

fn numbers() -> Vec<ConfigKey> {
    vec![
        flag(NUMERIC_PRECISION_MAPPING, false)
            .low()
            .titled(Width::Short, "Map Numeric Values By Precision (deprecated)")
            .doc("Use `numeric.mapping` instead; `true` is its `precision_only`."),
        optional(NUMERIC_MAPPING)
            .valid(Validator::Custom(validators::numeric_mapping))
            .recommended(words(validators::NUMERIC_MAPPINGS))
            .low()
            .titled(
                Width::Short,
                "Map Numeric Values, Integral or Decimal, By Precision and Scale",
            )
            .doc(
                "How NUMERIC columns are mapped. `none`: Decimal. `precision_only`: an integer type if the scale is 0 \
                 and the precision is at most 18. `best_fit`: also FLOAT64 if the scale is positive. \
                 `best_fit_eager_double`: FLOAT64 even if that loses precision.",
            ),
        flag(NUMERIC_MAPPING_DECIMAL, false)
            .low()
            .titled(Width::Short, "Map DECIMAL like NUMERIC")
            .doc(
                "Whether `numeric.mapping` also applies to DECIMAL columns, which are Decimal otherwise. All decimal \
                 columns of MySQL and MariaDB are DECIMAL.",
            ),
    ]
}

fn dialect(flavour: Flavour) -> Vec<ConfigKey> {
    let mut keys = vec![dialect_name()];
    if flavour == Flavour::Confluent {
        keys.push(
            text(CALENDAR, "LEGACY")
                .valid(Validator::OneOfIgnoreCase(CALENDARS))
                .low()
                .titled(Width::Short, "Date Calendar System")
                .doc(
                    "The calendar of dates before 1582-10-15: `LEGACY` is Julian, `PROLEPTIC_GREGORIAN` matches the \
                     databases.",
                ),
        );
    }
    keys
}
