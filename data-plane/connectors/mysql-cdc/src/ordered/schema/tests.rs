//! Tests what statements, surveys and foreign keys mean for the copies, without a server.

use towpath_copy::messages::Table;
use towpath_mysql_ddl::shape::Server;

use super::server::Shown;
use super::*;
use crate::keys::Class;

const STRICT: u64 = 1 << 21;
const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, a varchar(5), b int, e enum('x'))";
const MASK: (&str, &str) = ("column.mask.with.3.chars", r"db\.t\.a");

fn name(name: &str) -> TableId {
    TableId {
        namespace: "db".to_owned(),
        name: name.to_owned(),
    }
}

/// Opens a schema for a test. Tables whose names start with `x` are not copied.
fn open(stored: &str, entries: &[(&str, &str)]) -> Schema {
    let base = [
        ("copy.ordered", "true"),
        ("database.hostname", "db"),
        ("database.user", "u"),
        ("database.server.id", "7"),
        ("topic.prefix", "db"),
        ("table.exclude.list", r"db\.x.*"),
    ];
    let config = ConfigMap::from_iter(base.iter().chain(entries).copied());

    let server = Server {
        version: 80_400,
        collation: "utf8mb4_0900_ai_ci".to_owned(),
        engine: "InnoDB".to_owned(),
        default_collations: [("latin1".to_owned(), "latin1_swedish_ci".to_owned())].into(),
        ..Server::default()
    };
    let settings = Arc::new(Settings::parse(Class::MySql, &config).unwrap());
    let scope = Scope {
        settings,
        server,
        lower_case_names: 1,
        logs_cascades: false,
        account: "u".to_owned(),
        collations: BTreeMap::new(),
    };

    let mut schema = Schema::new(scope, &config, stored, 1).unwrap();
    schema.publish();
    schema
}

fn surveyed(tables: &str, entries: &[(&str, &str)]) -> Schema {
    let mut schema = open("", entries);
    schema.request_survey();
    schema.finish_survey(tables);
    schema
}

impl Schema {
    fn publish(&mut self) -> Catalog {
        self.assume_foldings();
        self.take_catalog().unwrap_or_default()
    }

    /// Returns the last statement's catalog.
    fn run(&mut self, statements: &str) -> Catalog {
        let mut catalog = Catalog::default();
        for sql in statements.split("; ") {
            self.apply(
                sql,
                Session {
                    database: "db",
                    sql_mode: STRICT,
                    server_charset: None,
                },
            );
            catalog = self.publish();
        }
        catalog
    }

    fn finish_survey(&mut self, tables: &str) {
        let tables = tables
            .split("; ")
            .map(|sql| {
                (
                    name(sql.split(' ').nth(2).unwrap()),
                    self.tables.scope().parse("db", sql),
                )
            })
            .collect();
        self.adopt(CatalogSnapshot {
            tables,
            is_listing: true,
            time_ms: 1,
        });
        self.publish();
    }

    fn show(&mut self, table: &str, shown: Shown, time_ms: i64) -> Catalog {
        self.request_survey();
        self.adopt(CatalogSnapshot {
            tables: [(name(table), shown)].into(),
            is_listing: true,
            time_ms,
        });
        self.publish()
    }

    #[track_caller]
    fn table(&self, table: &str) -> Table {
        self.definitions()
            .find(|definition| definition.name == name(table))
            .unwrap()
            .table
            .clone()
    }

    /// What has become of a table, and then its name and its columns with their IDs.
    fn fate(&self, old: &Table) -> String {
        let Some(Definition { table, name, .. }) = self.catalogs.sent().get(&old.id).map(Arc::as_ref) else {
            return if self.tables.remembers_drop(old.id) {
                "dropped"
            } else {
                "released"
            }
            .to_owned();
        };

        let states = [
            (table.withheld.is_some(), "withheld"),
            (self.definition(old.id).is_none(), "waiting"),
            (table.generation != old.generation, "generation"),
            (table.refresh != old.refresh, "refresh"),
        ];
        let columns: Vec<_> = table
            .columns
            .iter()
            .map(|column| format!("{}{}", column.name, column.id))
            .collect();

        format!(
            "{} {}({})",
            states
                .iter()
                .find(|state| state.0)
                .map_or("kept", |state| state.1),
            name.name,
            columns.join(" ")
        )
    }
}

