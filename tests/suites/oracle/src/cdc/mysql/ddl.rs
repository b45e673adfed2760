//! Generates the DDL that follows a table's creation.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::tables::Generator;
use super::types::Type;
use crate::cdc::case::{Sql, TAG};
use crate::cdc::names::SCHEMAS;
use crate::generate::pick;

/// Clauses of `ALTER TABLE` that change no column's name or type.
const TABLE_CLAUSES: [&str; 12] = [
    "ENGINE = InnoDB",
    "FORCE",
    "COMMENT = 'changed'",
    "AUTO_INCREMENT = 1000",
    "DEFAULT CHARACTER SET latin1",
    "CHARSET = utf8mb4 COLLATE = utf8mb4_bin",
    "CONVERT TO CHARACTER SET utf8mb4",
    "CONVERT TO CHARACTER SET utf8mb4 COLLATE utf8mb4_general_ci",
    "ADD INDEX (id)",
    "ADD KEY (id) COMMENT 'an index', ALGORITHM = COPY",
    "ADD UNIQUE (id)",
    "DISABLE KEYS",
];

/// Scripts that leave the table's columns unchanged. `$table` is the table, and `$other` an unused name beside it.
const SCRIPTS: [&str; 13] = [
    "CREATE INDEX extra ON $table (id); DROP INDEX extra ON $table",
    "CREATE UNIQUE INDEX extra ON $table (id); ALTER TABLE $table RENAME INDEX extra TO spare, LOCK = DEFAULT; \
     ALTER TABLE $table DROP KEY spare",
    "ANALYZE TABLE $table",
    "OPTIMIZE TABLE $table",
    "CREATE VIEW $other AS SELECT id FROM $table; DROP VIEW $other",
    "CREATE TRIGGER $other BEFORE INSERT ON $table FOR EACH ROW SET @seen = NEW.id; DROP TRIGGER $other",
    "CREATE PROCEDURE $other() BEGIN DECLARE n INT; SELECT count(*) INTO n FROM $table; END; DROP PROCEDURE $other",
    "CREATE TEMPORARY TABLE $other (a int); INSERT INTO $other VALUES (1); DROP TEMPORARY TABLE $other",
    "CREATE TABLE $other AS SELECT id, id + 1 AS a FROM $table; DROP TABLE $other",
    "CREATE TABLE $other (id int PRIMARY KEY); INSERT INTO $other VALUES (1); DROP TABLE IF EXISTS $other, missing@@",
    "CREATE TABLE IF NOT EXISTS $table (other int)",
    "RENAME TABLE $table TO $other, $other TO $table",
    "CREATE DATABASE extra@@ CHARSET latin2; CREATE TABLE extra@@.one (id int PRIMARY KEY, a char(3)); \
     ALTER DATABASE extra@@ CHARACTER SET utf8mb4; CREATE TABLE extra@@.two (id int PRIMARY KEY, a char(3)); \
     INSERT INTO extra@@.one VALUES (1, 'Łó'); INSERT INTO extra@@.two VALUES (1, 'Łó'); DROP DATABASE extra@@",
];

