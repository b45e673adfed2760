//! Finds the tables that a DML statement writes. If that is unclear, every table that the statement joins counts as
//! written.

use towpath_cdc::TableId;

use crate::Session;
use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::Lexer;
use crate::statement;

pub(crate) const DML_WORDS: [&str; 6] = ["INSERT", "REPLACE", "UPDATE", "DELETE", "LOAD", "WITH"];
const MODIFIERS: [&str; 7] = [
    "LOW_PRIORITY",
    "HIGH_PRIORITY",
    "DELAYED",
    "QUICK",
    "IGNORE",
    "INTO",
    "HISTORY FROM",
];
const CONDITION_WORDS: [&str; 4] = ["WHERE", "ORDER", "LIMIT", "RETURNING"];

struct Joined {
    table: TableId,
    /// The word after the table name, taken as its alias. It may really be a keyword, which is harmless because no
    /// column is qualified with a keyword.
    alias: Option<String>,
}

impl Joined {
    fn is_named(&self, qualifier: &str) -> bool {
        let mut names = self.alias.iter().chain([&self.table.name]);
        names.any(|name| name.to_lowercase() == qualifier.to_lowercase())
    }
}

/// Reads a list of tables and joins, up to one of the words in `ends`. Subqueries are skipped, because their tables are
/// not written.
fn joined_tables(cursor: &mut Cursor<'_>, ends: &[&str]) -> Vec<Joined> {
    let mut tables = Vec::new();
    let mut expects_table = true;
    while !cursor.is_at_end() && !cursor.is_at_any(ends) {
        if cursor.is_at_any(&["( SELECT", "( WITH"]) || (!expects_table && cursor.is_at("(")) {
            cursor.skip_parentheses();
            expects_table = false;
        } else if cursor.eat_any(&[",", "(", "JOIN", "STRAIGHT_JOIN", "FROM"]) {
            expects_table = true;
        } else if expects_table {
            let table = cursor.table();
            let mut ahead = *cursor;
            if ahead.eat("PARTITION") {
                ahead.skip_parentheses();
            }
            ahead.eat("AS");
            tables.extend(table.map(|table| Joined {
                table,
                alias: ahead.name(),
            }));
            expects_table = false;
        } else if cursor.eat("USING") {
            expects_table = !cursor.is_at("(");
        } else {
            cursor.advance();
        }
    }
    tables
}

/// Reads dot-separated names, and a final `.*` if there is one.
fn dotted_names(cursor: &mut Cursor<'_>) -> Option<Vec<String>> {
    let mut names = vec![cursor.name()?];
    while !cursor.eat(". *") && cursor.eat(".") {
        names.push(cursor.name()?);
    }
    Some(names)
}

/// Returns the tables or aliases that qualify the columns that `SET` assigns, or `None` if any column is unqualified.
fn assigned_tables(cursor: &mut Cursor<'_>) -> Option<Vec<String>> {
    cursor.expect("SET")?;
    let mut qualifiers = Vec::new();
    loop {
        qualifiers.push(dotted_names(cursor)?.into_iter().nth_back(1)?);
        while !cursor.eat(",") {
            if cursor.is_at_end() {
                return Some(qualifiers);
            } else if cursor.skip_parentheses().is_none() {
                cursor.advance();
            }
        }
    }
}

/// Reads the list in `DELETE a, b FROM` or `DELETE FROM a, b USING`, with the word after it.
fn deleted_tables(cursor: &mut Cursor<'_>) -> Option<Vec<String>> {
    let end = if cursor.eat("FROM") { "USING" } else { "FROM" };
    let mut names = vec![dotted_names(cursor)?.pop()?];
    while cursor.eat(",") {
        names.push(dotted_names(cursor)?.pop()?);
    }
    cursor.eat(end).then_some(names)
}

fn select(mut joined: Vec<Joined>, targets: Option<Vec<String>>) -> Vec<TableId> {
    let is_known = |target: &String| joined.iter().any(|table| table.is_named(target));
    if let Some(targets) = targets.filter(|targets| targets.iter().all(is_known)) {
        joined.retain(|table| targets.iter().any(|target| table.is_named(target)));
    }
    joined.into_iter().map(|joined| joined.table).collect()
}

/// Returns the tables that a statement writes, or `None` if it is not DML or is not understood.
pub(crate) fn written_tables(sql: &str, session: Session<'_>) -> Option<Vec<TableId>> {
    let dialect = Dialect::any(session.sql_mode);
    let tokens = statement::next_tokens(&mut Lexer::new(sql, dialect), &DML_WORDS)?;
    let mut cursor = Cursor::new(&tokens, session.database, dialect);

    if cursor.eat("WITH") {
        while !cursor.is_at_any(&["UPDATE", "DELETE"]) {
            if cursor.skip_parentheses().is_none() {
                cursor.advance()?;
            }
        }
    }

    let verb = cursor.advance()?;
    while cursor.eat_any(&MODIFIERS) {}
    if verb.is("UPDATE") {
        let joined = joined_tables(&mut cursor, &["SET"]);
        return Some(select(joined, assigned_tables(&mut cursor)));
    } else if verb.is("DELETE") {
        let mut ahead = cursor;
        let targets = deleted_tables(&mut ahead);
        let list = if targets.is_some() {
            &mut ahead
        } else {
            &mut cursor
        };
        return Some(select(joined_tables(list, &CONDITION_WORDS), targets));
    }

    while verb.is("LOAD") && !cursor.eat("INTO TABLE") {
        cursor.advance()?;
    }
    Some(vec![cursor.table()?])
}

/// The table of a `DELETE FROM` that has no other clause.
pub fn emptied_table(sql: &str, session: Session<'_>) -> Option<TableId> {
    let dialect = Dialect::any(session.sql_mode);
    let tokens = statement::next_tokens(&mut Lexer::new(sql, dialect), &["DELETE"])?;
    let mut cursor = Cursor::new(&tokens, session.database, dialect);
    cursor.expect("DELETE FROM")?;
    cursor.table().filter(|_| cursor.is_at_end())
}