/// Asserts what each list of statements does to `TABLE`, also after a restart.
fn assert_fates(cases: &[(&str, &str)]) {
    for (sql, expected) in cases {
        let mut schema = surveyed(TABLE, &[]);
        let old = schema.table("t");
        schema.run(sql);
        assert!(
            schema.fate(&old).starts_with(expected),
            "{sql}: {}",
            schema.fate(&old)
        );
        assert!(schema.catalogs.sent().len() <= 1, "{sql}");
        assert_eq!(open(&schema.stored(), &[]).fate(&old), schema.fate(&old), "{sql}");
    }
}

#[test]
fn statements_reload_only_what_they_may_have_changed() {
    assert_fates(&[
        (
            "ALTER TABLE T CHANGE a b text, RENAME COLUMN b TO a, RENAME U",
            "kept u(id1 b2 a3 e4)",
        ),
        (
            "ALTER TABLE t DROP b, ADD b int NOT NULL DEFAULT 7 FIRST",
            "kept t(b5 id1 a2 e4)",
        ),
        (
            "ALTER TABLE t MODIFY b bigint NOT NULL, MODIFY e enum('x','y'), ADD KEY (a)",
            "kept",
        ),
        ("CREATE TABLE IF NOT EXISTS t (other int)", "kept"),
        (
            "ALTER TABLE t ADD PARTITION (PARTITION p VALUES LESS THAN (5))",
            "kept",
        ),
        ("ALTER TABLE t DROP PARTITION p", "refresh"),
        ("ALTER TABLE x EXCHANGE PARTITION p WITH TABLE t", "refresh"),
        ("ALTER IGNORE TABLE t ADD UNIQUE (b)", "refresh"),
        ("ALTER IGNORE TABLE t MODIFY b int NOT NULL", "generation"),
        ("ALTER TABLE t MODIFY a varchar(4)", "generation"),
        ("ALTER TABLE t MODIFY a blob", "generation"),
        ("ALTER TABLE t MODIFY b int unsigned", "generation"),
        ("ALTER TABLE t MODIFY e enum('y','x')", "generation"),
        ("ALTER TABLE t MODIFY id int AUTO_INCREMENT", "generation"),
        ("ALTER TABLE t CONVERT TO CHARSET latin1", "generation"),
        ("ALTER TABLE t ADD c datetime DEFAULT now()", "generation"),
        ("ALTER TABLE t ADD c decimal(3,1) DEFAULT 0.25", "generation"),
        ("ALTER TABLE t ADD c int AS (b + 1)", "generation"),
        ("DROP INDEX `PRIMARY` ON t", "generation"),
        ("CREATE OR REPLACE TABLE t (b int)", "generation t(b3)"),
        ("ALTER TABLE t FROBNICATE", "waiting"),
        ("CREATE TEMPORARY TABLE t (n int); TRUNCATE t", "waiting"),
        ("ALTER TABLE t RENAME u, ALGORITHM=COPY", "waiting"),
        ("DROP SEQUENCE IF EXISTS t; REPAIR TABLE t", "kept"),
        ("ALTER TABLE t ENGINE MyISAM; REPAIR TABLE t", "refresh"),
        ("ALTER TABLE t ADD c text DEFAULT ''", "generation"),
        (r"ALTER TABLE t ADD c char(1) DEFAULT 'a\n'", "generation"),
        (
            "ALTER TABLE t MODIFY e enum('x') COLLATE utf8mb4_bin",
            "generation",
        ),
        ("RENAME TABLE t TO x, x2 TO t", "waiting"),
        ("RENAME TABLE t TO u, u TO t", "kept"),
        ("RENAME TABLE t TO x", "released"),
        ("DROP TABLE t; CREATE TABLE t (id int)", "dropped"),
        ("DROP DATABASE db", "dropped"),
        (
            "CREATE TABLE u LIKE t; RENAME TABLE t TO x, u TO t",
            "generation t(",
        ),
    ]);
}

