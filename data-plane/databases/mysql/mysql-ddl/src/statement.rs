//! Recognizes statements by their first words, and reads the names of their tables and databases.

use std::ops::Range;

use towpath_cdc::TableId;

use crate::cursor::Cursor;
use crate::element::{self, Charset, KeyParts};
use crate::lexer::{Kind, Lexer, Token};

#[derive(Debug)]
pub(crate) struct Rename {
    pub(crate) from: TableId,
    pub(crate) to: TableId,
    pub(crate) tokens: Range<usize>,
}

#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) name: String,
    pub(crate) charset: Option<Charset>,
    pub(crate) collation: Option<String>,
    /// Whether the character set is in a versioned comment.
    pub(crate) has_versioned_charset: bool,
}

#[derive(Debug)]
pub(crate) struct NewIndex {
    pub(crate) name: Option<String>,
    /// `None` if the columns are not understood.
    pub(crate) parts: Option<KeyParts>,
    pub(crate) if_exists: IfExists,
}

/// What to do if the table, index or database to create exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfExists {
    Fail,
    Keep,
    Replace,
}

#[derive(Debug)]
pub(crate) enum Statement {
    /// The cursor is left at the definition.
    CreateTable(TableId, IfExists),
    /// The cursor is left at the clauses.
    AlterTable(TableId),
    /// `list` is the position of the first name, and `behavior` that of `RESTRICT` or `CASCADE`.
    DropTables {
        tables: Vec<TableId>,
        list: usize,
        behavior: Option<usize>,
    },
    RenameTables(Vec<Rename>),
    /// A list of tables to drop or rename that is not understood to its end.
    Garbled(Vec<TableId>),
    Truncate(TableId),
    CreateUniqueIndex(TableId, NewIndex),
    DropPrimaryKey(TableId),
    /// `DROP INDEX`, or MariaDB's `CREATE OR REPLACE INDEX` of an index that is not unique.
    DropIndex(TableId, String),
    View {
        name: TableId,
        is_created: bool,
    },
    DropSequences(Vec<TableId>),
    CreateDatabase(Database, IfExists),
    AlterDatabase(Database),
    DropDatabase(String),
    Use(String),
    /// The system variables that `SET` assigns, with the values that are single words or strings.
    Set(Vec<(String, Option<String>)>),
    /// A statement that changes nothing in the model, such as one about a temporary table.
    Irrelevant,
}

/// Returns the first token of the next statement, after MariaDB's `SET STATEMENT ... FOR`.
pub(crate) fn first_token<'a>(lexer: &mut Lexer<'a>) -> Option<Token<'a>> {
    loop {
        let token = lexer.next()?;
        if token.is("SET") && lexer.clone().next().is_some_and(|next| next.is("STATEMENT")) {
            lexer.find(|token| token.is("FOR"))?;
        } else if !token.is(";") {
            return Some(token);
        }
    }
}

/// Returns the tokens of the next statement if it starts with one of the words.
pub(crate) fn next_tokens<'a>(lexer: &mut Lexer<'a>, first_words: &[&str]) -> Option<Vec<Token<'a>>> {
    let first = first_token(lexer).filter(|token| token.is_any(first_words))?;
    let mut tokens = vec![first];
    tokens.extend(lexer.take_while(|token| token.text != ";"));
    Some(tokens)
}

pub(crate) const FIRST_WORDS: [&str; 7] = ["CREATE", "ALTER", "DROP", "RENAME", "TRUNCATE", "USE", "SET"];

/// Finds the character set among a database's options. No other option can affect it.
fn database(cursor: &mut Cursor<'_>, name: String) -> Database {
    let mut declared = None;
    let mut collation = None;
    let mut has_versioned_charset = false;
    while let Some(token) = cursor.peek() {
        if cursor.eat_charset_keyword() {
            declared = Charset::parse(cursor);
        } else if cursor.eat("COLLATE") {
            cursor.eat("=");
            collation = cursor.name_or_string();
        } else {
            cursor.advance();
            continue;
        }
        has_versioned_charset |= token.is_versioned;
    }

    let implied = collation
        .as_ref()
        .and_then(|name| cursor.dialect.charset_of_collation(name));
    Database {
        name,
        collation,
        charset: declared.or(implied.map(Charset::Named)),
        has_versioned_charset,
    }
}

