//! Finds the foreign keys whose actions change the rows of their table.

use towpath_cdc::TableId;

use crate::Session;
use crate::classify::with_statement;
use crate::cursor::Cursor;
use crate::statement::Statement;

/// What a change of a parent row does to its child rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Propagation {
    DeleteDeletes,
    DeleteUpdates,
    UpdateUpdates,
}

/// One action of a foreign key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CascadingKey {
    pub child: TableId,
    /// Empty if the key is part of a column's definition.
    pub columns: Vec<String>,
    pub parent: TableId,
    /// Empty if the statement does not name them.
    pub referenced: Vec<String>,
    pub propagation: Propagation,
}

/// The actions that a `CREATE TABLE` or an `ALTER TABLE` declares.
pub fn cascading_keys(sql: &str, session: Session<'_>) -> Vec<CascadingKey> {
    let keys = with_statement(sql, session, |statement, mut cursor| {
        let (Statement::CreateTable(child, _) | Statement::AlterTable(child)) = statement else {
            return None;
        };
        let mut keys = Vec::new();
        let mut columns = Vec::new();
        while !cursor.is_at_end() {
            if cursor.eat("FOREIGN KEY") {
                cursor.eat("IF NOT EXISTS");
                cursor.name();
                columns = names(&mut cursor);
            } else if cursor.eat("REFERENCES") {
                keys.extend(actions(cursor, &child, &std::mem::take(&mut columns)).unwrap_or_default());
            } else {
                cursor.advance();
            }
        }
        Some(keys)
    });
    keys.unwrap_or_default()
}

/// Reads the names in parentheses, if any are next.
fn names(cursor: &mut Cursor<'_>) -> Vec<String> {
    let mut names = Vec::new();
    if cursor.eat("(") {
        while let Some(name) = cursor.name_or_string() {
            names.push(name);
            cursor.eat(",");
        }
        cursor.eat(")");
    }
    names
}

fn actions<'a>(mut cursor: Cursor<'a>, child: &'a TableId, columns: &[String]) -> Option<Vec<CascadingKey>> {
    // Resolve a parent without a database name in the child's database, not in the session's.
    cursor.database = &child.namespace;
    let parent = cursor.table()?;
    let referenced = names(&mut cursor);
    let mut keys = Vec::new();
    cursor.eat_any(&["MATCH FULL", "MATCH PARTIAL", "MATCH SIMPLE"]);

    loop {
        let propagation = if cursor.eat("ON DELETE CASCADE") {
            Propagation::DeleteDeletes
        } else if cursor.eat("ON DELETE SET NULL") {
            Propagation::DeleteUpdates
        } else if cursor.eat_any(&["ON UPDATE CASCADE", "ON UPDATE SET NULL"]) {
            Propagation::UpdateUpdates
        } else if cursor.eat_any(&["ON DELETE", "ON UPDATE"]) {
            cursor.eat_any(&["RESTRICT", "SET DEFAULT", "NO ACTION"]);
            continue;
        } else {
            return Some(keys);
        };
        keys.push(CascadingKey {
            child: child.clone(),
            columns: columns.to_vec(),
            parent: parent.clone(),
            referenced: referenced.clone(),
            propagation,
        });
    }
}
