//! Describes tables from their DDL.

use bytes::Bytes;
use towpath_cdc::filter::Patterns;
use towpath_cdc::modes::{BinaryMode, DecimalMode, FailureMode, TimeMode, ValueModes};
use towpath_cdc::{Release, TableId};
use towpath_mysql_ddl::{Catalog, Known, Options, Session};
use towpath_mysql_types::{Converter, Described, TypeOptions, describe, describe_mariadb};

/// Reads settings from words, such as `mariadb 3.5 connect`.
fn options(settings: &str) -> TypeOptions {
    let has = |wanted: &str| settings.split(' ').any(|word| word == wanted);
    let release = settings.split(' ').find_map(|word| Release::parse(word).ok());
    let decimal = [("double", DecimalMode::Double), ("string", DecimalMode::String)];
    let time = [
        ("connect", TimeMode::Connect),
        ("iso", TimeMode::IsoString),
        ("nanos", TimeMode::Nanoseconds),
    ];
    TypeOptions {
        modes: ValueModes {
            release: release.map_or(Release::DEFAULT, |(release, _)| release),
            decimal: decimal
                .iter()
                .find(|(word, _)| has(word))
                .map_or(DecimalMode::Precise, |pair| pair.1),
            time: time
                .iter()
                .find(|(word, _)| has(word))
                .map_or(TimeMode::AdaptiveTimeMicroseconds, |pair| pair.1),
            binary: if has("hex") {
                BinaryMode::Hex
            } else {
                BinaryMode::Bytes
            },
            placeholder: Bytes::from_static(b"?"),
            on_conversion_failure: if has("warn") {
                FailureMode::Warn
            } else if has("skip") {
                FailureMode::Skip
            } else {
                FailureMode::Fail
            },
            keeps_lossy_as_text: has("lossless"),
        },
        bigint_unsigned_is_precise: has("precise"),
        bigint_unsigned_wraps: !has("exact"),
        boolean_is_tiny_int: has("tinyint"),
        adjusts_years: !has("unadjusted"),
        includes_unknown: false,
        tiny_int_one_is_boolean: has("boolean").then(Patterns::default),
    }
}

/// Describes the table `t`, which `ddl` creates.
pub(crate) fn described(ddl: &str, settings: &str) -> Described {
    let options = options(settings);
    let is_mariadb = settings.split(' ').any(|word| word == "mariadb");
    let mut catalog = Catalog::new(Options {
        is_mariadb,
        release: options.modes.release,
        ignores_case: false,
        keeps_comments: true,
    });
    catalog.apply(
        ddl,
        Session {
            database: "db",
            sql_mode: 0,
            server_charset: Some("utf8mb4"),
        },
    );
    match catalog.get(&TableId {
        namespace: "db".into(),
        name: "t".into(),
    }) {
        Some(Known::Table(table)) if is_mariadb => describe_mariadb(table, &options).unwrap(),
        Some(Known::Table(table)) => describe(table, &options).unwrap(),
        other => panic!("{ddl} gives {other:?}"),
    }
}

pub(crate) fn converter(definition: &str, settings: &str) -> Converter {
    described(&format!("CREATE TABLE t (c {definition})"), settings)
        .converters
        .remove(0)
}
