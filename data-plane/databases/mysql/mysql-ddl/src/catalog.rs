//! The tables and databases of a server at one position in its log.

mod execution;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_cdc::TableId;

use self::execution::Execution;
use crate::cursor::Cursor;
use crate::dialect::Dialect;
use crate::lexer::Lexer;
use crate::statement::{self, FIRST_WORDS, Statement};
use crate::text::Source;
use crate::{Effect, Event, Known, Options, Session, TableDef};

#[derive(Clone, Debug)]
pub struct Catalog {
    pub(crate) dialect: Dialect,
    ignores_case: bool,
    /// The tables by name. The names are in an `Arc`, because the catalog is cloned for every statement.
    tables: BTreeMap<Arc<TableId>, Known>,
    database_charsets: BTreeMap<String, String>,
    server_charset: Option<String>,
}

impl Catalog {
    pub fn new(options: Options) -> Self {
        Self {
            dialect: Dialect::new(&options),
            ignores_case: options.ignores_case,
            tables: BTreeMap::new(),
            database_charsets: BTreeMap::new(),
            server_charset: None,
        }
    }

    fn fold(&self, name: &str) -> String {
        if self.ignores_case {
            name.to_lowercase()
        } else {
            name.to_owned()
        }
    }

    /// The name under which [`Self::tables`] lists a table.
    pub fn key<'a>(&self, id: &'a TableId) -> Cow<'a, TableId> {
        if self.ignores_case {
            Cow::Owned(TableId {
                namespace: self.fold(&id.namespace),
                name: self.fold(&id.name),
            })
        } else {
            Cow::Borrowed(id)
        }
    }

    pub fn get(&self, id: &TableId) -> Option<&Known> {
        self.tables.get(&*self.key(id))
    }

    /// The tables in the order of their names. If case is ignored, these names are in lower case, while
    /// [`TableDef::id`] keeps the case of the statement.
    pub fn tables(&self) -> impl Iterator<Item = (&TableId, &Known)> {
        self.tables.iter().map(|(id, known)| (&**id, known))
    }

    pub fn insert(&mut self, table: TableDef) {
        self.store(table);
    }

    fn store(&mut self, table: TableDef) -> Arc<TableDef> {
        let table = Arc::new(table);
        self.put(&table.id, Known::Table(Arc::clone(&table)));
        table
    }

    fn put(&mut self, id: &TableId, known: Known) {
        self.tables.insert(Arc::new(self.key(id).into_owned()), known);
    }

    pub fn remove(&mut self, id: &TableId) {
        self.take(id);
    }

    fn take(&mut self, id: &TableId) -> Option<Known> {
        self.tables.remove(&*self.key(id))
    }

    /// Makes a table [`Known::Unknown`].
    pub fn lose(&mut self, id: TableId, reason: &str) {
        self.put(&id, Known::Unknown(reason.into()));
    }

    /// The character set that new tables of a database inherit, if it is known.
    pub fn database_charset(&self, database: &str) -> Option<&str> {
        self.database_charsets
            .get(&self.fold(database))
            .map(String::as_str)
    }

    pub fn set_database_charset(&mut self, database: &str, charset: &str) {
        self.database_charsets
            .insert(self.fold(database), charset.to_owned());
    }

    fn drop_database(&mut self, database: &str) {
        let first = TableId {
            namespace: self.fold(database),
            name: String::new(),
        };
        let following = self.tables.range::<TableId, _>(&first..).map(|(id, _)| id);
        let dropped: Vec<_> = following
            .take_while(|id| id.namespace == first.namespace)
            .cloned()
            .collect();
        for id in &dropped {
            self.tables.remove(id);
        }
        self.database_charsets.remove(&first.namespace);
    }

    /// Applies a statement that the server has executed. A table is either changed completely or becomes
    /// [`Known::Unknown`]. Statements about anything but tables and databases have no effect.
    pub fn apply(&mut self, sql: &str, session: Session<'_>) -> Vec<Effect> {
        self.apply_with_text(sql, session)
            .into_iter()
            .map(|event| event.effect)
            .collect()
    }

    /// Like [`apply`](Self::apply), with one [`Event`] for each event of Debezium's parser.
    pub fn apply_with_text(&mut self, sql: &str, session: Session<'_>) -> Vec<Event> {
        let dialect = Dialect {
            sql_mode: session.sql_mode,
            ..self.dialect
        };
        let mut lexer = Lexer::new(sql, dialect);
        let mut database = session.database.to_owned();
        let mut events = Vec::new();

        while let Some(tokens) = statement::next_tokens(&mut lexer, &FIRST_WORDS) {
            let mut cursor = Cursor::new(&tokens, &database, dialect);
            let Some(statement) = statement::parse(&mut cursor) else {
                break;
            };
            let used = if let Statement::Use(name) = &statement {
                Some(name.clone())
            } else {
                None
            };

            let source = Source {
                sql,
                tokens: &tokens,
                dialect,
            };
            Execution {
                catalog: self,
                session,
                source,
                events: &mut events,
            }
            .run(statement, cursor);
            database = used.unwrap_or(database);
        }
        events
    }
}