#[test]
fn online_schema_changes_keep_the_copy_following_if_the_columns_allow() {
    let shadow = |clauses: &str, swap: &str| {
        format!("CREATE TABLE _t_new LIKE t; ALTER TABLE _t_new {clauses}; {swap}")
    };
    let swap = "RENAME TABLE t TO _t_old, _t_new TO t";
    assert_fates(&[
        (&shadow("ADD c int FIRST", swap), "refresh t(c5 id1 a2 b3 e4)"),
        (
            &shadow("DROP b", "DROP TABLE t; RENAME TABLE _t_new TO t"),
            "refresh t(id1 a2 e4)",
        ),
        (
            &shadow(
                "FORCE",
                "ALTER TABLE t RENAME _t_20240101120000_del; ALTER TABLE _t_new RENAME t",
            ),
            "refresh t(",
        ),
        (&shadow("RENAME COLUMN b TO c", swap), "generation t("),
        (&shadow("MODIFY b text", swap), "generation t("),
    ]);
}

#[test]
fn surveys_correct_predictions_unless_a_statement_overtakes_them() {
    for (meanwhile, shown, expected) in [
        ("DROP TABLE x", TABLE.replace("b int", "b int, KEY (b)"), "kept"),
        (
            "DROP TABLE x",
            TABLE.replace("b int", "c int"),
            "generation t(id1 a2 c5 e4)",
        ),
        ("DROP TABLE x", format!("{TABLE} CHARSET latin1"), "generation"),
        (
            "DROP TABLE x",
            TABLE.replace(
                "b int",
                "b int, FOREIGN KEY (b) REFERENCES t (id) ON DELETE CASCADE",
            ),
            "refresh",
        ),
        ("DROP TABLE x", format!("{TABLE} ENGINE BLACKHOLE"), "withheld"),
        ("ALTER TABLE t DROP b", TABLE.to_owned(), "kept t(id1 a2 e4)"),
        ("DROP DATABASE db", TABLE.to_owned(), "dropped"),
    ] {
        let mut schema = surveyed(TABLE, &[]);
        let old = schema.table("t");
        schema.request_survey();
        schema.run(meanwhile);
        schema.finish_survey(&shown);

        assert!(
            schema.fate(&old).starts_with(expected),
            "{shown}: {}",
            schema.fate(&old)
        );
        assert_eq!(schema.wants_survey(), meanwhile != "DROP TABLE x", "{meanwhile}");
    }
}

#[test]
fn missing_table_is_dropped_only_after_a_resync_or_a_failed_cut_over() {
    let mut schema = surveyed(TABLE, &[]);
    let old = schema.table("t");
    assert!(schema.show("t", Shown::Missing, 1).tables[0].withheld.is_some());
    schema.recheck(old.id);
    assert_eq!(schema.show("t", Shown::Missing, 2).dropped, [old.id]);

    let mut schema = surveyed(TABLE, &[]);
    assert_eq!(
        schema.run("CREATE TABLE _t_gho LIKE t; DROP TABLE t"),
        Catalog::default()
    );
    assert_eq!(
        [1, 2, 60_000].map(|time| schema.show("t", Shown::Missing, time).dropped.len()),
        [0, 0, 1]
    );
}

