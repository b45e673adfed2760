//! Creates, alters, renames and drops tables, but only the sink's own.

use towpath_copy::messages::{Index, Problem, Table};
use towpath_copy::sink::{Action, Alteration, Difference, Mark, Place, Role};

use super::Session;
use super::catalog::Element;
use super::errors::{describe, is_conflict, refusal};
use super::link::Link;
use super::requests::Owner;
use super::sql::{ROW_ID, declaration, has_primary_key, index_declaration, index_tag, quoted, tag};
use super::values::Field;
use crate::error::DbError;
use crate::ordered::columns::{BTREE, starts_with};
use crate::ordered::faults::{ActionError, During, Result, Step, TableError};
use crate::ordered::names::{PREFIX, digest, joined, present, suffixed};

/// Whether changes or cascades would scan the table without this index. Others are built after the load.
fn serves_changes(table: &Table, index: &Index) -> bool {
    index.name.starts_with(PREFIX)
        || index.is_primary
        || table.key.is_empty() && index.method == BTREE
        || table
            .references
            .iter()
            .any(|reference| starts_with(index, &reference.columns))
}

fn is_built(index: &Index, element: &Element) -> bool {
    element.0.contains(&index_tag(index))
}

pub(super) fn missing_indexes<'a>(table: &'a Table, role: Role, elements: &[Element]) -> Vec<&'a Index> {
    let mut missing = Vec::from_iter(&table.indexes);
    missing.retain(|index| role == Role::Visible || serves_changes(table, index));
    missing.retain(|index| !elements.iter().any(|element| is_built(index, element)));
    missing
}

/// Whether [`Session::match_indexes`] has nothing to do.
pub(super) fn has_indexes(table: &Table, role: Role, elements: &[Element]) -> bool {
    missing_indexes(table, role, elements).is_empty() && outdated_indexes(table, elements).is_empty()
}

pub(super) fn index_additions(table: &Table, indexes: &[&Index]) -> String {
    let clauses = indexes
        .iter()
        .map(|index| format!("ADD {}", index_declaration(table, index)));
    joined(clauses, ", ")
}

/// The clauses that drop the sink's indexes that the definition lacks.
fn outdated_indexes(table: &Table, elements: &[Element]) -> Vec<String> {
    let own = elements
        .iter()
        .filter(|element| element.is_own() && !element.is_essential());
    let outdated = own.filter(|element| !table.indexes.iter().any(|index| is_built(index, element)));
    outdated
        .map(|element| format!("DROP KEY {}", element.name()))
        .collect()
}

/// Returns the clauses that change the columns, and those that then remove the defaults of added ones.
fn column_changes(old: &Table, new: &Table) -> Result<(Vec<String>, Vec<String>)> {
    let difference = Difference::between(old, new);
    let dropped = difference.dropped_columns.iter();
    let mut clauses = Vec::from_iter(dropped.map(|column| format!("DROP {}", quoted(&column.name))));
    for (before, after) in difference.changed_columns {
        clauses.push(format!("CHANGE {} {}", quoted(&before.name), declaration(after)?));
    }
    let mut cleanup = Vec::new();
    let mut position = if has_primary_key(new) {
        "FIRST".to_owned()
    } else {
        format!("AFTER {ROW_ID}")
    };
    for column in &new.columns {
        if old.column(column.id).is_none() {
            let mut declared = declaration(column)?;
            if let Some(fill) = &column.fill {
                cleanup.push(format!("MODIFY {declared}"));
                declared += &format!(" DEFAULT {}", Field::new(column).default(fill));
            }
            clauses.push(format!("ADD {declared} {position}"));
        }
        position = format!("AFTER {}", quoted(&column.name));
    }
    Ok((clauses, cleanup))
}

impl Link {
    pub(super) fn rename_advice(&self, name: &str) -> String {
        let [from, to] = [name, &suffixed(name, "_old")].map(|name| self.qualified(name));
        format!("RENAME TABLE {from} TO {to}")
    }

