//! Helpers for the tests of the parser and the catalog.

mod alterations;
mod columns;
mod properties;
mod statements;

use std::sync::Arc;

use towpath_cdc::{Release, TableId};

use crate::{Catalog, ColumnDef, Known, Options, Session, TableDef};

const SESSION: Session<'static> = Session {
    database: "shop",
    sql_mode: 0,
    server_charset: Some("utf8mb4"),
};

fn options(is_mariadb: bool) -> Options {
    Options {
        is_mariadb,
        release: Release::DEFAULT,
        ignores_case: false,
        keeps_comments: true,
    }
}

fn id(name: &str) -> TableId {
    let (namespace, name) = name.split_once('.').unwrap_or(("shop", name));
    TableId {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

/// A catalog after the statements, which semicolons separate.
fn after(is_mariadb: bool, sql: &str) -> Catalog {
    let mut catalog = Catalog::new(options(is_mariadb));
    catalog.apply(sql, SESSION);
    catalog
}

#[track_caller]
fn table(catalog: &Catalog, name: &str) -> Arc<TableDef> {
    match catalog.get(&id(name)) {
        Some(Known::Table(table)) => Arc::clone(table),
        other => panic!("{name} is {other:?}"),
    }
}

fn is_unknown(catalog: &Catalog, name: &str) -> bool {
    matches!(catalog.get(&id(name)), Some(Known::Unknown(_)))
}

/// A column without its name, such as `DECIMAL(5,2) required =1.5`.
fn describe(column: &ColumnDef) -> String {
    let dimensions = match (column.length, column.scale) {
        (Some(length), Some(scale)) => format!("({length},{scale})"),
        (Some(length), None) => format!("({length})"),
        _ => String::new(),
    };
    let default = column
        .default_expression
        .as_ref()
        .map(|value| format!("={value}"));
    let words = [
        Some(format!("{}{dimensions}", column.type_name)),
        column.charset.clone(),
        (!column.is_optional).then(|| "required".to_owned()),
        column.is_auto_incremented.then(|| "auto".to_owned()),
        default.or_else(|| (column.has_default && !column.is_optional).then(|| "computed".to_owned())),
        column.comment.as_ref().map(|comment| format!("#{comment}")),
    ];
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}
