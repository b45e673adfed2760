//! Fuzzes the parser of MySQL's and MariaDB's DDL. The first byte selects the dialect, and the rest is the statements.
#![no_main]

use libfuzzer_sys::fuzz_target;
use towpath_cdc::Release;
// Links the allocator that limits memory.
use towpath_fuzz as _;
use towpath_mysql_ddl::{Catalog, Known, Options, Session, TableDef, classify, mentioned_tables};

fn check(table: &TableDef) {
    assert!(!table.columns.is_empty());
    for name in &table.primary_key {
        assert!(table.columns.iter().any(|column| column.name == *name));
    }
    for column in &table.columns {
        assert_eq!(column.labels().len(), column.enum_values.len());
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((flags, text)) = input.split_first() else {
        return;
    };
    let sql = String::from_utf8_lossy(text);
    let has = |bit: u8| flags >> bit & 1 == 1;
    let mut catalog = Catalog::new(Options {
        is_mariadb: has(0),
        release: Release::DEFAULT,
        ignores_case: has(1),
        keeps_comments: true,
    });
    let session = Session {
        database: "shop",
        // `ANSI_QUOTES`, `ORACLE` and `NO_BACKSLASH_ESCAPES`.
        sql_mode: u64::from(has(2)) << 2 | u64::from(has(3)) << 9 | u64::from(has(4)) << 20,
        server_charset: None,
    };
    classify(&sql);
    mentioned_tables(&sql, session);
    catalog.apply(&sql, session);
    for (_, known) in catalog.tables() {
        if let Known::Table(table) = known {
            check(table);
        }
    }
});
