//! Tests the clauses of `ALTER TABLE`.

use super::*;

const CREATE: &str = "CREATE TABLE t (a INT NOT NULL, b BIGINT, c TEXT)";

fn altered(is_mariadb: bool, clauses: &str) -> Catalog {
    after(is_mariadb, &format!("{CREATE}; ALTER TABLE t {clauses}"))
}

fn layout(table: &TableDef) -> String {
    let columns = table
        .columns
        .iter()
        .map(|column| format!("{}:{}", column.name, column.type_name));
    columns.collect::<Vec<_>>().join(" ")
}

#[test]
fn alter_clauses_resolve_columns_against_the_original_table() {
    for (clauses, expected) in [
        (
            "ADD d DATE FIRST, ADD COLUMN e TIME AFTER d",
            "d:DATE e:TIME a:INT b:BIGINT c:TEXT",
        ),
        (
            "ADD d DATE AFTER a, ADD e TIME AFTER a",
            "a:INT e:TIME d:DATE b:BIGINT c:TEXT",
        ),
        (
            "ADD (d DATE, KEY (d), `e``` TIME)",
            "a:INT b:BIGINT c:TEXT d:DATE e`:TIME",
        ),
        ("CHANGE a b DATE, CHANGE b a TIME", "b:DATE a:TIME c:TEXT"),
        (
            "RENAME COLUMN a TO b, RENAME COLUMN b TO c, RENAME COLUMN c TO a",
            "b:INT c:BIGINT a:TEXT",
        ),
        ("ADD b DATE, DROP b", "a:INT c:TEXT b:DATE"),
        ("CHANGE a b DATE, DROP COLUMN B", "b:DATE c:TEXT"),
        (
            "ADD d DATE AFTER x, CHANGE a x INT",
            "x:INT d:DATE b:BIGINT c:TEXT",
        ),
        (
            "MODIFY A DATE AFTER c, MODIFY c BLOB FIRST",
            "c:BLOB b:BIGINT A:DATE",
        ),
        ("ADD d DATE FIRST, MODIFY d TIME", "a:INT b:BIGINT c:TEXT d:TIME"),
        (
            "ADD IF NOT EXISTS a DATE, ADD IF NOT EXISTS (d TIME, d DATE)",
            "a:INT b:BIGINT c:TEXT d:TIME",
        ),
        (
            "MODIFY IF EXISTS d DATE, ADD IF NOT EXISTS d DATE",
            "a:INT b:BIGINT c:TEXT",
        ),
        (
            "DROP IF EXISTS x, DROP IF EXISTS b, DROP IF EXISTS b, MODIFY IF EXISTS y INT",
            "a:INT c:TEXT",
        ),
        (
            "ADD period DATE, ADD vector VECTOR(2), DROP a, DROP b",
            "c:TEXT period:DATE vector:VECTOR",
        ),
        (
            "DROP c /*!50100 PARTITION BY KEY (a, b) PARTITIONS 2 */",
            "a:INT b:BIGINT",
        ),
    ] {
        for is_mariadb in [false, true] {
            assert_eq!(
                layout(&table(&altered(is_mariadb, clauses), "t")),
                expected,
                "{clauses}"
            );
        }
    }
}

#[test]
fn clauses_about_storage_and_indexes_change_nothing() {
    for clauses in [
        "",
        "NOWAIT ENGINE InnoDB ROW_FORMAT=DYNAMIC, ALGORITHM=COPY, LOCK SHARED, FORCE, `PAGE_COMPRESSED`='ON'",
        "ADD INDEX i USING BTREE (c(5) DESC, (a + 1)) COMMENT 'i' INVISIBLE, ADD FULLTEXT (c) WITH PARSER ngram",
        "ADD CONSTRAINT f FOREIGN KEY (a) REFERENCES o.p (x) ON DELETE CASCADE, ADD CHECK (a > 0)",
        "DROP KEY i, DROP FOREIGN KEY f, DROP CONSTRAINT IF EXISTS k, RENAME INDEX i TO j",
        "ALTER INDEX i NOT IGNORED, ALTER CHECK k ENFORCED, ALTER b SET INVISIBLE, ORDER BY a DESC, b",
        "ADD PERIOD FOR p (a, b), ADD SYSTEM VERSIONING",
        "ADD PARTITION (PARTITION p VALUES LESS THAN (5))",
        "ALGORITHM=INPLACE, DROP PARTITION p, q",
        "EXCHANGE PARTITION p WITH TABLE other WITHOUT VALIDATION",
        "REMOVE PARTITIONING",
        "RENAME TO shop.t",
    ] {
        assert_eq!(
            table(&altered(true, clauses), "t"),
            table(&after(true, CREATE), "t"),
            "{clauses}"
        );
    }
}