    fn creation(&self, place: &Place) -> Result<String> {
        let (table, mut elements) = (&place.definition, Vec::new());
        if !has_primary_key(table) {
            let (visibility, tag) = (
                if table.columns.is_empty() { "" } else { "INVISIBLE" },
                tag(ROW_ID),
            );
            elements.push(format!("{ROW_ID} bigint unsigned NOT NULL AUTO_INCREMENT {visibility}{tag}, PRIMARY KEY ({ROW_ID}){tag}"));
        }
        for column in &table.columns {
            elements.push(declaration(column)?);
        }
        for index in table.indexes.iter().filter(|index| serves_changes(table, index)) {
            elements.push(index_declaration(table, index));
        }
        Ok(format!(
            "CREATE TABLE {} ({}) ENGINE = InnoDB ROW_FORMAT = DYNAMIC {}",
            self.table(place),
            elements.join(", "),
            self.ownership(place.number, &present(&table.name).name)
        ))
    }
}

impl Session {
    /// This needs no marks. The stored state does not have these tables yet, and an inspection drops unregistered ones.
    pub(super) async fn create(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        let mut places = Vec::new();
        for action in actions {
            if let Action::Create(place) = action {
                places.push(place);
            }
        }
        self.require_no_rows().during(Step::Create, places[0])?;
        let leftovers = self.link.entries(&self.link.names_of(&places)).await?;
        for &place in &places {
            let creation = self.link.creation(place).during(Step::Create, place)?;
            let is_taken = leftovers.contains_key(&self.link.name_of(place));
            let removal = is_taken.then(|| format!("DROP TABLE IF EXISTS {}", self.link.table(place)));
            for sql in removal.into_iter().chain([creation]) {
                self.link
                    .queue_text(Owner::Table(Step::Create, place.clone()), sql)
                    .await?;
            }
            self.rebuilt.remove(&place.number);
            self.watch.has_rows.remove(&place.mark());
            self.loaded_bytes.insert(place.number, 0);
        }
        self.link.flush().await?;
        let definitions = self.register_places(&places).await?;
        for (place, definition) in places.into_iter().zip(definitions) {
            definition.during(Step::Create, place)?;
        }
        Ok(())
    }

    pub(super) async fn alter(&mut self, Alteration { place, definition }: &Alteration) -> Result<()> {
        let primary = |table: &Table| table.indexes.iter().find(|index| index.is_primary).map(index_tag);
        if primary(&place.definition) != primary(definition) {
            return Err(TableError::diverged("its primary key has changed"));
        }
        let elements = self.require_intact(place).await?;
        let (mut clauses, cleanup) = column_changes(&place.definition, definition)?;
        clauses.extend(outdated_indexes(definition, &elements));
        for clauses in [clauses, cleanup] {
            if !clauses.is_empty() {
                let sql = format!("ALTER TABLE {} {}", self.link.table(place), clauses.join(", "));
                self.run_marked(&[place.mark()], &sql).await?;
            }
        }
        let altered = Place {
            definition: definition.clone(),
            ..*place
        };
        self.match_indexes(&altered, place.role).await?;
        Ok(self.register(place.mark(), &self.link.name_of(place)).await?)
    }