impl Generator<'_> {
    pub(super) fn change_schema(&mut self) {
        let table = self.table();
        match self.rng.random_range(0..24) {
            0..2 => self.rename_table(),
            2 => self.swap_tables(),
            3 => {
                self.ids.clear();
                let verb = pick(self.rng, &["TRUNCATE TABLE", "truncate"]);
                self.push(Sql::new(format!("{verb} {table}")));
            }
            4 => {
                // Drop the table first, because Debezium fails if `OR REPLACE` actually replaces a table.
                self.push(Sql::new(format!("DROP TABLE {table}")));
                let replaces = self.is_mariadb && self.rng.random_bool(0.5);
                self.create_table(if replaces {
                    "CREATE OR REPLACE TABLE"
                } else {
                    "create table if not exists"
                });
            }
            5..9 => {
                let other = self.qualify(&format!("{}_other", self.name));
                let mut script = pick(self.rng, &SCRIPTS).replace("$table", &table);
                // Do not drop the index of a table without a primary key. Debezium would keep using it as the key, and
                // rows could then share a key.
                if !self.has_primary_key && script.starts_with("CREATE UNIQUE INDEX") {
                    script = format!(
                        "CREATE UNIQUE INDEX kept{} ON {table} (id)",
                        self.statements.len()
                    );
                }
                self.push(Sql::new(script.replace("$other", &other)));
            }
            9 => self.change_primary_key(),
            10..13 => {
                let clause = pick(self.rng, &TABLE_CLAUSES);
                self.push(Sql::new(format!("ALTER TABLE {table} {clause}")));
            }
            _ => self.alter_columns(),
        }
    }

    fn alter_columns(&mut self) {
        let verb = pick(
            self.rng,
            &["ALTER TABLE", "alter table", "/* migration */ ALTER\n\tTABLE"],
        );
        let start = format!("{verb} {}", self.table());
        let (index, mut clauses) = self.column_clause();
        // A second clause must not refer to a column that the first one has changed.
        if self.rng.random_bool(0.2) {
            let (column, definition) = self.new_column();
            self.columns.push(column);
            clauses += &format!(", ADD {definition}");
        }
        self.push(Sql::default().and_for(index, format!("{start} {clauses}")));
    }

    /// Returns a clause that changes one column, and that column's index.
    fn column_clause(&mut self) -> (usize, String) {
        let position = self.rng.random_range(0..self.columns.len());
        let mut column = self.columns.remove(position);
        let index = column.index;
        let name = column.name.clone();
        let word = self.maybe(0.5, " COLUMN");
        let mut place = self.place();

        // Debezium duplicates a column whose name has a capital letter if it moves after the last one, and then fails.
        if name.contains(char::is_uppercase) && place.starts_with(" AFTER") {
            place.clear();
        }

        let if_exists = self.maybe_in_mariadb(" IF EXISTS");
        let renamed = format!("renamed{}", char::from(b'a' + u8::try_from(index).unwrap_or(0)));
        let clause = match (
            self.rng.random_range(0..14),
            column.kind.literal_default(self.rng),
        ) {
            (0..2, _) if !column.is_key && !self.columns.is_empty() => {
                return (index, format!("DROP{word}{if_exists} {name}"));
            }
            (2, _) => {
                column.name = renamed;
                format!("RENAME COLUMN {name} TO {}", column.name)
            }
            (3, Some(default)) => {
                column.has_default = true;
                format!("ALTER{word} {name} SET DEFAULT {default}")
            }
            (4, _) => {
                column.has_default = false;
                format!("ALTER{word} {name} DROP DEFAULT")
            }
            (5, _) if !self.is_mariadb => format!("ALTER{word} {name} SET {}VISIBLE", self.maybe(0.5, "IN")),
            (6, _) => format!("MODIFY{word}{if_exists} {}{place}", self.define(&mut column)),
            (7, _) => {
                column.name = renamed;
                format!(
                    "CHANGE{word}{if_exists} {name} {}{place}",
                    self.define(&mut column)
                )
            }
            (8..10, _) if !column.is_key => {
                // Delete the rows first, because most values cannot be converted to the new type.
                let clear = format!("DELETE FROM {}", self.table());
                self.ids.clear();
                self.push(Sql::new(clear));
                column.kind = Type::random(self.rng, self.types, |_| true);
                format!("MODIFY{word} {}{place}", self.define(&mut column))
            }
            _ => {
                self.columns.insert(position, column);
                return self.add_clause(word, &place);
            }
        };

        self.columns.insert(position, column);
        (index, clause)
    }

    fn add_clause(&mut self, word: &str, place: &str) -> (usize, String) {
        let (column, definition) = self.new_column();
        let index = column.index;
        let if_not_exists = self.maybe_in_mariadb(" IF NOT EXISTS");
        self.columns.push(column);

        if self.rng.random_bool(0.8) {
            return (index, format!("ADD{word}{if_not_exists} {definition}{place}"));
        }

        let (second, second_definition) = self.new_column();
        self.columns.push(second);

        // Use separate `ADD` clauses where Debezium misparses a list. Its MariaDB parser gives each column the
        // nullability of the previous one, and so turns NULL into zero. Its MySQL parser ignores `COLLATE`, and so
        // decodes with the wrong character set.
        let mut added = self.columns.iter().rev().take(2);
        if added.any(|column| match self.is_mariadb {
            true => column.is_required,
            false => column.kind.name.contains("COLLATE"),
        }) {
            return (
                index,
                format!("ADD{word} {definition}, ADD{word} {second_definition}"),
            );
        }
        (index, format!("ADD{word} ({definition}, {second_definition})"))
    }

    /// Where a column is added or moved to.
    fn place(&mut self) -> String {
        match (self.rng.random_range(0..6), self.columns.choose(self.rng)) {
            (0, _) => " FIRST".to_owned(),
            (1, _) => " AFTER id".to_owned(),
            (2, Some(other)) => format!(" AFTER {}", other.name),
            _ => String::new(),
        }
    }

    fn change_primary_key(&mut self) {
        let clause = match self.has_primary_key {
            true => pick(
                self.rng,
                &["DROP PRIMARY KEY", "DROP PRIMARY KEY, ADD PRIMARY KEY (id)"],
            ),
            false => pick(
                self.rng,
                &["ADD PRIMARY KEY (id)", "ADD CONSTRAINT main PRIMARY KEY (`id`)"],
            ),
        };
        self.has_primary_key = clause.contains("ADD");
        let sql = format!("ALTER TABLE {} {clause}", self.table());
        self.push(Sql::new(sql));
    }

    fn rename_table(&mut self) {
        let old = self.table();
        // Take a new name only if all definitions are stored, because Debezium fails if a table whose definition it has
        // not stored gets a captured name.
        if self.stores_all_tables {
            self.name = format!("{}{TAG}", pick(self.rng, &["orders", "audit"]));
            if self.rng.random_bool(0.3) {
                self.database = pick(self.rng, &SCHEMAS);
            }
        }
        self.name += &format!("v{}", self.rng.random::<u16>());
        let new = self.table();
        let sql = match self.rng.random_range(0..3) {
            0 => format!("RENAME TABLE {old} TO {new}"),
            1 => format!("ALTER TABLE {old} RENAME TO {new}"),
            _ => format!("ALTER TABLE {old} COMMENT 'moved', RENAME {new}"),
        };
        self.push(Sql::new(sql));
    }

    /// Adds a column in the way of gh-ost and pt-online-schema-change.
    fn swap_tables(&mut self) {
        let table = self.table();
        let [ghost, old] = ["gho", "del"].map(|suffix| self.qualify(&format!("{}_{suffix}", self.name)));
        let (column, definition) = self.new_column();
        let sql = Sql::new(format!("CREATE TABLE {ghost} LIKE {table}; "))
            .and_for(column.index, format!("ALTER TABLE {ghost} ADD {definition}; "))
            .and(format!("INSERT INTO {ghost} ("));
        let sql = self
            .and_columns(self.and_columns(sql).and(") SELECT "))
            .and(format!(
                " FROM {table}; RENAME TABLE {table} TO {old}, {ghost} TO {table}; DROP TABLE IF EXISTS {old}"
            ));
        self.columns.push(column);
        self.push(sql);
    }
}