#[test]
fn copy_is_released_at_once_and_dropped_after_the_delay_despite_a_restart() {
    for sql in ["DROP TABLE t", "DROP DATABASE db"] {
        let mut schema = surveyed(TABLE, &[]);
        let id = schema.table("t").id;
        assert_eq!(schema.run(sql).released, [id]);
        let mut schema = open(&schema.stored(), &[]);
        assert!(!schema.was_dropped(id));
        let due = [100, 104, 105, 106].map(|time| schema.take_due_drops(time, 5));
        assert_eq!(due, [vec![], vec![], vec![id], vec![]]);
        assert!(open(&schema.stored(), &[]).was_dropped(id));
    }
}

#[test]
fn hidden_column_stays_hidden_under_a_new_name_until_a_rule_hides_or_allows_it() {
    for (sql, table) in [
        ("ALTER TABLE t RENAME COLUMN a TO c", "t"),
        ("RENAME TABLE t TO u", "u"),
        ("RENAME TABLE t TO mysql.t; RENAME TABLE mysql.t TO u", "u"),
        (
            "CREATE TABLE u LIKE t; ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u",
            "u",
        ),
        ("ALTER TABLE t CONVERT PARTITION p TO TABLE u", "u"),
        (
            "CREATE TABLE _t_gho LIKE t; ALTER TABLE _t_gho CHANGE a c text, ADD a text; RENAME TABLE t TO _t_del, _t_gho TO t",
            "t",
        ),
        ("ALTER TABLE t FROBNICATE", "t"),
        ("CREATE TABLE u (id int, a text)", "u"),
        ("CREATE TABLE t_new (id int, b int, c text)", "t_new"),
        (
            "CREATE TABLE u LIKE t; DROP TABLE t; ALTER TABLE u CHANGE a c text",
            "u",
        ),
    ] {
        for rule in [MASK, ("column.exclude.list", MASK.1)] {
            let mut schema = surveyed(TABLE, &[rule]);
            schema.run(sql);
            if !schema.is_defined() {
                schema.request_survey();
                schema.finish_survey(&TABLE.replace("a varchar", "c varchar"));
            }

            let stored = schema.stored();
            let withheld = schema.table(table);
            let fix = open(&stored, &[rule]).table(table).withheld.expect(sql).fix;
            let columns = fix.split('`').nth(1).unwrap();
            for key in [rule.0, "column.mask.none"] {
                let mut resumed = open(&stored, &[(key, columns)]);
                resumed.show("other", Shown::Missing, 1);
                let fate = resumed.fate(&withheld);
                assert!(fate.starts_with("generation"), "{sql}: {fate}");
            }
            let unrelated = open(&stored, &[(rule.0, "other")]);
            assert!(unrelated.table(table).withheld.is_some(), "{sql}");
        }
    }
}

#[test]
fn column_that_was_renamed_before_the_first_start_stays_hidden() {
    let rule = (MASK.0, r"db\.t\.a");
    assert_eq!(surveyed(TABLE, &[rule]).table("t").withheld, None);

    let schema = surveyed(&TABLE.replace("a varchar", "c varchar"), &[rule]);
    assert!(schema.table("t").withheld.unwrap().fix.contains("`db.t.*`"));
}

#[test]
fn column_that_is_renamed_and_moved_without_logged_statements_stays_hidden() {
    let renamed = TABLE.replace("a varchar", "c varchar");
    for is_dropped in [true, false] {
        let mut schema = surveyed(TABLE, &[MASK]);
        schema.request_survey();
        let parse = |sql: &str| schema.tables.scope().parse("db", sql);
        let tables = [
            (
                name("t"),
                if is_dropped {
                    Shown::Missing
                } else {
                    parse(&renamed)
                },
            ),
            (name("u"), parse(&renamed)),
            (
                name("jobs"),
                parse("CREATE TABLE jobs (id int PRIMARY KEY, runs int, name text)"),
            ),
        ];
        schema.adopt(CatalogSnapshot {
            tables: tables.into(),
            is_listing: true,
            time_ms: 1,
        });
        schema.publish();

        assert!(schema.table("u").withheld.unwrap().fix.contains("`db.u.c`"));
        assert_eq!(schema.table("jobs").withheld, None);
    }
}

