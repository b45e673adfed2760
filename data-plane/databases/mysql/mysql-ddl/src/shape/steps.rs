//! Divides a logged statement into what it does to each table.

use towpath_cdc::TableId;

use super::{Edit, Server};
use crate::clause::{Alteration, Clause, OtherTables};
use crate::create::{self, Body};
use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::Lexer;
use crate::statement::{self, Database, FIRST_WORDS, IfExists, Statement};
use crate::unlogged::repartitioned;
use crate::{Session, rebuilt_tables};

#[derive(Debug)]
pub enum Step {
    /// The remaining steps apply only if the table does not exist.
    IfMissing(TableId),
    Create(TableId, Edit),
    CreateLike {
        table: TableId,
        original: TableId,
    },
    /// `CREATE TEMPORARY TABLE`, which is logged only by a session with statement-based logging. That session's later
    /// statements do not show whether they mean the temporary table.
    CreateTemporary(TableId),
    Alter(TableId, Edit),
    /// Pairs of an old and a new name, which apply one after another.
    Rename(Vec<(TableId, TableId)>),
    Drop(TableId),
    Truncate(TableId),
    /// `REPAIR TABLE`, which discards damaged rows, except in InnoDB.
    Repair(TableId),
    /// These tables have lost, gained or exchanged rows without row events.
    MoveRows(Vec<TableId>),
    /// The table may have another index that is not unique.
    Touch(TableId),
    /// The statement is not understood.
    Lose(TableId),
    /// Sets the default collation for the database's new tables. With `if_missing`, an existing database keeps its own.
    SetCollation {
        database: String,
        collation: String,
        if_missing: bool,
    },
    DropDatabase(String),
}

/// Returns the steps of a statement. A statement about anything but tables and databases has none.
pub fn steps(sql: &str, session: Session<'_>, server: &Server) -> Vec<Step> {
    // Use the legacy parser's dialect, because it keeps all attributes of a column, unlike Debezium's current parser.
    let dialect = Dialect {
        is_mariadb: server.is_mariadb,
        is_legacy: true,
        ..Dialect::any(session.sql_mode)
    };
    let tokens = statement::next_tokens(&mut Lexer::new(sql, dialect), &FIRST_WORDS).unwrap_or_default();
    let mut cursor = Cursor::new(&tokens, session.database, dialect);

    let set_collation = |database: Database, if_missing| {
        let charset = database.charset.and_then(|charset| charset.resolve(None));
        let collation = server.resolve(
            charset.as_deref(),
            database.collation.as_deref(),
            &server.collation,
        );
        Step::SetCollation {
            database: database.name,
            collation,
            if_missing,
        }
    };

    match statement::parse(&mut cursor) {
        Some(Statement::CreateTable(table, if_exists)) => create(table, if_exists, cursor),
        Some(Statement::AlterTable(table)) => alter(table, sql, cursor),
        // Do not drop anything, because `DROP SEQUENCE IF EXISTS` is logged even if it names a table.
        Some(Statement::DropSequences(names)) => names.into_iter().map(Step::Touch).collect(),
        Some(Statement::DropTables { tables, .. }) => tables.into_iter().map(Step::Drop).collect(),
        Some(Statement::RenameTables(renames)) => vec![Step::Rename(
            renames.into_iter().map(|pair| (pair.from, pair.to)).collect(),
        )],
        Some(Statement::Garbled(tables)) => tables.into_iter().map(Step::Lose).collect(),
        Some(Statement::Truncate(table)) => vec![Step::Truncate(table)],
        Some(Statement::CreateUniqueIndex(table, index)) => {
            let replaced = index
                .name
                .clone()
                .filter(|_| index.if_exists == IfExists::Replace);
            let added = index.parts.map(|parts| Clause::Unique {
                name: index.name,
                parts,
            });
            edit(
                table,
                replaced.map(Clause::DropIndex).into_iter().chain(added).collect(),
            )
        }
        Some(Statement::DropPrimaryKey(table)) => edit(table, vec![Clause::DropPrimaryKey]),
        Some(Statement::DropIndex(table, name)) => edit(table, vec![Clause::DropIndex(name)]),
        Some(Statement::CreateDatabase(database, IfExists::Replace)) => vec![
            Step::DropDatabase(database.name.clone()),
            set_collation(database, false),
        ],
        Some(Statement::CreateDatabase(database, if_exists)) => {
            vec![set_collation(database, if_exists == IfExists::Keep)]
        }
        Some(Statement::AlterDatabase(database)) if database.charset.is_some() => {
            vec![set_collation(database, false)]
        }
        Some(Statement::DropDatabase(name)) => vec![Step::DropDatabase(name)],
        Some(Statement::Irrelevant) | None => other(sql, session, cursor),
        Some(
            Statement::AlterDatabase(_) | Statement::View { .. } | Statement::Use(_) | Statement::Set(_),
        ) => Vec::new(),
    }
}

