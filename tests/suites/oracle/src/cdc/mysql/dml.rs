//! Generates the statements that change a table's rows.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::tables::{Column, Generator};
use crate::cdc::case::Sql;

impl Generator<'_> {
    pub(super) fn change_rows(&mut self) -> Sql {
        let table = self.table();
        let id = self.ids.choose(self.rng).copied();
        match (self.rng.random_range(0..24), id) {
            (0..5, Some(id)) => self.update("id").and(format!(" WHERE id = {id}")),
            (5..7, Some(_)) => self.update("id"),
            (7..9, Some(id)) => {
                self.ids.retain(|other| *other != id);
                let new = self.new_id().to_string();
                self.update(&new).and(format!(" WHERE id = {id}"))
            }
            (9..12, Some(id)) => {
                self.ids.retain(|other| *other != id);
                Sql::new(format!("DELETE FROM {table} WHERE id = {id}"))
            }
            (12, Some(_)) => {
                self.ids.clear();
                Sql::new(format!("DELETE FROM {table}"))
            }
            (13, Some(id)) => {
                let start = self.with_column_list("REPLACE INTO");
                self.and_row(start, id)
            }
            (14, Some(id)) => {
                let start = self.with_column_list("INSERT INTO");
                let new = self.new_id();
                self.and_row(start, id)
                    .and(format!(" ON DUPLICATE KEY UPDATE id = {new}"))
            }
            (15, _) => Sql::new("SAVEPOINT halfway"),
            (16..19, _) => self.insert("INSERT INTO", 3),
            _ => self.insert("/* größe */ insert", 1),
        }
    }

    pub(super) fn insert(&mut self, verb: &str, rows: usize) -> Sql {
        let mut sql = self.with_column_list(verb);
        for row in 0..rows {
            let id = self.new_id();
            sql = self.and_row(sql.and(if row == 0 { "" } else { "," }), id);
        }
        sql
    }

    fn new_id(&mut self) -> u32 {
        self.last_id += 1;
        self.ids.push(self.last_id);
        self.last_id
    }

    fn with_column_list(&mut self, verb: &str) -> Sql {
        let start = Sql::new(format!("{verb} {} (", self.table()));
        self.and_columns(start).and(") VALUES")
    }

    pub(super) fn and_columns(&self, sql: Sql) -> Sql {
        let add = |sql: Sql, column: &Column<'_>| sql.and_for(column.index, format!(", {}", column.name));
        self.columns.iter().fold(sql.and("id"), add)
    }

    fn and_row(&mut self, sql: Sql, id: u32) -> Sql {
        let mut sql = sql.and(format!(" ({id}"));
        for column in &self.columns {
            sql = sql.and_for(column.index, format!(", {}", column.expression(self.rng)));
        }
        sql.and(")")
    }

    fn update(&mut self, id: &str) -> Sql {
        let mut sql = Sql::new(format!("UPDATE {} SET id = {id}", self.table()));
        for column in &self.columns {
            if self.rng.random_bool(0.5) {
                let value = column.expression(self.rng);
                sql = sql.and_for(column.index, format!(", {} = {value}", column.name));
            }
        }
        sql
    }
}

impl Column<'_> {
    fn expression(&self, rng: &mut StdRng) -> String {
        if self.has_default && rng.random_bool(0.2) {
            "DEFAULT".to_owned()
        } else if !self.is_required && rng.random_bool(0.15) {
            "NULL".to_owned()
        } else {
            self.kind.value(rng)
        }
    }
}
