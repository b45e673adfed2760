//! Applies one statement to the catalog, and reports its effects.

use std::sync::Arc;

use towpath_cdc::TableId;

use super::Catalog;
use crate::clause::{Alteration, Clause, OtherTables};
use crate::create::{self, Body};
use crate::cursor::Cursor;
use crate::statement::{Database, IfExists, NewIndex, Rename, Statement};
use crate::text::{Source, quoted_table};
use crate::{Effect, Event, Known, Session, TableDef, alter};

/// The maximum number of characters of a statement that are quoted as the reason why a table is unknown.
const MAX_REASON_LENGTH: usize = 1000;

pub(super) struct Execution<'a> {
    pub(super) catalog: &'a mut Catalog,
    pub(super) session: Session<'a>,
    pub(super) source: Source<'a>,
    pub(super) events: &'a mut Vec<Event>,
}

impl Execution<'_> {
    fn report(&mut self, effect: Effect, text: Option<String>) {
        self.events.push(Event { effect, text });
    }

    /// Reports an effect with the text of the whole statement.
    fn signal(&mut self, effect: Effect) {
        self.report(effect, Some(self.source.whole()));
    }

    /// The text of `CREATE INDEX` or `CREATE VIEW`, which Debezium's MySQL parser shows without the first word.
    fn object_text(&self) -> Option<String> {
        let skipped = usize::from(!self.source.dialect.is_legacy);
        self.source.visible(self.source.tokens.get(skipped..)?)
    }

    fn lose(&mut self, table: TableId, reason: Arc<str>) {
        self.catalog.put(&table, Known::Unknown(Arc::clone(&reason)));
        self.report(Effect::Lost { table, reason }, None);
    }

    fn reason(&self) -> Arc<str> {
        let mut text = self.source.complete();
        if let Some((end, _)) = text.char_indices().nth(MAX_REASON_LENGTH) {
            text.truncate(end);
            text.push_str("...");
        }
        text.into()
    }

    fn server_charset(&self) -> Option<&str> {
        self.session
            .server_charset
            .or(self.catalog.server_charset.as_deref())
    }

    fn inherited_charset(&self, table: &TableId) -> Option<&str> {
        self.catalog
            .database_charset(&table.namespace)
            .or_else(|| self.server_charset())
    }

    fn altered(&self, table: &TableDef, alteration: Alteration) -> Option<TableDef> {
        alter::apply(
            table,
            alteration,
            self.inherited_charset(&table.id),
            self.source.dialect,
        )
    }

    fn definition(&self, id: &TableId) -> Option<Arc<TableDef>> {
        match self.catalog.get(id)? {
            Known::Table(table) => Some(Arc::clone(table)),
            Known::Unknown(_) => None,
        }
    }

    /// Returns a copy of a table's definition under a new name. As in Debezium, the copy has no comment.
    fn copy(&self, original: &TableId, id: &TableId) -> Option<TableDef> {
        Some(TableDef {
            id: id.clone(),
            comment: None,
            ..TableDef::clone(&*self.definition(original)?)
        })
    }

    fn create(&mut self, id: TableId, table: Option<TableDef>) {
        if let Some(table) = table {
            let table = self.catalog.store(table);
            self.signal(Effect::Created(table));
        } else {
            self.lose(id, self.reason());
        }
    }

    fn create_table(&mut self, id: TableId, if_exists: IfExists, mut cursor: Cursor<'_>) {
        if if_exists == IfExists::Keep && self.catalog.get(&id).is_some() {
            return;
        }
        let table = create::parse(&mut cursor).and_then(|body| match body {
            Body::Like(original) => self.copy(&original, &id),
            Body::Definition(alteration) => {
                let empty = TableDef {
                    id: id.clone(),
                    charset: self.inherited_charset(&id).map(str::to_owned),
                    columns: Vec::new(),
                    primary_key: Vec::new(),
                    comment: None,
                    unique_indexes: Vec::new(),
                    has_invisible_key: false,
                };
                self.altered(&empty, alteration)
            }
        });
        self.create(id, table);
    }

    fn alter_table(&mut self, id: TableId, mut cursor: Cursor<'_>) {
        let others = OtherTables::find(cursor);
        let alteration = Alteration::parse(&mut cursor);
        let is_understood = alteration.is_some();
        let new_id = others
            .new_name
            .filter(|name| self.catalog.key(name) != self.catalog.key(&id));

        match self.catalog.take(&id) {
            Some(Known::Table(old)) => {
                if let Some(new) = alteration.and_then(|alteration| self.altered(&old, alteration)) {
                    let previous = new_id.is_some().then(|| old.id.clone());
                    let table = self.catalog.store(TableDef {
                        id: new_id.unwrap_or_else(|| old.id.clone()),
                        ..new
                    });
                    if table != old
                        || self
                            .source
                            .tokens
                            .iter()
                            .any(|token| self.source.is_visible(token))
                    {
                        self.signal(Effect::Altered { table, previous });
                    }
                } else {
                    let reason = self.reason();
                    for table in [id.clone()].into_iter().chain(new_id) {
                        self.lose(table, Arc::clone(&reason));
                    }
                }
            }
            Some(Known::Unknown(reason)) => match new_id {
                Some(new_id) => self.move_unknown(id.clone(), new_id, reason),
                None => self.catalog.put(&id, Known::Unknown(reason)),
            },
            None => new_id.into_iter().for_each(|stale| self.forget(stale)),
        }

        if let Some(detached) = others.detached {
            let table = self.copy(&id, &detached).filter(|_| is_understood);
            self.create(detached, table);
        }
        match others.attached {
            Some(attached) if is_understood => self.forget(attached),
            Some(attached) => self.lose(attached, self.reason()),
            None => {}
        }
    }

    /// Removes a table in a case where Debezium emits no event.
    fn forget(&mut self, id: TableId) {
        if self.catalog.take(&id).is_some() {
            self.report(Effect::Dropped(id), None);
        }
    }

    fn move_unknown(&mut self, from: TableId, to: TableId, reason: Arc<str>) {
        self.report(Effect::Dropped(from), None);
        self.lose(to, reason);
    }

    fn rename_tables(&mut self, renames: Vec<Rename>) {
        let prefix = self
            .source
            .before(renames.first().map_or(0, |rename| rename.tokens.start));

        for Rename { from, to, tokens } in renames {
            let pair = self
                .source
                .show(self.source.tokens.get(tokens).unwrap_or_default());
            let previous = Some(from.clone());
            let effect = match self.catalog.take(&from) {
                Some(Known::Table(old)) => {
                    let table = self.catalog.store(TableDef {
                        id: to,
                        ..Arc::unwrap_or_clone(old)
                    });
                    Effect::Altered { table, previous }
                }
                Some(Known::Unknown(reason)) => {
                    self.move_unknown(from, to.clone(), reason);
                    Effect::Undefined {
                        table: to,
                        previous,
                        is_created: false,
                    }
                }
                None => {
                    self.forget(to.clone());
                    Effect::Undefined {
                        table: to,
                        previous,
                        is_created: false,
                    }
                }
            };
            self.report(effect, Some(format!("{prefix}{pair}")));
        }
    }

    fn drop_tables(&mut self, tables: Vec<TableId>, list: usize, behavior: Option<usize>) {
        let prefix = self.source.before(list);
        let suffix = match behavior.and_then(|index| self.source.tokens.get(index)) {
            Some(word) if self.source.dialect.is_legacy => format!(" {}", word.text),
            Some(word) => format!(" {}", word.text.to_ascii_uppercase()),
            None => String::new(),
        };
        for table in tables {
            self.catalog.remove(&table);
            let text = format!("{prefix}{}{suffix}", quoted_table(&table));
            self.report(Effect::Dropped(table), Some(text));
        }
    }

    /// Applies `CREATE INDEX` or `DROP INDEX` to a known table.
    fn with_clauses(&mut self, table: &TableDef, clauses: Vec<Clause>) -> Option<Arc<TableDef>> {
        let altered = self.altered(
            table,
            Alteration {
                clauses,
                ..Alteration::default()
            },
        )?;
        Some(self.catalog.store(altered))
    }

    /// Applies index clauses to a table without a primary key, to keep track of its unique indexes. Debezium emits no
    /// event for such a change.
    fn change_indexes(&mut self, id: TableId, clauses: Vec<Clause>) {
        let Some(old) = self
            .definition(&id)
            .filter(|table| !table.unique_indexes.is_empty())
        else {
            return;
        };
        match self.with_clauses(&old, clauses) {
            Some(table) if table == old => {}
            Some(table) => self.report(
                Effect::Altered {
                    table,
                    previous: None,
                },
                None,
            ),
            None => self.lose(id, self.reason()),
        }
    }

    fn create_unique_index(&mut self, id: TableId, index: NewIndex) {
        let NewIndex {
            name,
            parts,
            if_exists,
        } = index;
        let has_expression = parts.iter().flatten().any(Option::is_none);
        let is_understood = parts.is_some();
        let replaced = name.clone().filter(|_| if_exists == IfExists::Replace);
        let added = parts.map(|parts| Clause::Unique { name, parts });
        let clauses = replaced.map(Clause::DropIndex).into_iter().chain(added).collect();
        let keyless = self.definition(&id).filter(|table| table.primary_key.is_empty());
        let Some(old) = keyless.filter(|_| !has_expression) else {
            return self.change_indexes(id, clauses);
        };
        match self.with_clauses(&old, clauses).filter(|_| is_understood) {
            Some(table) => {
                let text = self.object_text().unwrap_or_else(|| self.source.complete());
                self.report(Effect::Indexed(table), Some(text));
            }
            None => self.lose(id, self.reason()),
        }
    }

    fn drop_primary_key(&mut self, id: &TableId) {
        if let Some(table) = self
            .definition(id)
            .and_then(|old| self.with_clauses(&old, vec![Clause::DropPrimaryKey]))
        {
            self.signal(Effect::Altered {
                table,
                previous: None,
            });
        }
    }

    fn set_charset(&mut self, database: &Database) {
        let inherited = self.server_charset();
        let charset = match &database.charset {
            Some(charset) => charset.resolve(inherited),
            None => inherited.map(str::to_owned),
        };
        if let Some(charset) = charset {
            self.catalog.set_database_charset(&database.name, &charset);
        }
    }

    fn create_database(&mut self, database: Database, if_exists: IfExists) {
        if if_exists == IfExists::Replace {
            self.catalog.drop_database(&database.name);
        }
        if if_exists != IfExists::Keep || self.catalog.database_charset(&database.name).is_none() {
            self.set_charset(&database);
        }
        // Report the complete statement where the legacy parser would cut off a versioned character set, because the
        // schema history restores the character set from this text.
        let is_cut_off = database.has_versioned_charset && self.source.dialect.is_legacy;
        let text = if is_cut_off {
            self.source.complete()
        } else {
            self.source.whole()
        };
        self.report(Effect::Database(database.name), Some(text));
    }

    fn set(&mut self, variables: Vec<(String, Option<String>)>, database: &str) {
        if !variables.is_empty() {
            self.report(Effect::Set, self.source.visible(self.source.tokens));
        }
        for (name, value) in variables {
            match (
                name.as_str(),
                value.filter(|value| !value.eq_ignore_ascii_case("DEFAULT")),
            ) {
                ("character_set_server", Some(charset)) => self.catalog.server_charset = Some(charset),
                ("character_set_database", Some(charset)) => {
                    self.catalog.set_database_charset(database, &charset);
                }
                _ => {}
            }
        }
    }

    pub(super) fn run(mut self, statement: Statement, cursor: Cursor<'_>) {
        match statement {
            Statement::CreateTable(id, if_exists) => self.create_table(id, if_exists, cursor),
            Statement::AlterTable(id) => self.alter_table(id, cursor),
            Statement::DropTables {
                tables,
                list,
                behavior,
            } => self.drop_tables(tables, list, behavior),
            Statement::RenameTables(renames) => self.rename_tables(renames),
            Statement::Garbled(tables) => {
                let reason = self.reason();
                tables
                    .into_iter()
                    .for_each(|table| self.lose(table, Arc::clone(&reason)));
            }
            Statement::Truncate(id) => self.signal(Effect::Truncated(id)),
            Statement::CreateUniqueIndex(id, index) => self.create_unique_index(id, index),
            Statement::DropIndex(id, name) => self.change_indexes(id, vec![Clause::DropIndex(name)]),
            Statement::DropPrimaryKey(id) => self.drop_primary_key(&id),
            Statement::View { name, is_created } => {
                let effect = Effect::Undefined {
                    table: name,
                    previous: None,
                    is_created,
                };
                self.report(effect, self.object_text());
            }
            Statement::DropSequences(sequences) => sequences.into_iter().for_each(|id| self.forget(id)),
            Statement::CreateDatabase(database, if_exists) => self.create_database(database, if_exists),
            Statement::AlterDatabase(database) => {
                if database.charset.is_some() {
                    self.set_charset(&database);
                }
                self.report(Effect::Database(database.name), None);
            }
            Statement::DropDatabase(name) => {
                self.catalog.drop_database(&name);
                self.signal(Effect::Database(name));
            }
            Statement::Use(name) => self.signal(Effect::Used(name)),
            Statement::Set(variables) => self.set(variables, cursor.database),
            Statement::Irrelevant => {}
        }
    }
}