    /// Gives a table the indexes that it needs in a role, and returns the problems of those that remain missing. This is
    /// repeatable, so it needs no mark.
    pub(super) async fn match_indexes(&mut self, place: &Place, role: Role) -> Result<Vec<Problem>, DbError> {
        let (name, table) = (self.link.name_of(place), &place.definition);
        let elements = self.link.elements(&name).await?;
        let missing = missing_indexes(table, role, &elements);
        let (outdated, mut problems) = (outdated_indexes(table, &elements), Vec::new());
        if missing.is_empty() && outdated.is_empty() {
            return Ok(problems);
        }
        let alter = format!("ALTER TABLE {} ", quoted(&name));
        if !outdated.is_empty() {
            refusal(self.link.run(&(alter.clone() + &outdated.join(", "))).await)?;
        }
        // One statement reads the table once for all indexes. If it fails, each is tried alone.
        let mut groups = vec![&missing[..]];
        while let Some(group @ [_, ..]) = groups.pop() {
            let clauses = index_additions(table, group);
            match refusal(self.link.run(&(alter.clone() + &clauses)).await)? {
                None => {}
                Some(error) if group.len() > 1 && !is_conflict(&error) => groups.extend(group.chunks(1)),
                Some(error) => problems.extend(group.iter().map(|index| {
                    let reason = format!("index \"{}\" is missing: {}", index.name, describe(&error));
                    Problem::new(
                        reason,
                        "if queries need the index, remove the cause; the sink retries",
                    )
                })),
            }
        }
        self.register(place.mark(), &name).await?;
        Ok(problems)
    }

    pub(super) async fn rename(&mut self, place: &Place, to: &str) -> Result<()> {
        self.require_no_rows()?;
        let Some(from) = self.link.locate(place).await?.filter(|from| from != to) else {
            return Ok(());
        };
        let is_intact = match self.require_intact(place).await {
            Err(TableError::Explained(..)) => false,
            checked => checked.map(|_| true)?,
        };
        self.free_name(to).await?;
        self.move_table(place.number, &from, to).await?;
        if is_intact {
            return Ok(self.register(place.mark(), to).await?);
        }
        Ok(self.link.forget("seen", &[place.mark()]).await?)
    }

    async fn move_table(&mut self, number: u64, from: &str, to: &str) -> Result<()> {
        let ownership = self.link.ownership(number, to);
        let sql = format!(
            "ALTER TABLE {} {ownership}, RENAME TO {}",
            quoted(from),
            quoted(to)
        );
        self.run_marked(
            &[Mark {
                number,
                role: Role::Visible,
            }],
            &sql,
        )
        .await
    }

    /// Moves another of the sink's tables aside, which must be awaiting a reload. Fails if a user's table has the name.
    pub(super) async fn free_name(&mut self, name: &str) -> Result<()> {
        match self.link.entry(name).await?.map(|entry| entry.owner) {
            None => Ok(()),
            Some(Some(number)) => {
                let aside = format!("{PREFIX}renaming_{}_{number}", digest(&self.link.own));
                self.move_table(number, name, &aside).await
            }
            Some(None) => Err(TableError::rejected(
                format!("the target already has a table or view \"{name}\", which this copy did not create"),
                format!(
                    "drop it, or in the target, run `{}`",
                    self.link.rename_advice(name)
                ),
            )),
        }
    }

    pub(super) async fn drop_table(&mut self, place: &Place) -> Result<()> {
        let name = match place.role {
            Role::Visible => self.link.locate(place).await?,
            Role::Staging => Some(self.link.name_of(place)),
        };
        if let Some(name) = name {
            let sql = format!("DROP TABLE IF EXISTS {}", quoted(&name));
            self.run_marked(&[place.mark()], &sql).await?;
        }
        self.rebuilt.remove(&place.number);
        self.watch.has_rows.remove(&place.mark());
        self.loaded_bytes.remove(&place.number);
        Ok(self.link.forget("seen", &[place.mark()]).await?)
    }

    /// The comment does not fit the new name, so the table is no longer the sink's.
    pub(super) async fn set_aside(&mut self, place: &Place) -> Result<()> {
        let Some(from) = self.link.locate(place).await? else {
            return Ok(());
        };
        let to = suffixed(&from, &format!("_dropped_{}", place.number));
        self.free_name(&to).await?;
        let sql = format!("RENAME TABLE {} TO {}", quoted(&from), quoted(&to));
        self.run_marked(&[place.mark()], &sql).await
    }
}