/// Reads the options of a view and its name. Routines, triggers and events also start with `DEFINER`.
fn view(cursor: &mut Cursor<'_>, is_created: bool) -> Option<Statement> {
    if cursor.eat("ALGORITHM") {
        cursor.skip_value()?;
    }
    if cursor.eat("DEFINER") {
        cursor.skip_value()?;
        cursor.eat("( )");
        if cursor.eat("@") {
            while !cursor.is_at_any(&[
                "SQL SECURITY",
                "VIEW",
                "PROCEDURE",
                "FUNCTION",
                "TRIGGER",
                "EVENT",
                "PACKAGE",
            ]) {
                cursor.advance()?;
            }
        }
    }
    if cursor.eat("SQL SECURITY") {
        cursor.name()?;
    }

    cursor.expect("VIEW")?;
    cursor.eat("IF NOT EXISTS");
    Some(Statement::View {
        name: cursor.table()?,
        is_created,
    })
}

fn indexed_table(cursor: &mut Cursor<'_>) -> Option<TableId> {
    while !cursor.eat("ON") {
        cursor.advance()?;
    }
    cursor.table()
}

fn create(cursor: &mut Cursor<'_>) -> Option<Statement> {
    let mut if_exists = if cursor.eat("OR REPLACE") {
        IfExists::Replace
    } else {
        IfExists::Fail
    };

    let is_table = cursor.eat("TABLE");
    if is_table || cursor.eat_any(&["DATABASE", "SCHEMA"]) {
        if cursor.eat("IF NOT EXISTS") {
            if_exists = IfExists::Keep;
        }
        if is_table {
            return Some(Statement::CreateTable(cursor.table()?, if_exists));
        }
        let name = cursor.name_or_string()?;
        return Some(Statement::CreateDatabase(database(cursor, name), if_exists));
    }

    cursor.eat_any(&["ONLINE", "OFFLINE"]);
    if cursor.eat("UNIQUE INDEX") {
        cursor.eat("IF NOT EXISTS");
        let name = if cursor.is_at("ON") { None } else { cursor.name() };
        let table = indexed_table(cursor)?;
        let parts = element::key_parts(cursor);
        Some(Statement::CreateUniqueIndex(
            table,
            NewIndex {
                name,
                parts,
                if_exists,
            },
        ))
    } else if if_exists == IfExists::Replace && cursor.eat("INDEX") {
        let name = cursor.name()?;
        Some(Statement::DropIndex(indexed_table(cursor)?, name))
    } else if cursor.eat_any(&["TEMPORARY", "INDEX", "FULLTEXT", "SPATIAL", "VECTOR", "SEQUENCE"]) {
        Some(Statement::Irrelevant)
    } else {
        view(cursor, true)
    }
}

fn alter(cursor: &mut Cursor<'_>) -> Option<Statement> {
    while cursor.eat_any(&["ONLINE", "OFFLINE", "IGNORE"]) {}
    if cursor.eat("TABLE") {
        cursor.eat("IF EXISTS");
        Some(Statement::AlterTable(cursor.table()?))
    } else if cursor.eat_any(&["DATABASE", "SCHEMA"]) {
        // Read `CHARSET` as an option. It is not a reserved word, but a database of that name is rarer than the option.
        let is_unnamed = cursor.is_at_any(&["DEFAULT", "CHARACTER", "CHAR", "CHARSET", "COLLATE", "READ"]);
        let name = if is_unnamed {
            cursor.database.to_owned()
        } else {
            cursor.name_or_string()?
        };
        Some(Statement::AlterDatabase(database(cursor, name)))
    } else {
        view(cursor, false)
    }
}

/// Reads names of tables, and returns whether the list is complete.
fn table_list(cursor: &mut Cursor<'_>, tables: &mut Vec<TableId>) -> bool {
    while let Some(table) = cursor.table() {
        tables.push(table);
        if !cursor.eat(",") {
            return true;
        }
    }
    false
}