#[test]
fn removed_rule_reveals_its_data_only_after_the_earlier_statements() {
    for rule in [MASK, ("copy.where", "t: b = 1")] {
        let stored = surveyed(TABLE, &[rule]).stored();
        let mut schema = open(&stored, &[]);
        let id = schema.table("t").id;
        assert!(schema.definition(id).is_none());
        schema.run("CREATE TABLE u LIKE t");

        schema.request_survey();
        schema.finish_survey(TABLE);
        assert!(schema.definition(id).is_some());
        assert_eq!(schema.table("t").secrets, None);
        assert!(schema.table("u").withheld.is_some());
    }
}

#[test]
fn excluded_table_stays_hidden_unless_it_was_made_to_replace_another() {
    for (sql, table, is_withheld) in [
        ("RENAME TABLE x TO u", "u", true),
        ("RENAME TABLE x TO u, u TO v", "v", true),
        ("RENAME TABLE t TO u, x TO t", "t", true),
        ("CREATE TABLE u LIKE x", "u", true),
        ("CREATE TABLE old_x (id int)", "old_x", true),
        ("RENAME TABLE t_tmp TO u", "u", true),
        ("RENAME TABLE t TO u, t_tmp TO t", "t", false),
    ] {
        let mut schema = surveyed(TABLE, &[("table.exclude.list", r"db\.x,db\..*_tmp")]);
        schema.run(sql);
        let shown = schema.tables.scope().parse("db", TABLE);
        schema.show(table, shown, 1);
        assert_eq!(schema.table(table).withheld.is_some(), is_withheld, "{sql}");

        let allowed = open(&schema.stored(), &[("column.mask.none", ".*")]);
        assert_eq!(allowed.table(table).withheld, None, "{sql}");
    }
}

#[test]
fn removed_exclusion_reveals_the_table_but_not_its_backup() {
    let mut schema = surveyed(TABLE, &[]);
    schema.run("CREATE TABLE old_x (id int PRIMARY KEY, secret text)");

    let mut schema = open(&schema.stored(), &[("table.exclude.list", r"db\.other")]);
    schema.request_survey();
    schema.finish_survey("CREATE TABLE x (id int PRIMARY KEY, secret text)");
    assert_eq!(schema.table("x").withheld, None);
    assert!(schema.table("old_x").withheld.is_some());
}

#[test]
fn replacements_and_unrelated_tables_are_not_withheld() {
    const TABLES: &str = "CREATE TABLE t (id int PRIMARY KEY, a text, at int); CREATE TABLE brands (id int PRIMARY KEY, a text); \
        CREATE TABLE goods (id int PRIMARY KEY, a text, price int, at int); CREATE TABLE keys2 (id int PRIMARY KEY)";
    const BACKUP: &str = "CREATE TABLE keysbak (id int PRIMARY KEY, at int, secret text)";
    for (sql, table, is_withheld) in [
        (
            "CREATE TABLE _goods_new LIKE goods; RENAME TABLE goods TO _goods_old, _goods_new TO goods",
            "goods",
            false,
        ),
        (
            "CREATE TABLE _keys2_new LIKE keys2; RENAME TABLE keys2 TO _keys2_old, _keys2_new TO keys2",
            "keys2",
            false,
        ),
        (
            "DROP TABLE brands; CREATE TABLE brands (id int PRIMARY KEY, a text)",
            "brands",
            false,
        ),
        (
            "CREATE TABLE likes (id int PRIMARY KEY, post int, at int)",
            "likes",
            false,
        ),
        ("CREATE TABLE saved (id int PRIMARY KEY, a text)", "saved", true),
        (
            "CREATE TABLE saved (id int PRIMARY KEY, secret text)",
            "saved",
            true,
        ),
    ] {
        let mut schema = surveyed(TABLES, &[MASK, ("table.exclude.list", r"db\.keys")]);
        schema.run(BACKUP);
        schema.run(sql);
        assert!(schema.table("keysbak").withheld.is_some());
        assert_eq!(schema.table(table).withheld.is_some(), is_withheld, "{sql}");
    }
}