impl Edit {
    fn new(table: &TableId, alteration: Alteration) -> Self {
        Self {
            table: table.clone(),
            alteration: Box::new(alteration),
            is_strict: false,
        }
    }
}

fn edit(table: TableId, clauses: Vec<Clause>) -> Vec<Step> {
    let alteration = Alteration {
        clauses,
        ..Alteration::default()
    };
    vec![Step::Alter(table.clone(), Edit::new(&table, alteration))]
}

/// The steps of the statements that Debezium's model ignores.
fn other(sql: &str, session: Session<'_>, mut cursor: Cursor<'_>) -> Vec<Step> {
    cursor.at = 0;
    if cursor.eat_any(&["CREATE TEMPORARY TABLE", "CREATE OR REPLACE TEMPORARY TABLE"]) {
        cursor.eat("IF NOT EXISTS");
        return Vec::from_iter(cursor.table().map(Step::CreateTemporary));
    }

    let verb = statement::first_token(&mut Lexer::new(sql, cursor.dialect));
    let step: fn(TableId) -> Step = if verb.is_some_and(|verb| verb.is("REPAIR")) {
        Step::Repair
    } else {
        Step::Touch
    };
    rebuilt_tables(sql, session).into_iter().map(step).collect()
}

fn create(table: TableId, if_exists: IfExists, mut cursor: Cursor<'_>) -> Vec<Step> {
    let mut steps = Vec::from_iter((if_exists == IfExists::Keep).then(|| Step::IfMissing(table.clone())));
    steps.push(match create::parse(&mut cursor) {
        Some(Body::Like(original)) => Step::CreateLike { table, original },
        Some(Body::Definition(alteration)) => Step::Create(table.clone(), Edit::new(&table, alteration)),
        None => Step::Lose(table),
    });
    steps
}

fn alter(table: TableId, sql: &str, mut cursor: Cursor<'_>) -> Vec<Step> {
    let others = OtherTables::find(cursor);
    let mut moved = repartitioned(&table, cursor);
    // Do not count the statement as strict if it has `IGNORE`, which deletes the rows that violate a new constraint, or
    // MariaDB's `SET STATEMENT`, which can change `sql_mode`.
    let ignores = cursor.since(0).iter().any(|token| token.is("IGNORE"));
    let has_own_mode = Lexer::new(sql, cursor.dialect)
        .next()
        .is_some_and(|token| token.is("SET"));
    let is_strict = cursor.dialect.is_strict() && !ignores && !has_own_mode;
    // Treat a rename with `ALGORITHM=COPY` as not understood, because servers differ in whether the children's foreign
    // keys follow it.
    let is_unclear = others.new_name.is_some() && cursor.rest().iter().any(|token| token.is("COPY"));

    let mut steps = vec![match Alteration::parse(&mut cursor).filter(|_| !is_unclear) {
        Some(alteration) => Step::Alter(
            table.clone(),
            Edit {
                is_strict,
                ..Edit::new(&table, alteration)
            },
        ),
        None => Step::Lose(table.clone()),
    }];

    moved.extend((ignores || others.attached.is_some()).then(|| table.clone()));
    moved.extend(others.attached.iter().chain(&others.detached).cloned());
    steps.extend(others.detached.map(|detached| Step::CreateLike {
        table: detached,
        original: table.clone(),
    }));
    steps.push(Step::MoveRows(moved));
    steps.extend(others.attached.map(Step::Drop));
    steps.extend(others.new_name.map(|name| Step::Rename(vec![(table, name)])));
    steps
}