#[test]
fn unparsable_or_inapplicable_alter_marks_the_table_unknown() {
    for clauses in [
        "ADD d DATE, SHUFFLE COLUMNS",
        "ADD d HYPERLOGLOG",
        "ADD d INT SPARSE",
        "ADD d INT,",
        "ADD d TEXT DEFAULT 'open",
        "ADD d INT /* open",
        "ADD KEY (a) DROP b",
        "DROP PARTITION p, DROP b",
        "ADD a INT",
        "ADD d INT AFTER x",
        "DROP x",
        "DROP a, DROP b, DROP c",
        "MODIFY a INT, CHANGE a d INT",
        "ADD PRIMARY KEY (x)",
    ] {
        let mut catalog = altered(false, clauses);
        assert_eq!(
            catalog.get(&id("t")),
            Some(&Known::Unknown(format!("ALTER TABLE t {clauses}").into()))
        );
        assert_eq!(catalog.apply("ALTER TABLE t ADD z INT", SESSION), []);
        assert!(is_unknown(&catalog, "t"), "{clauses}");
    }

    let catalog = altered(false, "SHUFFLE COLUMNS, RENAME TO u");
    assert!(is_unknown(&catalog, "t") && is_unknown(&catalog, "u"));
}

#[test]
fn first_key_is_chosen_as_in_debezium() {
    for (statements, mysql, mariadb) in [
        ("ALTER TABLE t ADD PRIMARY KEY (B, c(4))", "b c", "b c"),
        (
            "ALTER TABLE t ADD UNIQUE (b), ADD UNIQUE ((a + 1)), ADD UNIQUE u (a)",
            "a",
            "a",
        ),
        ("ALTER TABLE t ADD UNIQUE (b), MODIFY b INT NOT NULL", "", ""),
        ("ALTER TABLE t ADD d INT NOT NULL UNIQUE", "", "d"),
        ("ALTER TABLE t ADD (d INT PRIMARY KEY)", "", "d"),
        ("ALTER TABLE t ADD (d INT NOT NULL, UNIQUE (d))", "", "d"),
        ("CREATE UNIQUE INDEX u ON t (b)", "", ""),
        (
            "ALTER TABLE t ADD PRIMARY KEY (a, b); ALTER TABLE t DROP a, CHANGE b x INT",
            "x",
            "x",
        ),
        (
            "ALTER TABLE t ADD PRIMARY KEY (a); ALTER TABLE t ADD PRIMARY KEY (b), DROP PRIMARY KEY",
            "b",
            "b",
        ),
        (
            "ALTER TABLE t ADD PRIMARY KEY (a); ALTER TABLE t ADD PRIMARY KEY (a), DROP PRIMARY KEY",
            "a",
            "a",
        ),
        (
            "ALTER TABLE t ADD PRIMARY KEY (a); ALTER TABLE t DROP PRIMARY KEY",
            "",
            "",
        ),
        (
            "ALTER TABLE t ADD PRIMARY KEY (a); DROP INDEX `PRIMARY` ON t",
            "",
            "",
        ),
        (
            "ALTER TABLE t ADD PRIMARY KEY (a); ALTER TABLE t ADD PRIMARY KEY IF NOT EXISTS (b)",
            "a",
            "a",
        ),
    ] {
        for (is_mariadb, expected) in [(false, mysql), (true, mariadb)] {
            let catalog = after(is_mariadb, &format!("{CREATE}; {statements}"));
            assert_eq!(
                table(&catalog, "t").primary_key.join(" "),
                expected,
                "{statements}"
            );
        }
    }
}

