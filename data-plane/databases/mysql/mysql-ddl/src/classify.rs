//! Classifies a logged statement, and finds the tables that it concerns.

use towpath_cdc::TableId;

use crate::Session;
use crate::clause::OtherTables;
use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::{Lexer, Token};
use crate::statement::{self, FIRST_WORDS, IfExists, Statement};
use crate::writes::{DML_WORDS, written_tables};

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

/// Whether a statement is of a kind that can contain a password or its hash, also inside a versioned comment.
pub fn may_have_password(sql: &str, session: Session<'_>) -> bool {
    let dialect = Dialect::any(session.sql_mode);
    let mut lexer = Lexer::new(sql, dialect);
    let first = statement::first_token(&mut lexer);
    let tokens: Vec<_> = first.into_iter().chain(lexer.by_ref().take(3)).collect();
    let mut cursor = Cursor::new(&tokens, "", dialect);
    if cursor.eat_any(&["CREATE OR REPLACE", "CREATE", "ALTER"]) {
        return cursor.is_at_any(&["USER", "SERVER"]);
    }
    let is_secret = |token: Token<'_>| token.is_any(&["IDENTIFIED", "PASSWORD"]);
    cursor.is_at_any(&["GRANT", "SET"]) && tokens.iter().copied().chain(lexer).any(is_secret)
}

/// Calls `inspect` with a DDL statement, and with the cursor that follows its table's name.
pub(crate) fn with_statement<T>(
    sql: &str,
    session: Session<'_>,
    inspect: impl FnOnce(Statement, Cursor<'_>) -> Option<T>,
) -> Option<T> {
    let dialect = Dialect::any(session.sql_mode);
    let tokens = statement::next_tokens(&mut Lexer::new(sql, dialect), &FIRST_WORDS)?;
    let mut cursor = Cursor::new(&tokens, session.database, dialect);
    let statement = statement::parse(&mut cursor)?;
    inspect(statement, cursor)
}

/// A `CREATE TABLE IF NOT EXISTS`, which MySQL logs even if the table exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionalCreation {
    pub table: TableId,
    /// Whether MySQL 8 logs the statement as atomic DDL when it creates the table. False for engines other than InnoDB,
    /// for `LIKE` (which can copy such an engine), and for the form in which `CREATE TABLE ... SELECT` is logged.
    pub is_atomic: bool,
}

/// Recognizes a `CREATE TABLE IF NOT EXISTS`.
pub fn conditional_creation(sql: &str, session: Session<'_>) -> Option<ConditionalCreation> {
    with_statement(sql, session, |statement, mut cursor| {
        let Statement::CreateTable(table, IfExists::Keep) = statement else {
            return None;
        };
        let mut is_atomic = !cursor.is_at_any(&["LIKE", "( LIKE"]);
        while !cursor.is_at_end() {
            if cursor.eat("ENGINE") {
                cursor.eat("=");
                let engine = cursor.name_or_string();
                is_atomic &= engine.is_none_or(|engine| engine.eq_ignore_ascii_case("InnoDB"));
            } else if cursor.eat("START TRANSACTION") {
                is_atomic = false;
            } else if cursor.skip_parentheses().is_none() {
                cursor.advance();
            }
        }
        Some(ConditionalCreation { table, is_atomic })
    })
}

/// The table of a `CREATE UNIQUE INDEX`, or of a statement that drops an index other than the primary key.
pub fn indexed_table(sql: &str, session: Session<'_>) -> Option<TableId> {
    with_statement(sql, session, |statement, _| match statement {
        Statement::CreateUniqueIndex(id, _) | Statement::DropIndex(id, _) => Some(id),
        _ => None,
    })
}

/// The database whose tables a `DROP DATABASE` or a `CREATE OR REPLACE DATABASE` drops.
pub fn dropped_database(sql: &str, session: Session<'_>) -> Option<String> {
    with_statement(sql, session, |statement, _| match statement {
        Statement::DropDatabase(name) => Some(name),
        Statement::CreateDatabase(database, IfExists::Replace) => Some(database.name),
        _ => None,
    })
}

/// The names that a statement gives to existing tables.
pub fn rename_targets(sql: &str, session: Session<'_>) -> Vec<TableId> {
    let targets = with_statement(sql, session, |statement, cursor| match statement {
        Statement::RenameTables(renames) => Some(renames.into_iter().map(|rename| rename.to).collect()),
        Statement::AlterTable(_) => Some(Vec::from_iter(OtherTables::find(cursor).new_name)),
        Statement::Garbled(tables) => Some(tables),
        _ => None,
    });
    targets.unwrap_or_default()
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
    let found = written_tables(sql, session).or_else(|| {
        with_statement(sql, session, |statement, cursor| {
            Some(defined_tables(statement, cursor))
        })
    });
    let mut tables = found.unwrap_or_default();
    tables.sort();
    tables.dedup();
    tables
}

/// The tables to which a statement may give a new creation time. They include those whose definition stays the same.
pub fn rebuilt_tables(sql: &str, session: Session<'_>) -> Vec<TableId> {
    const VERBS: [&str; 7] = [
        "CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "OPTIMIZE", "REPAIR",
    ];

    let dialect = Dialect::any(session.sql_mode);
    let Some(tokens) = statement::next_tokens(&mut Lexer::new(sql, dialect), &VERBS) else {
        return Vec::new();
    };
    let mut cursor = Cursor::new(&tokens, session.database, dialect);
    let mut tables = mentioned_tables(sql, session);

    if cursor.eat_any(&["TRUNCATE", "OPTIMIZE", "REPAIR"]) {
        cursor.eat_any(&["TABLE", "TABLES"]);
        tables.extend(cursor.table());
        while cursor.eat(",") {
            tables.extend(cursor.table());
        }
    } else {
        // Search the first five tokens, because the longest start of an index statement is `CREATE OR REPLACE UNIQUE
        // INDEX`.
        let is_index = tables.is_empty() && tokens.iter().take(5).any(|token| token.is("INDEX"));
        let marker = if is_index { "ON" } else { "WITH TABLE" };
        while !cursor.eat(marker) && cursor.advance().is_some() {}
        tables.extend(cursor.table());
    }
    tables
}
