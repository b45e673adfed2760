//! What a logged statement is, and which tables it is about.

use towpath_cdc::TableId;

use crate::Session;
use crate::clause::OtherTables;
use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::{Lexer, Token};
use crate::statement::{self, FIRST_WORDS, Statement};

const DML_WORDS: [&str; 6] = ["INSERT", "REPLACE", "UPDATE", "DELETE", "LOAD", "WITH"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatementKind {
    Begin,
    Commit,
    Rollback,
    XaStart,
    XaEnd,
    XaCommit,
    XaRollback,
    Savepoint,
    RollbackToSavepoint,
    /// A write that was logged as a statement. The server logs a call of a function that writes as `SELECT`.
    Dml,
    Other,
}

/// Classifies a statement by its first words, after comments and MariaDB's `SET STATEMENT ... FOR`.
pub fn classify(sql: &str) -> StatementKind {
    match sql {
        "BEGIN" => return StatementKind::Begin,
        "COMMIT" => return StatementKind::Commit,
        _ => {}
    }
    let dialect = Dialect::any(0);
    let mut lexer = Lexer::new(sql, dialect);
    let tokens: Vec<_> = statement::first_token(&mut lexer)
        .into_iter()
        .chain(lexer.take(2))
        .collect();
    let cursor = Cursor::new(&tokens, "", dialect);
    let kinds: [(&[&str], StatementKind); 12] = [
        (&["BEGIN NOT", "LOAD INDEX"], StatementKind::Other),
        (&["BEGIN", "START TRANSACTION"], StatementKind::Begin),
        (&["COMMIT"], StatementKind::Commit),
        (
            &["ROLLBACK TO", "ROLLBACK WORK TO"],
            StatementKind::RollbackToSavepoint,
        ),
        (&["ROLLBACK"], StatementKind::Rollback),
        (&["SAVEPOINT"], StatementKind::Savepoint),
        (&["XA START", "XA BEGIN"], StatementKind::XaStart),
        (&["XA END"], StatementKind::XaEnd),
        (&["XA COMMIT"], StatementKind::XaCommit),
        (&["XA ROLLBACK"], StatementKind::XaRollback),
        (&DML_WORDS, StatementKind::Dml),
        (&["SELECT", "DO"], StatementKind::Dml),
    ];
    kinds
        .iter()
        .find(|(phrases, _)| cursor.is_at_any(phrases))
        .map_or(StatementKind::Other, |(_, kind)| *kind)
}

/// The tables of a list with joins, up to one of the words `ends`. Subqueries are only read, so they are skipped.
fn joined_tables(cursor: &mut Cursor<'_>, ends: &[&str]) -> Vec<TableId> {
    let mut tables = Vec::new();
    let mut expects_table = true;
    while !cursor.is_at_end() && !cursor.is_at_any(ends) {
        if cursor.is_at_any(&["( SELECT", "( WITH"]) || (!expects_table && cursor.is_at("(")) {
            cursor.skip_parentheses();
            expects_table = false;
        } else if cursor.eat_any(&[",", "(", "JOIN", "STRAIGHT_JOIN", "FROM"]) {
            expects_table = true;
        } else if expects_table {
            // `DELETE t.* FROM` has a dot without a name after it.
            tables.extend(cursor.table());
            expects_table = false;
        } else if cursor.eat("USING") {
            expects_table = !cursor.is_at("(");
        } else {
            cursor.advance();
        }
    }
    tables
}

fn written_tables(cursor: &mut Cursor<'_>) -> Option<Vec<TableId>> {
    if cursor.eat("WITH") {
        while !cursor.is_at_any(&["UPDATE", "DELETE"]) {
            if cursor.skip_parentheses().is_none() {
                cursor.advance()?;
            }
        }
    }
    let verb = cursor.advance()?;
    while cursor.eat_any(&[
        "LOW_PRIORITY",
        "HIGH_PRIORITY",
        "DELAYED",
        "QUICK",
        "IGNORE",
        "INTO",
        "HISTORY FROM",
    ]) {}
    if verb.is("UPDATE") {
        return Some(joined_tables(cursor, &["SET"]));
    } else if verb.is("DELETE") {
        return Some(joined_tables(cursor, &["WHERE", "ORDER", "LIMIT", "RETURNING"]));
    }
    while verb.is("LOAD") && !cursor.eat("INTO TABLE") {
        cursor.advance()?;
    }
    Some(vec![cursor.table()?])
}

fn defined_tables(statement: Statement, cursor: Cursor<'_>) -> Vec<TableId> {
    match statement {
        Statement::CreateTable(id, _)
        | Statement::CreateUniqueIndex(id, _)
        | Statement::DropPrimaryKey(id) => {
            vec![id]
        }
        Statement::AlterTable(id) => {
            let OtherTables {
                new_name,
                detached,
                attached,
            } = OtherTables::find(cursor);
            [Some(id), new_name, detached, attached]
                .into_iter()
                .flatten()
                .collect()
        }
        Statement::DropTables { tables, .. }
        | Statement::Garbled(tables)
        | Statement::DropSequences(tables) => tables,
        Statement::RenameTables(renames) => renames
            .into_iter()
            .flat_map(|rename| [rename.from, rename.to])
            .collect(),
        _ => Vec::new(),
    }
}

/// The tables whose definition a DDL statement may change, or that a DML statement may write, sorted by name. Names
/// have the letter case of the statement. `TRUNCATE` and `DROP DATABASE` mention none, and what triggers and functions
/// write is not known.
pub fn mentioned_tables(sql: &str, session: Session<'_>) -> Vec<TableId> {
    let dialect = Dialect::any(session.sql_mode);
    let lexer = Lexer::new(sql, dialect);
    let tokens =
        |words: &[&str]| -> Option<Vec<Token<'_>>> { statement::next_tokens(&mut lexer.clone(), words) };
    let found = if let Some(tokens) = tokens(&DML_WORDS) {
        written_tables(&mut Cursor::new(&tokens, session.database, dialect))
    } else {
        let tokens = tokens(&FIRST_WORDS).unwrap_or_default();
        let mut cursor = Cursor::new(&tokens, session.database, dialect);
        statement::parse(&mut cursor).map(|statement| defined_tables(statement, cursor))
    };
    let mut tables = found.unwrap_or_default();
    tables.sort();
    tables.dedup();
    tables
}
