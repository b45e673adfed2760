//! Generates a case: a random table, its rows, and the DML and DDL that follow.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use super::types::{Entry, Type};
use crate::cdc::case::{Case, Sql, Statement, TAG};
use crate::cdc::names::{COLUMNS, CUSTOM_KEY, MASKED, SCHEMAS, TABLES, UNFILTERED};
use crate::cdc::settings::Settings;
use crate::cdc::{Dialect, ROUNDS};
use crate::generate::pick;

const ID_TYPES: [&str; 6] = [
    "int NOT NULL",
    "INT NOT NULL",
    "bigint unsigned NOT NULL",
    "int(11)",
    "mediumint unsigned",
    "decimal(9) NOT NULL",
];
const COMMENTS: [&str; 3] = ["'a comment'", "'it''s; größe'", "\"double\""];
const TABLE_OPTIONS: [&str; 10] = [
    " ENGINE=InnoDB",
    " ENGINE = MyISAM",
    " DEFAULT CHARSET=latin1",
    " CHARACTER SET utf8mb4 COLLATE utf8mb4_unicode_ci",
    " DEFAULT CHARACTER SET = utf8",
    " COLLATE latin1_bin",
    " COMMENT 'a table''s comment'",
    " COMMENT='x', ROW_FORMAT=DYNAMIC",
    " AUTO_INCREMENT=100 STATS_PERSISTENT=0",
    " /*!50100 ENGINE=InnoDB */",
];
const GENERATED_COLUMNS: [&str; 4] = [
    "doubled bigint GENERATED ALWAYS AS (id * 2) STORED",
    "doubled bigint AS (id * 2) VIRTUAL",
    "doubled varchar(30) AS (concat('(', id, ',')) STORED",
    "doubled decimal(20,2) GENERATED ALWAYS AS (id / 2) VIRTUAL COMMENT 'half'",
];

#[derive(Clone)]
pub(super) struct Column<'t> {
    /// Identifies the column's fragments in [`Sql`].
    pub(super) index: usize,
    /// Quoted if necessary.
    pub(super) name: String,
    pub(super) kind: Type<'t>,
    pub(super) is_required: bool,
    pub(super) has_default: bool,
    /// Whether the column is in the primary key or in `message.key.columns`.
    pub(super) is_key: bool,
    /// Whether the column is in a unique index that serves as the key.
    is_in_unique_key: bool,
}

pub(super) struct Generator<'r> {
    pub(super) rng: &'r mut StdRng,
    pub(super) types: &'r [&'r Entry],
    pub(super) is_mariadb: bool,
    /// Whether the schema history also has the tables that are not captured.
    pub(super) stores_all_tables: bool,
    pub(super) statements: Vec<Statement>,
    pub(super) round: usize,
    pub(super) database: &'static str,
    /// Not quoted.
    pub(super) name: String,
    /// The columns other than `id`, which every table has, and a generated one.
    pub(super) columns: Vec<Column<'r>>,
    pub(super) unused_names: Vec<&'static str>,
    pub(super) ids: Vec<u32>,
    pub(super) last_id: u32,
    pub(super) has_primary_key: bool,
    is_creating: bool,
}

pub(super) fn case(
    rng: &mut StdRng,
    types: &[&Entry],
    dialect: Dialect,
    settings: &Settings,
    number: usize,
) -> Case {
    let mut generator = Generator {
        database: pick(rng, &SCHEMAS),
        name: format!("{}{TAG}", pick(rng, &TABLES)),
        round: usize::from(rng.random_bool(0.4)),
        rng,
        types,
        is_mariadb: dialect == Dialect::MariaDb,
        stores_all_tables: !settings.keys().any(|key| key.contains(".store.only.")),
        statements: Vec::new(),
        columns: Vec::new(),
        unused_names: Vec::new(),
        ids: Vec::new(),
        last_id: 0,
        has_primary_key: false,
        is_creating: false,
    };
    generator.generate();
    Case {
        number,
        statements: generator.statements,
    }
}

impl<'r> Generator<'r> {
    fn generate(&mut self) {
        self.create_table("CREATE TABLE");
        for _ in 0..self.rng.random_range(0..=3) {
            let insert = self.insert("INSERT INTO", 1);
            self.push(insert);
        }

        for round in 1..ROUNDS {
            self.round = round;
            for _ in 0..self.rng.random_range(0..3) {
                self.change_schema();
            }
            for position in 0..self.rng.random_range(1..5) {
                let sql = self.change_rows();
                let continues = self.rng.random_bool(0.35);
                self.statements.push(Statement {
                    round,
                    continues: position > 0 && continues,
                    sql,
                });
            }
        }
    }

    /// Adds a statement that is a transaction of its own.
    pub(super) fn push(&mut self, sql: Sql) {
        self.statements.push(Statement {
            round: self.round,
            continues: false,
            sql,
        });
    }