/// Adds everything in the rest of the statement that can be a table's name.
fn garbled(cursor: &mut Cursor<'_>, mut tables: Vec<TableId>) -> Statement {
    while !cursor.is_at_end() {
        if cursor.eat("TO") || !table_list(cursor, &mut tables) {
            cursor.take(&[
                Kind::Symbol,
                Kind::Number,
                Kind::Hex,
                Kind::Bits,
                Kind::NationalString,
                Kind::Unclosed,
            ]);
        }
    }
    Statement::Garbled(tables)
}

fn drop(cursor: &mut Cursor<'_>) -> Option<Statement> {
    let mut tables = Vec::new();
    cursor.eat_any(&["ONLINE", "OFFLINE"]);
    let object = cursor.advance()?;
    cursor.eat("IF EXISTS");

    if object.is_any(&["TABLE", "TABLES"]) {
        let list = cursor.at;
        let is_complete = table_list(cursor, &mut tables);
        cursor.skip_wait();
        let at = cursor.at;
        let behavior = cursor.eat_any(&["RESTRICT", "CASCADE"]).then_some(at);
        let is_understood = is_complete && cursor.is_at_end();
        Some(if is_understood {
            Statement::DropTables {
                tables,
                list,
                behavior,
            }
        } else {
            garbled(cursor, tables)
        })
    } else if object.is_any(&["DATABASE", "SCHEMA"]) {
        Some(Statement::DropDatabase(cursor.name_or_string()?))
    } else if object.is("SEQUENCE") {
        table_list(cursor, &mut tables);
        Some(Statement::DropSequences(tables))
    } else if object.is("INDEX") {
        let name = cursor.name()?;
        let table = indexed_table(cursor)?;
        Some(if name.eq_ignore_ascii_case("PRIMARY") {
            Statement::DropPrimaryKey(table)
        } else {
            Statement::DropIndex(table, name)
        })
    } else {
        Some(Statement::Irrelevant)
    }
}

fn rename(cursor: &mut Cursor<'_>) -> Option<Statement> {
    cursor.eat_any(&["TABLE", "TABLES"]).then_some(())?;
    cursor.eat("IF EXISTS");

    let mut list = *cursor;
    let mut renames = Vec::new();
    loop {
        let start = cursor.at;
        let from = cursor.table();
        cursor.skip_wait();
        let to = cursor.expect("TO").and_then(|()| cursor.table());
        let (Some(from), Some(to)) = (from, to) else { break };
        renames.push(Rename {
            from,
            to,
            tokens: start..cursor.at,
        });
        if cursor.is_at_end() {
            return Some(Statement::RenameTables(renames));
        } else if !cursor.eat(",") {
            break;
        }
    }
    Some(garbled(&mut list, Vec::new()))
}

fn set(cursor: &mut Cursor<'_>) -> Statement {
    const SCOPES: [&str; 5] = ["GLOBAL", "SESSION", "LOCAL", "PERSIST", "PERSIST_ONLY"];
    let mut variables = Vec::new();
    while !cursor.is_at_end() {
        cursor.eat("@ @");
        cursor.eat_any(&SCOPES);
        let name = cursor
            .column_name()
            .filter(|name| !name.eq_ignore_ascii_case("PASSWORD"));
        if let Some(name) = name.filter(|_| cursor.eat_any(&["=", ": ="])) {
            let value = cursor
                .name_or_string()
                .filter(|_| cursor.is_at_end() || cursor.is_at(","));
            variables.push((name.to_ascii_lowercase(), value));
        }
        while !cursor.is_at_end() && !cursor.eat(",") {
            if cursor.skip_parentheses().is_none() {
                cursor.advance();
            }
        }
    }
    Statement::Set(variables)
}

/// Parses a statement about tables or databases. Returns `None` for any other statement. The caller must then not read
/// the remaining text, because it can be a routine's body.
pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<Statement> {
    let verb = cursor.advance()?;
    if verb.is("CREATE") {
        create(cursor)
    } else if verb.is("ALTER") {
        alter(cursor)
    } else if verb.is("DROP") {
        drop(cursor)
    } else if verb.is("RENAME") {
        rename(cursor)
    } else if verb.is("TRUNCATE") {
        cursor.eat("TABLE");
        Some(Statement::Truncate(cursor.table()?))
    } else if verb.is("USE") {
        Some(Statement::Use(cursor.name_or_string()?))
    } else {
        verb.is("SET").then(|| set(cursor))
    }
}