#[test]
fn generated_column_is_omitted_while_an_input_is_hidden() {
    let sql =
        "CREATE TABLE t (id int PRIMARY KEY, g text AS (lower(a)), h text AS (g), n int AS (id), a text)";
    for (rules, expected) in [
        (&[MASK][..], "id n a"),
        (&[MASK, ("column.mask.none", r"db\.t\.g")], "id g h n a"),
        (&[("column.truncate.to.1.chars", r"db\.t\.[ag]")], "id g n a"),
    ] {
        let columns = surveyed(sql, rules).table("t").columns;
        let names = Vec::from_iter(columns.iter().map(|column| column.name.as_str()));
        assert_eq!(names.join(" "), expected);
    }

    let mut schema = surveyed(sql, &[MASK]);
    schema.run("ALTER TABLE t MODIFY g text");
    assert!(schema.table("t").withheld.is_some());
}

#[test]
fn excluded_rows_stay_hidden_under_a_new_name_until_it_has_a_rule() {
    let rule = ("copy.where", "t: b = 1");
    for (sql, table) in [
        ("ALTER TABLE t RENAME COLUMN b TO c", "t"),
        ("ALTER TABLE t MODIFY b text", "t"),
        ("RENAME TABLE t TO u", "u"),
        ("RENAME TABLE t TO mysql.t; RENAME TABLE mysql.t TO u", "u"),
        ("CREATE TABLE u LIKE t; RENAME TABLE t TO x, u TO t, x TO u", "u"),
        (
            "CREATE TABLE u LIKE t; ALTER TABLE t EXCHANGE PARTITION p WITH TABLE u",
            "u",
        ),
        ("ALTER TABLE t CONVERT PARTITION p TO TABLE u", "u"),
        ("CREATE TABLE _t_new LIKE t; RENAME TABLE _t_new TO u", "u"),
        ("ALTER TABLE t RENAME u, ALGORITHM=COPY", "u"),
        ("ALTER TABLE t FROBNICATE", "u"),
        (
            "RENAME TABLE t TO v; CREATE TABLE u (id int, b int); DROP TABLE v",
            "u",
        ),
    ] {
        let mut schema = surveyed(TABLE, &[rule]);
        schema.run(sql);
        if !schema.is_defined() {
            schema.request_survey();
            let tables = [
                (name("t"), Shown::Missing),
                (name("u"), schema.tables.scope().parse("db", TABLE)),
            ];
            schema.adopt(CatalogSnapshot {
                tables: tables.into(),
                is_listing: true,
                time_ms: 1,
            });
            schema.publish();
        }

        let stored = schema.stored();
        for (rules, is_withheld) in [
            ("t: b = 1; other: b = 1", true),
            ("u: id = 1", false),
            ("", table != "t"),
        ] {
            let withheld = open(&stored, &[(rule.0, rules)]).table(table).withheld;
            assert_eq!(withheld.is_some(), is_withheld, "{sql} with {rules}");
        }
    }
}

#[test]
fn row_condition_makes_tables_stale_only_if_a_cascade_passes_through_or_changes_it() {
    for (rule, reaction, stale) in [
        ("p: id = 1; c: m = 1", "CASCADE", ""),
        ("m: id = 1", "CASCADE", "c"),
        ("m: id = 1", "SET NULL", ""),
        ("m: p IS NULL", "SET NULL", "m"),
    ] {
        let tables = format!(
            "CREATE TABLE p (id int); CREATE TABLE m (id int, p int, FOREIGN KEY (p) REFERENCES p (id) ON DELETE {reaction}); \
             CREATE TABLE c (m int, FOREIGN KEY (m) REFERENCES m (id) ON DELETE CASCADE)"
        );

        let found = surveyed(&tables, &[("copy.where", rule)]).unfollowed_cascades();
        assert_eq!(
            String::from_iter(found.into_keys().map(|table| table.name)),
            stale,
            "{rule} {reaction}"
        );
    }
}

