//! Makes finished loads visible, all at once.
//!
//! If all tables keep their columns, one transaction writes the differences into them, which blocks no reader. Otherwise
//! one `RENAME TABLE` swaps them. Views and grants go by name, and users' columns and indexes are carried over.

use towpath_copy::sink::{Action, Place, Publication, Role};

use super::Session;
use super::catalog::{Element, Listing, find_owned};
use super::errors::{NO_SUCH_INDEXED_COLUMN, code, describe, is_conflict, is_refusal, refusal};
use super::link::Link;
use super::requests::Owner;
use super::sql::{literal, quoted, tokens};
use super::tables::{has_indexes, index_additions, missing_indexes};
use super::values::Field;
use crate::error::DbError;
use crate::ordered::faults::{ActionError, During, Result, Step, TableError};
use crate::ordered::names::joined;

/// A crash between an index build and its registration costs the load, so only loads up to this size share a request.
const SMALL_LOAD_BYTES: usize = 1 << 20;

struct Member<'a> {
    publication: &'a Publication,
    visible: Place,
    /// The name of the table that readers have used so far.
    old_name: Option<String>,
    /// Whether that table is the predecessor's.
    is_takeover: bool,
    /// What users have added to that table, and the staging table lacks.
    additions: Vec<Element>,
    /// The quoted names of users' columns that hold values of their own.
    user_columns: Vec<String>,
    /// The quoted names of the columns that an earlier attempt carried over, and that users have dropped since.
    withdrawn: Vec<String>,
    can_merge: bool,
    /// The staging table's elements, if it replaces no table and lacks nothing but indexes.
    plain: Option<Vec<Element>>,
}

impl Member<'_> {
    /// Returns a user's column or index, with the new names of the columns that it uses.
    fn with_new_names(&self, element: &Element) -> String {
        let old = self
            .publication
            .visible
            .as_ref()
            .filter(|_| !self.publication.is_inherited);
        let renamed = |token: &str| {
            let column = old?.columns.iter().find(|column| quoted(&column.name) == token)?;
            Some(quoted(&self.visible.definition.column(column.id)?.name))
        };
        let mut is_past_name = false;
        let tokens = tokens(&element.0).map(|token| {
            is_past_name |= token == "(";
            renamed(token)
                .filter(|_| is_past_name)
                .unwrap_or_else(|| token.to_owned())
        });
        tokens.collect()
    }

    fn merge_statements(&self, link: &Link) -> Vec<String> {
        let (from, to) = (link.table(&self.publication.staging), link.table(&self.visible));
        let table = &self.visible.definition;
        let (fields, key) = (Field::all(table), Field::with_ids(table, &table.key));
        let list = |item: fn(&str) -> String| joined(fields.iter().map(|field| item(&field.name)), ", ");
        let insert = format!(
            "INSERT INTO {to} ({}) SELECT {} FROM {from} s",
            list(str::to_owned),
            list(|name| format!("s.{name}"))
        );
        let Some(Field { name: first, .. }) = key.first() else {
            return vec![format!("DELETE FROM {to}"), insert];
        };
        let [same_key, same_row] = [&key, &fields].map(|fields| {
            let conditions = fields.iter().map(|field| {
                let ((open, close), name) = (field.exact(), &field.name);
                format!("{open}t.{name}{close} <=> {open}s.{name}{close}")
            });
            joined(conditions, " AND ")
        });
        let indexed = key
            .iter()
            .map(|Field { name, .. }| format!("t.{name} = s.{name} AND "));
        let (on, assignments) = (
            joined(indexed, "") + &same_key,
            list(|name| format!("t.{name} = s.{name}")),
        );
        // `IS NULL` would also match a zero date.
        vec![
            format!("DELETE t FROM {to} t LEFT JOIN {from} s ON {on} WHERE s.{first} <=> NULL"),
            format!("UPDATE {to} t JOIN {from} s ON {on} SET {assignments} WHERE NOT ({same_row})"),
            format!("{insert} LEFT JOIN {to} t ON {on} WHERE t.{first} <=> NULL"),
        ]
    }
}