    /// Returns `text` with the given probability, and otherwise nothing.
    pub(super) fn maybe<'t>(&mut self, probability: f64, text: &'t str) -> &'t str {
        if self.rng.random_bool(probability) {
            text
        } else {
            ""
        }
    }

    /// Returns a clause that only MariaDB has, some of the time.
    pub(super) fn maybe_in_mariadb(&mut self, text: &'static str) -> &'static str {
        self.maybe(if self.is_mariadb { 0.3 } else { 0.0 }, text)
    }

    pub(super) fn quote(&mut self, name: &str) -> String {
        let is_plain = name != "select" && name.chars().all(|c| c.is_ascii_alphabetic() || c == '@');
        let quote = if is_plain { self.maybe(0.5, "`") } else { "`" };
        format!("{quote}{name}{quote}")
    }

    /// The name of a table in the case's database. The session's default database is `public`.
    pub(super) fn qualify(&mut self, name: &str) -> String {
        let name = self.quote(name);
        match self.database {
            "public" if self.rng.random_bool(0.5) => name,
            database => format!("{}.{name}", self.quote(database)),
        }
    }

    pub(super) fn table(&mut self) -> String {
        self.qualify(&self.name.clone())
    }

    /// Returns a column that is not in the table yet, and its definition.
    pub(super) fn new_column(&mut self) -> (Column<'r>, String) {
        let name = self.unused_names.pop().unwrap_or("last");
        let is_wanted = match name {
            CUSTOM_KEY => Type::can_be_key,
            _ if MASKED.contains(&name) && self.rng.random_bool(0.5) => Type::is_string,
            _ => |_| true,
        };
        let mut column = Column {
            index: self.unused_names.len(),
            name: self.quote(name),
            kind: Type::random(self.rng, self.types, is_wanted),
            is_required: false,
            has_default: false,
            is_key: name == CUSTOM_KEY,
            is_in_unique_key: false,
        };
        let definition = self.define(&mut column);
        (column, definition)
    }

    /// Chooses the column's attributes, and returns its definition.
    pub(super) fn define(&mut self, column: &mut Column<'_>) -> String {
        let default = column
            .kind
            .default(self.rng)
            .filter(|_| self.rng.random_bool(0.4));

        // In existing rows, MariaDB fills a required spatial column with an invalid value, and Debezium drops those rows.
        let fits_rows = self.is_creating || !column.kind.is_spatial();
        column.is_required = fits_rows && column.kind.can_be_required() && self.rng.random_bool(0.3);
        // Keep the columns of a unique key required. Debezium keeps using the index as the key after it has become
        // nullable, and rows could then share a key.
        column.is_required |= column.is_in_unique_key;
        column.has_default = default.is_some();

        let mut attributes = vec![match column.is_required {
            true => " NOT NULL".to_owned(),
            false => self.maybe(0.3, " NULL").to_owned(),
        }];
        attributes.push(match default {
            Some(default) => format!(" DEFAULT {default}"),
            None if column.is_required => String::new(),
            None => self.maybe(0.2, " DEFAULT NULL").to_owned(),
        });

        // Debezium fails on a comment for a spatial column.
        if !column.kind.is_spatial() && self.rng.random_bool(0.15) {
            attributes.push(format!(" COMMENT {}", pick(self.rng, &COMMENTS)));
        }
        if !column.is_required || column.has_default {
            attributes.push(self.maybe(0.05, " INVISIBLE").to_owned());
        }
        if self.rng.random_bool(0.2) {
            attributes.shuffle(self.rng);
        }
        format!("{} {}{}", column.name, column.kind.name, attributes.concat())
    }

    /// Creates the table with new columns.
    pub(super) fn create_table(&mut self, verb: &str) {
        self.unused_names = COLUMNS.to_vec();
        self.unused_names.shuffle(self.rng);
        self.columns.clear();
        self.ids.clear();

        let (id, constraint) = match self.rng.random_range(0..12) {
            0 => ("int PRIMARY KEY", ""),
            1 => ("bigint NOT NULL AUTO_INCREMENT PRIMARY KEY", ""),
            2 => ("SERIAL", ""),
            3 => ("int NOT NULL UNIQUE", ""),
            4 => (pick(self.rng, &ID_TYPES), ""),
            5 => (pick(self.rng, &ID_TYPES), "UNIQUE KEY unique_id"),
            6 => (pick(self.rng, &ID_TYPES), "CONSTRAINT main PRIMARY KEY"),
            _ => (pick(self.rng, &ID_TYPES), "PRIMARY KEY"),
        };
        self.has_primary_key = [id, constraint].concat().contains("PRIMARY");

        let mut sql = Sql::new(format!("{verb} {} (id {id}", self.table()));
        self.is_creating = true;
        for _ in 0..self.rng.random_range(1..8) {
            let (column, definition) = self.new_column();
            sql = sql.and_for(column.index, format!(", {definition}"));
            self.columns.push(column);
        }
        self.is_creating = false;

        // A generated column cannot refer to an auto-increment column.
        if !constraint.is_empty() && self.rng.random_bool(0.15) {
            let column = pick(self.rng, &GENERATED_COLUMNS);
            // MariaDB omits generated columns from updates and deletes, at which Debezium stops.
            if !self.is_mariadb {
                sql = sql.and_for(COLUMNS.len(), format!(", {column}"));
            }
        }
        if !constraint.is_empty() {
            sql = sql.and(format!(", {constraint} ("));
            let second = self.columns.iter_mut().find(|column| {
                UNFILTERED.contains(&column.name.trim_matches('`'))
                    && column.kind.can_be_key()
                    && column.is_required
            });
            if let Some(column) = second {
                column.is_key = true;
                column.is_in_unique_key = !self.has_primary_key;
                sql = sql.and_for(column.index, format!("{}, ", column.name));
            }
            sql = sql.and("id)").and(self.maybe(0.1, ", CHECK (id > 0)"));
        }

        sql = sql
            .and(self.maybe(0.15, ", KEY by_id (id DESC) USING BTREE"))
            .and(")");
        if self.rng.random_bool(0.5) {
            sql = sql.and_for(COLUMNS.len() + 1, pick(self.rng, &TABLE_OPTIONS));
        } else if !id.starts_with("decimal") && self.columns.iter().all(|column| column.kind.can_be_key()) {
            sql = sql.and(self.maybe(0.3, " PARTITION BY HASH (id) PARTITIONS 2"));
        }
        self.push(sql);
    }
}