#[test]
fn unique_index_is_the_key_only_while_it_identifies_a_row() {
    let create = "CREATE TABLE t (a INT NOT NULL, b INT NOT NULL, UNIQUE KEY u (a))";
    for (statements, expected) in [
        ("DROP INDEX u ON t", ""),
        ("ALTER TABLE t DROP INDEX U, ADD UNIQUE KEY u (a, b)", "a b"),
        ("ALTER TABLE t ADD UNIQUE KEY u (a, b), DROP KEY u", "a b"),
        ("CREATE UNIQUE INDEX v ON t (b, a); DROP INDEX u ON t", "b a"),
        ("CREATE OR REPLACE UNIQUE INDEX u ON t (b)", "b"),
        ("CREATE OR REPLACE INDEX u ON t (a)", ""),
        ("ALTER TABLE t ADD UNIQUE (b); DROP INDEX b ON t", "a"),
        (
            "ALTER TABLE t RENAME INDEX u TO v, ADD KEY u (b); DROP INDEX u ON t",
            "a",
        ),
        (
            "ALTER TABLE t RENAME INDEX u TO v, RENAME COLUMN a TO x; DROP INDEX v ON t",
            "",
        ),
        ("ALTER TABLE t ADD CONSTRAINT c UNIQUE (b), MODIFY a INT", "b"),
        (
            "ALTER TABLE t ADD CONSTRAINT c UNIQUE (b), DROP KEY u; ALTER TABLE t DROP CONSTRAINT c",
            "",
        ),
        ("ALTER TABLE t ADD PRIMARY KEY (a); DROP INDEX u ON t", "a"),
        ("CREATE OR REPLACE TABLE t (a INT UNIQUE)", ""),
        (
            "CREATE OR REPLACE TABLE t (a INT UNIQUE, b INT NOT NULL, UNIQUE (b))",
            "b",
        ),
        ("CREATE OR REPLACE TABLE t (a INT AUTO_INCREMENT UNIQUE)", "a"),
    ] {
        for is_mariadb in [false, true] {
            let catalog = after(is_mariadb, &format!("{create}; {statements}"));
            assert_eq!(
                table(&catalog, "t").primary_key.join(" "),
                expected,
                "{statements}"
            );
        }
    }

    let ambiguous = "CREATE TABLE t (a INT NOT NULL, KEY (a), UNIQUE (a)); DROP INDEX a_2 ON t";
    assert!(is_unknown(&after(false, ambiguous), "t"));
}

#[test]
fn alter_table_updates_column_attributes() {
    let create = "CREATE TABLE t (a INT NOT NULL AUTO_INCREMENT COMMENT 'old', b INT DEFAULT (1))";
    for (clauses, index, expected) in [
        ("CHANGE a x BIGINT", 0, "BIGINT auto #old"),
        ("MODIFY a BIGINT", 0, "BIGINT"),
        ("ALTER a SET DEFAULT '5'", 0, "INT required auto =5 #old"),
        (
            "ALTER a SET DEFAULT 5; ALTER TABLE t ALTER a DROP DEFAULT",
            0,
            "INT required auto #old",
        ),
        (
            "ALTER b SET DEFAULT 5; ALTER TABLE t ALTER b SET DEFAULT NULL",
            1,
            "INT",
        ),
        ("ADD PRIMARY KEY (b)", 1, "INT required"),
    ] {
        for is_mariadb in [false, true] {
            let catalog = after(is_mariadb, &format!("{create}; ALTER TABLE t {clauses}"));
            assert_eq!(
                describe(&table(&catalog, "t").columns[index]),
                expected,
                "{clauses}"
            );
        }
    }
}

#[test]
fn character_sets_are_inherited_and_converted() {
    let create = "CREATE DATABASE shop COLLATE cp1250_bin; \
        CREATE TABLE t (a TEXT, b TEXT CHARSET binary, c BLOB, d JSON) CHARSET ascii";
    for (clauses, expected) in [
        ("ADD e TEXT, CHARSET latin1", "latin1: ascii - - - latin1"),
        ("MODIFY a TEXT, DEFAULT COLLATE = koi8r_bin", "koi8r: koi8r - - -"),
        (
            "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_bin",
            "utf8mb4: utf8mb4 - - -",
        ),
        (
            "CONVERT TO CHARSET DEFAULT, ADD e TEXT CHARSET ascii",
            "cp1250: cp1250 - - cp1250 cp1250",
        ),
    ] {
        let table = table(&after(true, &format!("{create}; ALTER TABLE t {clauses}")), "t");
        let charsets: Vec<_> = table
            .columns
            .iter()
            .map(|column| column.charset.as_deref().unwrap_or("-"))
            .collect();
        assert_eq!(
            format!("{}: {}", table.charset.as_ref().unwrap(), charsets.join(" ")),
            expected
        );
    }
}

#[test]
fn convert_partition_adds_a_table_and_convert_table_removes_it() {
    let mut catalog = altered(true, "CONVERT PARTITION p TO TABLE u");
    assert_eq!(table(&catalog, "u").columns, table(&catalog, "t").columns);
    catalog.apply(
        "ALTER TABLE t CONVERT TABLE u TO PARTITION p VALUES LESS THAN (9)",
        SESSION,
    );
    assert_eq!(
        (catalog.get(&id("u")), table(&catalog, "t").columns.len()),
        (None, 3)
    );
}