impl Session {
    pub(super) async fn publish(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        let mut members = Vec::new();
        for action in actions {
            let Action::Publish(publication) = action else {
                continue;
            };
            members.push(Member {
                publication,
                visible: Place {
                    role: Role::Visible,
                    ..publication.staging.clone()
                },
                old_name: None,
                is_takeover: false,
                additions: Vec::new(),
                user_columns: Vec::new(),
                withdrawn: Vec::new(),
                can_merge: false,
                plain: None,
            });
        }
        self.examine_all(&mut members).await?;
        self.index_small_tables(&mut members).await?;
        let can_merge = members.iter().all(|member| member.can_merge);
        for member in &members {
            let prepared = if can_merge {
                self.prepare_merge(&member.visible).await
            } else {
                self.prepare_swap(member).await
            };
            prepared.during(Step::Publish, &member.visible)?;
        }
        if !can_merge {
            self.swap(&members).await?;
        }
        for member in &members {
            let staging = member.publication.staging.mark();
            let has_rows = self.watch.has_rows.get(&staging) == Some(&true);
            let known = if can_merge {
                &mut self.written
            } else {
                &mut self.watch.has_rows
            };
            known.insert(member.visible.mark(), has_rows);
            if can_merge {
                for statement in member.merge_statements(&self.link) {
                    self.link
                        .run(&statement)
                        .await
                        .during(Step::Publish, &member.visible)?;
                }
            }
        }
        let marks = Vec::from_iter(members.iter().map(|member| member.publication.staging.mark()));
        Ok(self.link.forget("seen", &marks).await?)
    }