#[test]
fn key_is_a_unique_index_of_required_columns_that_stay_distinct() {
    let table = "CREATE TABLE t (a char(5) PRIMARY KEY, b int UNIQUE, c int NOT NULL UNIQUE)";
    for (rule, key) in [
        (("column.mask.hash.v2.MD5.with.salt.s", MASK.1), &[1][..]),
        (MASK, &[3]),
        (("column.include.list", "db.t.b"), &[]),
    ] {
        assert_eq!(surveyed(table, &[rule]).table("t").key, key);
    }
}

#[test]
fn cascades_that_a_sink_cannot_follow_make_their_descendants_stale() {
    let delete = "ON DELETE CASCADE";
    let update = "ON UPDATE CASCADE";
    let varchar = "varchar(5) CHARSET latin1";
    let padded = "char(5) CHARSET latin1";

    for (middle, types, reaction, stale) in [
        ("m", ["int", "int"], delete, ""),
        ("xm", ["int", "int"], delete, "c"),
        ("xm", ["int", "int"], "ON DELETE SET NULL", ""),
        ("t", ["int", "int"], delete, "c t"),
        ("m", ["int", "int, g int AS (a)"], delete, ""),
        ("m", ["int", "int, g int AS (a)"], update, "m"),
        ("m", ["binary(2)", "binary(3)"], delete, "c m"),
        ("m", ["enum('a','b')", "enum('b','a')"], delete, "c m"),
        ("m", [varchar, padded], delete, ""),
        ("m", [varchar, padded], update, "m"),
        ("m", ["varchar(5)", "char(5)"], delete, "c m"),
        ("m", ["char(5) COLLATE utf8mb4_czech_ci"; 2], delete, "c m"),
    ] {
        let [parent, child] = types;
        let tables = format!(
            "CREATE TABLE x (a {parent}); CREATE TABLE {middle} (id int, a {child}, FOREIGN KEY (a) REFERENCES x (a) {reaction}); \
             CREATE TABLE c (m int, FOREIGN KEY (m) REFERENCES {middle} (id) {delete} {update})"
        );

        let found = surveyed(&tables, &[MASK]).unfollowed_cascades();
        assert_eq!(
            Vec::from_iter(found.into_keys().map(|table| table.name)).join(" "),
            stale,
            "{tables}"
        );
    }
}

#[test]
fn references_follow_renames_and_wait_for_unknown_parents() {
    let mut schema = surveyed(
        &format!("{TABLE}; CREATE TABLE c (t int, FOREIGN KEY (t) REFERENCES t (id) ON DELETE CASCADE)"),
        &[],
    );
    let mut child = schema.table("c");
    assert_eq!(child.references[0].parent, Some(schema.table("t").id));
    schema.run("ALTER TABLE t RENAME COLUMN id TO n, RENAME p");
    child.foreign_keys[0].parent = schema.table("p").name;
    child.foreign_keys[0].parent_column = "n".to_owned();
    assert_eq!(schema.table("c"), child);
    assert_eq!(
        schema
            .run("RENAME TABLE c TO d; ALTER TABLE d DROP FOREIGN KEY d_ibfk_1")
            .tables[0]
            .references,
        []
    );
    assert_eq!(schema.fate(&child), "kept d(t1)");

    schema.run("ALTER TABLE d ADD FOREIGN KEY (t) REFERENCES x (id) ON DELETE CASCADE");
    assert_eq!(schema.fate(&child), "waiting d(t1)");
    schema.show("x", Shown::Flawed(Flaw::Denied), 1);
    assert_eq!(schema.fate(&child), "withheld d(t1)");
    schema.request_survey();
    schema.finish_survey("CREATE TABLE x (id int)");
    assert_eq!(schema.fate(&child), "generation d(t1)");
    assert_ne!(schema.table("d").references[0].id, child.references[0].id);
}
