//! Generates a case: a random table, its rows, and the DML and DDL that follow.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::types::{Type, literal};
use crate::cdc::ROUNDS;
use crate::cdc::case::{COPY_DATA, Case, Sql, Statement, TAG};
use crate::cdc::names::{COLUMNS, CUSTOM_KEY, MASKED, SCHEMAS, TABLES, UNFILTERED};
use crate::generate::pick;

#[derive(Clone)]
struct Column<'t> {
    /// Identifies the column's fragments in [`Sql`].
    index: usize,
    /// Quoted.
    name: String,
    kind: Type<'t>,
    is_required: bool,
    has_default: bool,
    is_key: bool,
}

struct Generator<'r> {
    rng: &'r mut StdRng,
    types: &'r [Type<'r>],
    statements: Vec<Statement>,
    round: usize,
    /// The qualified and quoted name.
    table: String,
    /// The columns after `id`, which every table has.
    columns: Vec<Column<'r>>,
    unused_names: Vec<&'static str>,
    ids: Vec<u32>,
    last_id: u32,
    /// Whether the table has a replica identity, without which the server rejects updates and deletes.
    has_identity: bool,
    is_partitioned: bool,
    has_generated_column: bool,
}

pub(super) fn case(rng: &mut StdRng, types: &[Type<'_>], number: usize) -> Case {
    let mut unused_names = COLUMNS.to_vec();
    unused_names.shuffle(rng);

    // Do not combine a generated column with a domain over an enum, because Debezium then streams the column as null,
    // or drops the table's changes.
    let has_generated_column = rng.random_bool(0.05);
    let mut types = types.to_vec();
    types.retain(|kind| !has_generated_column || kind.name() != "feeling");

    let mut generator = Generator {
        has_generated_column,
        table: format!("\"{}\".\"{}{TAG}\"", pick(rng, &SCHEMAS), pick(rng, &TABLES)),
        is_partitioned: rng.random_bool(0.1),
        rng,
        types: &types,
        statements: Vec::new(),
        round: 0,
        columns: Vec::new(),
        unused_names,
        ids: Vec::new(),
        last_id: 0,
        has_identity: false,
    };
    generator.generate();
    Case {
        number,
        statements: generator.statements,
    }
}

impl Generator<'_> {
    fn generate(&mut self) {
        self.round = usize::from(self.rng.random_bool(0.1));
        self.create_table();

        let has_composite_key = self.columns.iter().any(|column| column.is_key);
        // Insert at most one row if the rows would need to be clustered, because a partitioned table cannot be
        // clustered in a transaction.
        let most_rows = if has_composite_key && self.is_partitioned {
            1
        } else {
            3
        };
        for _ in 0..self.rng.random_range(0..=most_rows) {
            let insert = self.insert();
            self.push(insert, false);
        }

        if has_composite_key && !self.is_partitioned {
            // Cluster the table, so that both connectors read the rows in the same order. The order matters because a
            // skipped row's `snapshot` marker is lost with it.
            self.push(
                Sql::new(format!("CLUSTER {} USING \"key{TAG}\"", self.table)),
                false,
            );
        }

        for round in 1..ROUNDS {
            self.round = round;
            if round > 1 && self.rng.random_bool(0.6) {
                self.alter_table();
            }
            for position in 0..self.rng.random_range(1..5) {
                let change = self.change();
                let continues = self.rng.random_bool(0.35);
                self.push(change, position > 0 && continues);
            }
        }
    }

    fn push(&mut self, sql: Sql, continues: bool) {
        self.statements.push(Statement {
            round: self.round,
            continues,
            sql,
        });
    }

    /// Adds a column and returns its definition.
    fn add_column(&mut self, can_be_required: bool) -> (usize, String) {
        let name = self.unused_names.pop().unwrap_or("last");
        let rng = &mut *self.rng;
        let kind = if name == CUSTOM_KEY {
            Type::random(rng, self.types, Type::can_be_key)
        } else if MASKED.contains(&name) && rng.random_bool(0.5) {
            Type::random(rng, self.types, Type::is_string)
        } else {
            Type::random(rng, self.types, |_| true)
        };

        let is_free = kind.can_have_constraint() && !kind.is_serial();
        let default = (is_free && rng.random_bool(0.3)).then(|| kind.default(rng));
        let column = Column {
            index: self.unused_names.len(),
            name: format!("\"{name}\""),
            kind,
            is_required: kind.is_serial()
                || is_free && (can_be_required || default.is_some()) && rng.random_bool(0.3),
            has_default: kind.is_serial() || default.is_some(),
            is_key: false,
        };

        let definition = format!(
            "{} {}{}{}",
            column.name,
            kind.name(),
            if column.is_required { " NOT NULL" } else { "" },
            default.map_or_else(String::new, |default| format!(" DEFAULT {default}"))
        );
        let index = column.index;
        self.columns.push(column);
        (index, definition)
    }

    fn create_table(&mut self) {
        let table = self.table.clone();

        let id = pick(
            self.rng,
            &[
                "int",
                "bigint",
                "serial",
                "int GENERATED BY DEFAULT AS IDENTITY",
                "numeric(9)",
            ],
        );

        let mut sql = Sql::new(format!("CREATE TABLE {table} (id {id} NOT NULL"));
        for _ in 0..self.rng.random_range(1..8) {
            let (index, definition) = self.add_column(true);
            sql = sql.and_for(index, format!(", {definition}"));
        }
        if self.has_generated_column {
            sql = sql.and_for(
                COLUMNS.len(),
                ", doubled bigint GENERATED ALWAYS AS (id * 2) STORED",
            );
        }

        let constraint = pick(
            self.rng,
            &[
                "PRIMARY KEY",
                "PRIMARY KEY",
                "PRIMARY KEY",
                "PRIMARY KEY",
                "UNIQUE",
                "",
            ],
        );
        if !constraint.is_empty() {
            sql = sql.and(format!(", CONSTRAINT \"key{TAG}\" {constraint} ("));
            let mut candidates = self
                .columns
                .iter_mut()
                .filter(|column| UNFILTERED.contains(&column.name.trim_matches('"')));
            let second = candidates.find(|column| column.kind.can_be_key() && column.is_required);
            if let Some(column) = second.filter(|_| self.rng.random_bool(0.8)) {
                column.is_key = true;
                sql = sql.and_for(column.index, format!("{}, ", column.name));
            }
            sql = sql.and("id)");
        }
        self.has_identity = constraint == "PRIMARY KEY";

        if self.is_partitioned {
            sql = sql.and(") PARTITION BY RANGE (id)");
            for (suffix, bounds) in [("low", "FOR VALUES FROM (0) TO (3)"), ("rest", "DEFAULT")] {
                let partition = format!("{}{suffix}\"", table.trim_end_matches('"'));
                sql = sql.and(format!(
                    "; CREATE TABLE {partition} PARTITION OF {table} {bounds}"
                ));
            }
        } else {
            sql = sql.and(")");
        }

        for column in self.columns.iter().filter(|column| column.kind.large().is_some()) {
            let storage = format!("; ALTER TABLE {table} ALTER {} SET STORAGE EXTERNAL", column.name);
            sql = sql.and_for(column.index, storage);
        }
        self.push(sql, false);
        self.set_identity(constraint);
    }

    fn set_identity(&mut self, constraint: &str) {
        let identity = match self.rng.random_range(0..10) {
            _ if self.is_partitioned => return,
            0..6 if constraint == "UNIQUE" => format!("USING INDEX \"key{TAG}\""),
            0..3 => "FULL".to_owned(),
            3..7 if constraint.is_empty() => "FULL".to_owned(),
            9 if self.rng.random_bool(0.3) => "NOTHING".to_owned(),
            _ => return,
        };
        self.has_identity = identity != "NOTHING";
        let sql = format!("ALTER TABLE {} REPLICA IDENTITY {identity}", self.table);
        self.push(Sql::new(sql), false);
    }

    fn alter_table(&mut self) {
        let position = self.rng.random_range(0..self.columns.len());
        let Column {
            index, name, kind, ..
        } = self.columns[position].clone();
        let is_plain = !self.columns[position].is_key && !kind.is_serial();

        let (index, action) = match self.rng.random_range(0..10) {
            0 if is_plain && self.columns.len() > 1 => {
                self.columns.remove(position);
                (index, format!("DROP {name}"))
            }
            1 => {
                let renamed = format!("\"renamed{}\"", self.round);
                self.columns[position].name.clone_from(&renamed);
                (index, format!("RENAME {name} TO {renamed}"))
            }
            2 if is_plain && kind.can_have_constraint() => {
                self.columns[position].has_default = true;
                (
                    index,
                    format!("ALTER {name} SET DEFAULT {}", kind.default(self.rng)),
                )
            }
            3 if is_plain => {
                self.columns[position].is_required = false;
                (index, format!("ALTER {name} DROP NOT NULL"))
            }
            4 if is_plain => {
                let column = &mut self.columns[position];
                column.kind = Type::random(self.rng, self.types, Type::is_string);
                column.has_default = false;
                let kind = column.kind.name();
                (
                    index,
                    format!("ALTER {name} DROP DEFAULT, ALTER {name} TYPE {kind} USING 'x'"),
                )
            }
            5 if !self.is_partitioned => {
                self.has_identity = true;
                (index, "REPLICA IDENTITY FULL".to_owned())
            }
            6 => return self.rename_table(),
            _ => {
                let (index, definition) = self.add_column(false);
                (index, format!("ADD {definition}"))
            }
        };

        let sql = Sql::default().and_for(index, format!("ALTER TABLE {} {action}", self.table));
        self.push(sql, false);
    }

    fn rename_table(&mut self) {
        let name = format!("\"orders{TAG}v{}\"", self.round);
        self.push(
            Sql::new(format!("ALTER TABLE {} RENAME TO {name}", self.table)),
            false,
        );
        let schema = self.table.split_once("\".\"").map_or("", |(schema, _)| schema);
        self.table = format!("{schema}\".{name}");
    }

    fn change(&mut self) -> Sql {
        let table = self.table.clone();
        let id = self.ids.choose(self.rng).copied().filter(|_| self.has_identity);
        match (self.rng.random_range(0..20), id) {
            (0..5, Some(id)) => self.update("id").and(format!(" WHERE id = {id}")),
            (5, Some(_)) => self.update("id"),
            (6..8, Some(id)) => {
                self.ids.retain(|other| *other != id);
                let new = self.new_id().to_string();
                self.update(&new).and(format!(" WHERE id = {id}"))
            }
            (8..11, Some(id)) => {
                self.ids.retain(|other| *other != id);
                Sql::new(format!("DELETE FROM {table} WHERE id = {id}"))
            }
            (11, _) => {
                self.ids.clear();
                Sql::new(format!("TRUNCATE {table}"))
            }
            (12, _) => Sql::new(format!(
                "SELECT pg_logical_emit_message({}, '{}{TAG}', {})",
                self.rng.random_bool(0.7),
                pick(self.rng, &["outbox", "audit"]),
                pick(self.rng, &["''", "'{\"a\": \"ü\"}'", "'\\xfbff00'::bytea"])
            )),
            (13..15, _) => self.copy(),
            _ => self.insert(),
        }
    }

    fn new_id(&mut self) -> u32 {
        self.last_id += 1;
        self.ids.push(self.last_id);
        self.last_id
    }

    fn with_column_list(&self, verb: &str) -> Sql {
        let start = Sql::new(format!("{verb} {} (id", self.table));
        let add = |sql: Sql, column: &Column<'_>| sql.and_for(column.index, format!(", {}", column.name));
        self.columns.iter().fold(start, add).and(")")
    }

    fn insert(&mut self) -> Sql {
        let id = self.new_id();
        let mut sql = self.with_column_list("INSERT INTO").and(format!(" VALUES ({id}"));
        for column in &self.columns {
            sql = sql.and_for(column.index, format!(", {}", column.expression(self.rng)));
        }
        sql.and(")")
    }

    fn copy(&mut self) -> Sql {
        let mut sql = self.with_column_list("COPY").and(COPY_DATA);
        for _ in 0..self.rng.random_range(2..4) {
            sql = sql.and(self.new_id().to_string());
            for column in &self.columns {
                let escape = |text: String| {
                    text.replace('\\', "\\\\")
                        .replace('\n', "\\n")
                        .replace('\t', "\\t")
                };
                let text = column.value(self.rng).map_or_else(|| "\\N".to_owned(), escape);
                sql = sql.and_for(column.index, format!("\t{text}"));
            }
            sql = sql.and("\n");
        }
        sql
    }

    fn update(&mut self, id: &str) -> Sql {
        let mut sql = Sql::new(format!("UPDATE {} SET id = {id}", self.table));
        for column in &self.columns {
            if self.rng.random_bool(0.35) {
                let value = column.expression(self.rng);
                sql = sql.and_for(column.index, format!(", {} = {value}", column.name));
            }
        }
        sql
    }
}

impl Column<'_> {
    fn value(&self, rng: &mut StdRng) -> Option<String> {
        (self.is_required || rng.random_bool(0.85)).then(|| self.kind.value(rng))
    }

    fn expression(&self, rng: &mut StdRng) -> String {
        match self.kind.large() {
            Some(large) if rng.random_bool(0.8) => large.to_owned(),
            _ if self.has_default && rng.random_bool(0.2) => "DEFAULT".to_owned(),
            _ => self
                .value(rng)
                .map_or_else(|| "NULL".to_owned(), |text| literal(&text)),
        }
    }
}