    async fn examine_all(&mut self, members: &mut [Member<'_>]) -> Result<(), ActionError> {
        let places = Vec::from_iter(members.iter().map(|member| &member.publication.staging));
        self.require_no_rows().during(Step::Publish, places[0])?;
        let mut names = self.link.names_of(&places);
        names.extend(members.iter().map(|member| self.link.name_of(&member.visible)));
        let mut listing = self.link.entries(&names).await?;
        // After an interrupted rename, a table can have any name.
        if members.iter().any(|member| {
            member.publication.visible.is_some() && !listing.contains_key(&self.link.name_of(&member.visible))
        }) {
            listing = self.link.listing().await?;
        }
        for (at, model) in self.compare_all(&places, &listing).await?.into_iter().enumerate() {
            let (member, model) = (&mut members[at], model.during(Step::Publish, places[at])?);
            self.examine(member, &model, &mut listing)
                .await
                .during(Step::Publish, &member.visible)?;
            let comment = self
                .link
                .comment(member.visible.number, &self.link.name_of(&member.visible));
            let has_comment = listing
                .get(&names[at])
                .is_some_and(|entry| entry.comment == comment);
            member.plain = (has_comment && member.old_name.is_none()).then_some(model);
        }
        Ok(())
    }

    /// Saves [`Session::prepare_swap`] its round trips. If an index fails, that tries it again.
    async fn index_small_tables(&mut self, members: &mut [Member<'_>]) -> Result<(), ActionError> {
        let (mut places, mut models, mut outcome) = (Vec::new(), Vec::new(), Ok(()));
        for member in members {
            let staging = &member.publication.staging;
            let (Some(..SMALL_LOAD_BYTES), Some(model)) =
                (self.loaded_bytes.remove(&staging.number), &mut member.plain)
            else {
                continue;
            };
            let missing = missing_indexes(&staging.definition, Role::Visible, model);
            if !missing.is_empty() && outcome.is_ok() {
                let clauses = index_additions(&staging.definition, &missing);
                let sql = format!("ALTER TABLE {} {clauses}", self.link.table(staging));
                outcome = self.link.queue_text(Owner::Target, sql).await;
                places.push(staging);
                models.push(model);
            }
        }
        match outcome.and(self.link.flush().await) {
            Err(ActionError::Database(error)) if is_refusal(&error) => {}
            other => other?,
        }
        if !places.is_empty() {
            for (at, definition) in self.register_places(&places).await?.into_iter().enumerate() {
                *models[at] = definition.during(Step::Publish, places[at])?;
            }
        }
        Ok(())
    }

    /// Finds the table to replace, takes it from the listing, and compares it with the staging table.
    async fn examine(
        &mut self,
        member: &mut Member<'_>,
        model: &[Element],
        listing: &mut Listing,
    ) -> Result<()> {
        let (name, number) = (self.link.name_of(&member.visible), member.visible.number);
        let holder = listing.get(&name).map(|entry| entry.owner);
        member.is_takeover = holder == Some(None)
            && self
                .link
                .topics_of(self.predecessor.as_ref())
                .await?
                .include(&member.publication.source)
            && self
                .link
                .elements(&name)
                .await?
                .iter()
                .any(Element::is_marked_key);
        // After an interrupted rename or a lost state, the sink's table of that name has another number.
        member.old_name = match holder {
            Some(Some(_)) => Some(name),
            Some(None) if member.is_takeover => Some(name),
            Some(None) => return self.free_name(&name).await,
            None => find_owned(listing, number).filter(|_| member.publication.visible.is_some()),
        };
        let Some(old_name) = &member.old_name else {
            return Ok(());
        };
        listing.remove(old_name);
        let mut elements = self.link.elements(old_name).await?;
        let [old, new] = [&elements[..], model]
            .map(|all| Vec::from_iter(all.iter().filter(|element| element.is_essential())));
        member.can_merge =
            holder == Some(Some(number)) && old == new && !member.visible.definition.columns.is_empty();
        let identity = |element: &Element| (element.is_column(), element.name().to_lowercase());
        elements.retain(|element| {
            !element.is_own()
                && !model
                    .iter()
                    .any(|new| new.is_own() && identity(new) == identity(element))
        });
        let stored = elements
            .iter()
            .filter(|element| element.is_column() && !element.0.contains(" GENERATED ALWAYS "));
        member.user_columns = stored.map(|element| element.name().to_owned()).collect();
        let carried = model.iter().filter(|new| new.is_column() && !new.is_own());
        let withdrawn =
            carried.filter(|new| !elements.iter().any(|element| identity(new) == identity(element)));
        member.withdrawn = withdrawn.map(|new| new.name().to_owned()).collect();
        elements.retain(|element| !model.iter().any(|new| identity(new) == identity(element)));
        // The predecessor kept the columns that the source dropped, and they get no more values.
        for Element(text) in elements.iter_mut().filter(|_| member.is_takeover) {
            text.truncate(text.trim_end_matches(" NOT NULL").len());
        }
        member.additions = elements;
        Ok(())
    }

    async fn prepare_merge(&mut self, visible: &Place) -> Result<()> {
        self.match_indexes(visible, Role::Visible).await?;
        Ok(self.register(visible.mark(), &self.link.name_of(visible)).await?)
    }

    /// Completes the staging table, in repeatable steps.
    async fn prepare_swap(&mut self, member: &Member<'_>) -> Result<()> {
        let staging = &member.publication.staging;
        if member
            .plain
            .as_ref()
            .is_some_and(|model| has_indexes(&staging.definition, Role::Visible, model))
        {
            return Ok(());
        }
        let mut clauses = self
            .link
            .ownership(staging.number, &self.link.name_of(&member.visible));
        for name in &member.withdrawn {
            clauses += &format!(", DROP {name}");
        }
        if let Some(old_name) = &member.old_name {
            self.link.require_no_dependents(old_name).await?;
            // An older snapshot would see a part of the load. With a rebuilt table, it gets an error that asks for a retry.
            if !self.rebuilt.contains(&staging.number) {
                clauses += ", FORCE";
            }
        }
        self.alter_staging(staging, &clauses).await?;
        self.rebuilt.insert(staging.number);
        self.match_indexes(staging, Role::Visible).await?;
        for element in &member.additions {
            let clause = format!("ADD {}", member.with_new_names(element));
            // An index goes with a dropped column.
            let error = refusal(self.alter_staging(staging, &clause).await)?;
            let Some(error) = error.filter(|error| code(error) != NO_SUCH_INDEXED_COLUMN) else {
                continue;
            };
            let kind = match element.0.split(' ').next() {
                _ if element.is_column() => "COLUMN",
                Some("CONSTRAINT") => "CONSTRAINT",
                Some(_) | None => "KEY",
            };
            let (table, name) = (
                self.link
                    .qualified(member.old_name.as_deref().unwrap_or_default()),
                element.name(),
            );
            let reason = format!("cannot keep {name}: {}", describe(&error));
            return Err(obstacle(
                &reason,
                &format!("ALTER TABLE {table} DROP {kind} {name}"),
            ));
        }
        self.keep_user_values(member).await
    }

    /// Copies the values of users' columns to the rows with the same keys. Keyless rows have no identity to go by.
    async fn keep_user_values(&mut self, member: &Member<'_>) -> Result<()> {
        let (publication, columns, table) = (
            member.publication,
            &member.user_columns,
            &member.visible.definition,
        );
        let Some(old_name) = member
            .old_name
            .as_ref()
            .filter(|_| !columns.is_empty() && !table.key.is_empty())
        else {
            return Ok(());
        };
        let old = publication.visible.as_ref().filter(|_| !publication.is_inherited);
        let (mut conditions, old_table) = (Vec::new(), self.link.qualified(old_name));
        for Field { column, name, .. } in Field::with_ids(table, &table.key) {
            let before = old.and_then(|old| old.column(column.id)).unwrap_or(column);
            conditions.push(format!("s.{name} = t.{}", quoted(&before.name)));
        }
        let sql = format!(
            "UPDATE {} s JOIN {old_table} t ON {} SET {}",
            self.link.table(&publication.staging),
            conditions.join(" AND "),
            joined(columns.iter().map(|name| format!("s.{name} = t.{name}")), ", ")
        );
        match refusal(self.link.run(&sql).await)? {
            None => Ok(self.link.run("COMMIT").await.map(drop)?),
            Some(error) if is_conflict(&error) => Err(error.into()),
            Some(error) => Err(obstacle(
                &format!("cannot keep the values of added columns: {}", describe(&error)),
                &format!("ALTER TABLE {old_table} DROP {}", columns.join(", DROP ")),
            )),
        }
    }

    async fn alter_staging(&mut self, staging: &Place, clauses: &str) -> Result<(), DbError> {
        let name = self.link.name_of(staging);
        self.link
            .run(&format!("ALTER TABLE {} {clauses}", quoted(&name)))
            .await?;
        self.register(staging.mark(), &name).await
    }

    async fn swap(&mut self, members: &[Member<'_>]) -> Result<(), ActionError> {
        let (mut outgoing, mut incoming, mut marks) = (Vec::new(), Vec::new(), Vec::new());
        for Member {
            publication,
            visible,
            old_name,
            ..
        } in members
        {
            let staging = self.link.name_of(&publication.staging);
            if let Some(old_name) = old_name {
                let sql = format!("DROP TABLE IF EXISTS {staging}_old");
                self.link.run(&sql).await.during(Step::Publish, visible)?;
                outgoing.push(format!("{} TO {staging}_old", quoted(old_name)));
            }
            incoming.push(format!("{staging} TO {}", self.link.table(visible)));
            marks.extend([visible.mark(), publication.staging.mark()]);
        }
        if let Some(predecessor) = &self.predecessor
            && let Some(member) = members.iter().find(|member| member.is_takeover)
        {
            let fenced = self.link.run_and_commit(&predecessor.fence()).await;
            fenced.during(Step::Publish, &member.visible)?;
        }
        let sql = format!("RENAME TABLE {}", [outgoing, incoming].concat().join(", "));
        if let Err(error) = self.run_marked(&marks, &sql).await {
            let culprit = self.first_locked(members).await?.unwrap_or(&members[0].visible);
            return Err(error).during(Step::Publish, culprit);
        }
        let places = Vec::from_iter(members.iter().map(|member| &member.visible));
        for definition in self.register_places(&places).await? {
            definition?;
        }
        Ok(())
    }

    /// The server does not name the table whose lock timed out. Renaming one to itself takes its lock, and then fails.
    async fn first_locked<'a>(&mut self, members: &'a [Member<'_>]) -> Result<Option<&'a Place>, DbError> {
        for Member { visible, .. } in &members[1..] {
            let sql = format!("RENAME TABLE {0} TO {0}", self.link.table(visible));
            if refusal(self.link.run(&sql).await)?
                .as_ref()
                .is_some_and(is_conflict)
            {
                return Ok(Some(visible));
            }
        }
        Ok(None)
    }
}

impl Link {
    /// Triggers, and the foreign keys of other tables, would stay with the replaced table.
    pub(super) async fn require_no_dependents(&mut self, name: &str) -> Result<()> {
        let sql = format!(
            "SELECT CAST(trigger_name AS BINARY), '' FROM information_schema.triggers \
             WHERE event_object_schema = DATABASE() AND event_object_table = {0} UNION ALL \
             SELECT CAST(constraint_name AS BINARY), table_name FROM information_schema.referential_constraints \
             WHERE constraint_schema = DATABASE() AND unique_constraint_schema = DATABASE() AND referenced_table_name = {0}",
            literal(name)
        );
        let drops = self
            .rows(&sql)
            .await?
            .into_iter()
            .map(|[name, child]| match child.as_str() {
                "" => format!("DROP TRIGGER {}", self.qualified(&name)),
                child => format!(
                    "ALTER TABLE {} DROP FOREIGN KEY {}",
                    self.qualified(child),
                    quoted(&name)
                ),
            });
        match joined(drops, "; ").as_str() {
            "" => Ok(()),
            drops => Err(obstacle("would lose triggers or foreign keys", drops)),
        }
    }
}

fn obstacle(reason: &str, drops: &str) -> TableError {
    TableError::rejected(
        format!("its reload replaces the table in the target, and {reason}"),
        format!("save the definitions to create them again later, and in the target, run `{drops}`"),
    )
}
