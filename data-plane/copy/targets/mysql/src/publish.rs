//! Makes finished loads visible atomically, in one of two ways:
//!
//! - *Merge*: if no table's columns changed, one transaction writes the differing rows into the visible tables. This
//!   blocks no reader.
//! - *Swap*: otherwise, one `RENAME TABLE` replaces the visible tables with the staging tables. Views and grants still
//!   apply, and columns and indexes that users added are carried over. If other tables' changes must appear at the same
//!   time, [`swaps`](crate::swaps) does this at the commit.

use std::collections::BTreeMap;

use towpath_copy::messages::Table;
use towpath_copy::sink::{Action, Place, Publication, Role};
use towpath_sql_client::error::DbError;
use towpath_sql_client::mysql::algorithm::Algorithm;
use towpath_sql_target::faults::{ActionError, During, Result, Step, TableError};
use towpath_sql_target::names::joined;
use towpath_sql_target::predecessor::Predecessor;

use crate::alterations::{self, Change};
use crate::catalog::{self, Element, Listing, find_owned};
use crate::errors::{NO_SUCH_INDEXED_COLUMN, code, describe, is_conflict, is_refusal, refusal};
use crate::link::Link;
use crate::link::requests::Owner;
use crate::registry::{self, Registry};
use crate::sql::{column_tag, literal, quoted, tokens};
use crate::staging::StagingTables;
use crate::swaps::Swap;
use crate::tables::{self, has_indexes, index_additions, missing_indexes};
use crate::transaction::Transaction;
use crate::values::{Field, same_key, same_values};
use crate::{grants, locks, state, validation};

/// Tables below this size are indexed in one shared request. A crash during the request forces all of them to be
/// reloaded.
const SMALL_LOAD_BYTES: usize = 1 << 20;

/// When a swap takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timing {
    Now,
    /// Together with the rows that the transaction writes later.
    AtCommit,
}

struct Member<'a> {
    publication: &'a Publication,
    visible: Place,
    /// The name of the table that readers have used so far.
    old_name: Option<String>,
    /// Whether the old table belongs to the sink that `copy.replaces` names.
    is_takeover: bool,
    /// The quoted name of each column in the old table, by column ID.
    old_columns: BTreeMap<u32, String>,
    /// The columns, indexes and constraints that users added to the old table, and that the staging table lacks.
    additions: Vec<Element>,
    /// The quoted names of the non-generated columns that users added.
    user_columns: Vec<String>,
    /// The quoted names of user columns that an earlier attempt added to the staging table, but the old table no longer
    /// has.
    withdrawn: Vec<String>,
    can_merge: bool,
    /// The staging table's elements. Set only if there is no old table and nothing but indexes remains to be added.
    plain: Option<Vec<Element>>,
}

impl Member<'_> {
    /// Finds each column's name in the old table by the column's SQL comment, because after an interrupted migration a
    /// column can have any name.
    fn find_old_columns(&self, elements: &[Element]) -> BTreeMap<u32, String> {
        let publication = self.publication;
        let old = publication.visible.as_ref().filter(|_| !publication.is_inherited);
        let names = self.visible.definition.columns.iter().filter_map(|column| {
            let before = old?.column(column.id)?;
            let tags = [column_tag(before).ok()?, column_tag(column).ok()?];
            let found = elements
                .iter()
                .find(|element| tags.iter().any(|tag| element.0.contains(tag)));
            let name = found.map_or_else(|| quoted(&before.name), |element| element.name().to_owned());
            Some((column.id, name))
        });
        names.collect()
    }

    /// Returns the change that adds a user's column, index or constraint to the staging table.
    fn addition(&self, element: &Element) -> Change {
        let algorithm = if element.is_column() {
            Algorithm::InstantOrCopy
        } else if element.0.starts_with("FULLTEXT") {
            Algorithm::Copy
        } else {
            Algorithm::Default
        };
        (format!("ADD {}", self.with_new_names(element)), algorithm)
    }

    /// Returns the SQL of a user's column or index, with its column references updated to the new names.
    fn with_new_names(&self, element: &Element) -> String {
        let renamed = |token: &str| {
            let (id, _) = self.old_columns.iter().find(|(_, name)| *name == token)?;
            Some(quoted(&self.visible.definition.column(*id)?.name))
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
}

/// Returns the statements that give table `to` the rows of `from`. With a key, each ends with a `WHERE` clause.
pub(super) fn merge_statements(from: &str, to: &str, table: &Table) -> Vec<String> {
    let fields = Field::all(table);
    let key = Field::with_ids(table, &table.key);
    let list = |item: fn(&str) -> String| joined(fields.iter().map(|field| item(&field.name)), ", ");

    let insert = format!(
        "INSERT INTO {to} ({}) SELECT {} FROM {from} s",
        list(str::to_owned),
        list(|name| format!("s.{name}"))
    );
    let Some(Field { name: first, .. }) = key.first() else {
        return vec![format!("DELETE FROM {to}"), insert];
    };

    let on = same_key(&key);
    let same_row = same_values(&fields);
    let assignments = list(|name| format!("t.{name} = s.{name}"));
    // Test for null with `<=> NULL`, because `IS NULL` would also match a zero date.
    vec![
        format!("DELETE t FROM {to} t LEFT JOIN {from} s ON {on} WHERE s.{first} <=> NULL"),
        format!("UPDATE {to} t JOIN {from} s ON {on} SET {assignments} WHERE NOT ({same_row})"),
        format!("{insert} LEFT JOIN {to} t ON {on} WHERE t.{first} <=> NULL"),
    ]
}

/// Publishes the loads. When run as a job, this stops before a swap, and takes no lock in the state table during a
/// merge.
pub(super) async fn publish(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    staged: &mut StagingTables,
    predecessor: Option<&Predecessor>,
    actions: &[Action],
    timing: Timing,
) -> Result<(), ActionError> {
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
            old_columns: BTreeMap::new(),
            additions: Vec::new(),
            user_columns: Vec::new(),
            withdrawn: Vec::new(),
            can_merge: false,
            plain: None,
        });
    }

    examine_all(link, transaction, registry, predecessor, &mut members).await?;
    index_small_tables(link, registry, staged, &mut members).await?;

    let can_merge = members.iter().all(|member| member.can_merge);
    for member in &members {
        let prepared = if can_merge {
            prepare_merge(link, registry, &member.visible).await
        } else {
            prepare_swap(link, registry, staged, member, timing).await
        };
        prepared.during(Step::Publish, &member.visible)?;
    }

    if !can_merge && !link.is_job() {
        drop_replaced_tables(link, &members).await?;
        match timing {
            Timing::Now => swap(link, transaction, registry, predecessor, &members).await?,
            Timing::AtCommit => defer_swap(link, transaction, &members).await?,
        }
    }

    for member in &members {
        let staging = member.publication.staging.mark();
        let has_rows = registry.has_rows(staging);
        if can_merge {
            transaction.note_write(member.visible.mark(), has_rows);
            let from = link.names().table(&member.publication.staging);
            let to = link.names().table(&member.visible);
            for statement in merge_statements(&from, &to, &member.visible.definition) {
                link.run(&statement)
                    .await
                    .during(Step::Publish, &member.visible)?;
            }
        } else {
            registry.set_has_rows(member.visible.mark(), has_rows);
        }
    }

    if link.is_job() {
        return Ok(());
    }
    let marks: Vec<_> = members
        .iter()
        .map(|member| member.publication.staging.mark())
        .collect();
    Ok(state::forget(link, "seen", &marks).await?)
}

async fn examine_all(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    predecessor: Option<&Predecessor>,
    members: &mut [Member<'_>],
) -> Result<(), ActionError> {
    let places: Vec<_> = members.iter().map(|member| &member.publication.staging).collect();
    transaction.require_no_rows().during(Step::Publish, places[0])?;

    let mut names = link.names().names_of(&places);
    names.extend(members.iter().map(|member| link.names().name_of(&member.visible)));
    let mut listing = catalog::entries(link, &names).await?;
    // List all tables if a visible table is not found under its name, because after an interrupted rename it can have
    // any name.
    if members.iter().any(|member| {
        member.publication.visible.is_some() && !listing.contains_key(&link.names().name_of(&member.visible))
    }) {
        listing = catalog::listing(link).await?;
    }

    let models = registry.compare_all(link, &places, &listing).await?;
    for (at, model) in models.into_iter().enumerate() {
        let member = &mut members[at];
        let model = model.during(Step::Publish, places[at])?;
        examine(link, transaction, predecessor, member, &model, &mut listing)
            .await
            .during(Step::Publish, &member.visible)?;

        let comment = link
            .names()
            .comment(member.visible.number, &link.names().name_of(&member.visible));
        let has_comment = listing
            .get(&names[at])
            .is_some_and(|entry| entry.comment == comment);
        member.plain = (has_comment && member.old_name.is_none()).then_some(model);
    }
    Ok(())
}

/// Indexes small new tables in one request, to save round trips. [`prepare_swap`] retries failed indexes.
async fn index_small_tables(
    link: &mut Link,
    registry: &mut Registry,
    staged: &mut StagingTables,
    members: &mut [Member<'_>],
) -> Result<(), ActionError> {
    let mut places = Vec::new();
    let mut models = Vec::new();
    let mut outcome = Ok(());
    for member in members {
        let staging = &member.publication.staging;
        let (Some(..SMALL_LOAD_BYTES), Some(model)) =
            (staged.take_loaded_bytes(staging.number), &mut member.plain)
        else {
            continue;
        };

        let missing = missing_indexes(&staging.definition, Role::Visible, model);
        if !missing.is_empty() && outcome.is_ok() {
            let (clauses, algorithm) = index_additions(&staging.definition, &missing);
            let sql = format!("ALTER TABLE {} {clauses}", link.names().table(staging));
            outcome = link.queue_text(Owner::Target, algorithm.statement(&sql)).await;
            places.push(staging);
            models.push(model);
        }
    }

    match outcome.and(link.flush().await) {
        Err(ActionError::Database(error)) if is_refusal(&error) => {}
        other => other?,
    }

    if !places.is_empty() {
        let definitions = registry.register_places(link, &places).await?;
        for (at, definition) in definitions.into_iter().enumerate() {
            *models[at] = definition.during(Step::Publish, places[at])?;
        }
    }
    Ok(())
}

/// Finds the table to replace, removes it from `listing`, and records in `member` how it differs from the staging
/// table.
async fn examine(
    link: &mut Link,
    transaction: &mut Transaction,
    predecessor: Option<&Predecessor>,
    member: &mut Member<'_>,
    model: &[Element],
    listing: &mut Listing,
) -> Result<()> {
    let name = link.names().name_of(&member.visible);
    let number = member.visible.number;
    let holder = listing.get(&name).map(|entry| entry.owner);

    member.is_takeover = holder == Some(None)
        && catalog::topics_of(link, predecessor)
            .await?
            .include(&member.publication.source)
        && catalog::elements(link, &name)
            .await?
            .iter()
            .any(Element::is_marked_key);

    // Accept the sink's table whatever its number, which can differ after an interrupted rename or a loss of state.
    member.old_name = match holder {
        Some(Some(_)) => Some(name),
        Some(None) if member.is_takeover => Some(name),
        Some(None) => return tables::free_name(link, transaction, &name).await,
        None => find_owned(listing, number).filter(|_| member.publication.visible.is_some()),
    };
    let Some(old_name) = &member.old_name else {
        return Ok(());
    };

    listing.remove(old_name);
    let mut elements = catalog::elements(link, old_name).await?;
    member.old_columns = member.find_old_columns(&elements);

    let [old, new] =
        [&elements[..], model].map(|all| Vec::from_iter(all.iter().filter(|element| element.is_essential())));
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
    let withdrawn = carried.filter(|new| !elements.iter().any(|element| identity(new) == identity(element)));
    member.withdrawn = withdrawn.map(|new| new.name().to_owned()).collect();

    elements.retain(|element| !model.iter().any(|new| identity(new) == identity(element)));
    // Make the old table's columns nullable. The replaced sink kept columns that the source had dropped, and those get
    // no values.
    for Element(text) in elements.iter_mut().filter(|_| member.is_takeover) {
        text.truncate(text.trim_end_matches(" NOT NULL").len());
    }
    member.additions = elements;
    Ok(())
}

async fn prepare_merge(link: &mut Link, registry: &mut Registry, visible: &Place) -> Result<()> {
    tables::sync_indexes(link, registry, visible, Role::Visible).await?;
    Ok(registry
        .register(link, visible.mark(), &link.names().name_of(visible))
        .await?)
}

/// Gives the staging table its comment, its indexes and the users' additions. Every step is idempotent.
async fn prepare_swap(
    link: &mut Link,
    registry: &mut Registry,
    staged: &mut StagingTables,
    member: &Member<'_>,
    timing: Timing,
) -> Result<()> {
    let staging = &member.publication.staging;
    if member
        .plain
        .as_ref()
        .is_some_and(|model| has_indexes(&staging.definition, Role::Visible, model))
    {
        return Ok(());
    }

    let mut clauses = link
        .names()
        .ownership(staging.number, &link.names().name_of(&member.visible));
    let mut algorithm = Algorithm::Default;
    for name in &member.withdrawn {
        clauses += &format!(", DROP {name}");
        algorithm = Algorithm::Copy;
    }
    if let Some(old_name) = &member.old_name {
        require_visible_triggers(link, old_name).await?;
        require_no_dependents(link, old_name).await?;
        // Rebuild the table, so that a reader with an older snapshot gets a retriable error instead of a partial
        // load. A deferred swap must do that after its commit.
        if timing == Timing::Now && !staged.is_rebuilt(staging.number) {
            clauses += ", FORCE";
            algorithm = Algorithm::Copy;
        }
    }

    alter_staging(link, registry, staging, &(clauses, algorithm)).await?;
    if timing == Timing::Now {
        staged.note_rebuilt(staging.number);
    }
    tables::sync_indexes(link, registry, staging, Role::Visible).await?;

    for element in &member.additions {
        // A user's index is skipped if the source has dropped one of its columns.
        let error = refusal(alter_staging(link, registry, staging, &member.addition(element)).await)?;
        let Some(error) = error.filter(|error| code(error) != NO_SUCH_INDEXED_COLUMN) else {
            continue;
        };

        let kind = match element.0.split(' ').next() {
            _ if element.is_column() => "COLUMN",
            Some("CONSTRAINT") => "CONSTRAINT",
            Some(_) | None => "KEY",
        };
        let table = link
            .names()
            .qualified(member.old_name.as_deref().unwrap_or_default());
        let name = element.name();
        let reason = format!("cannot keep {name}: {}", describe(&error));
        return Err(swap_error(
            &reason,
            &format!("ALTER TABLE {table} DROP {kind} {name}"),
        ));
    }

    keep_user_values(link, member).await
}

/// Copies the values of user-added columns into the staging table, matching rows by key. Skips keyless tables.
async fn keep_user_values(link: &mut Link, member: &Member<'_>) -> Result<()> {
    let publication = member.publication;
    let columns = &member.user_columns;
    let table = &member.visible.definition;
    let Some(old_name) = member
        .old_name
        .as_ref()
        .filter(|_| !columns.is_empty() && !table.key.is_empty())
    else {
        return Ok(());
    };

    let mut conditions = Vec::new();
    let old_table = link.names().qualified(old_name);
    for Field { column, name, .. } in Field::with_ids(table, &table.key) {
        let before = member.old_columns.get(&column.id).unwrap_or(&name);
        conditions.push(format!("s.{name} = t.{before}"));
    }
    let sql = format!(
        "UPDATE {} s JOIN {old_table} t ON {} SET {}",
        link.names().table(&publication.staging),
        conditions.join(" AND "),
        joined(columns.iter().map(|name| format!("s.{name} = t.{name}")), ", ")
    );

    match refusal(link.run(&sql).await)? {
        None => Ok(link.run("COMMIT").await.map(drop)?),
        Some(error) if is_conflict(&error) => Err(error.into()),
        Some(error) => Err(swap_error(
            &format!("cannot keep the values of added columns: {}", describe(&error)),
            &format!("ALTER TABLE {old_table} DROP {}", columns.join(", DROP ")),
        )),
    }
}

async fn alter_staging(
    link: &mut Link,
    registry: &mut Registry,
    staging: &Place,
    change: &Change,
) -> Result<(), DbError> {
    let name = link.names().name_of(staging);
    registry::forget_creation_time(link, staging.mark()).await?;
    alterations::alter(link, &name, change).await?;
    registry.register(link, staging.mark(), &name).await
}

/// Drops what earlier swaps have left under the names to which the old tables will move.
async fn drop_replaced_tables(link: &mut Link, members: &[Member<'_>]) -> Result<(), ActionError> {
    for member in members.iter().filter(|member| member.old_name.is_some()) {
        let staging = link.names().name_of(&member.publication.staging);
        let sql = format!("DROP TABLE IF EXISTS {staging}_old");
        link.run(&sql).await.during(Step::Publish, &member.visible)?;
    }
    Ok(())
}

async fn defer_swap(
    link: &mut Link,
    transaction: &mut Transaction,
    members: &[Member<'_>],
) -> Result<(), DbError> {
    for member in members {
        let swap = Swap {
            number: member.visible.number,
            name: link.names().name_of(&member.visible),
            old_name: member.old_name.clone(),
        };
        transaction.defer_swap(member.visible.clone(), swap);
    }
    // Release this connection's locks on the old tables, which another connection must lock.
    link.run("COMMIT").await.map(drop)
}

async fn swap(
    link: &mut Link,
    transaction: &mut Transaction,
    registry: &mut Registry,
    predecessor: Option<&Predecessor>,
    members: &[Member<'_>],
) -> Result<(), ActionError> {
    let mut outgoing = Vec::new();
    let mut incoming = Vec::new();
    let mut marks = Vec::new();
    for Member {
        publication,
        visible,
        old_name,
        ..
    } in members
    {
        let staging = link.names().name_of(&publication.staging);
        if let Some(old_name) = old_name {
            outgoing.push(format!("{} TO {staging}_old", quoted(old_name)));
        }
        incoming.push(format!("{staging} TO {}", link.names().table(visible)));
        marks.extend([visible.mark(), publication.staging.mark()]);
    }

    if let Some(predecessor) = predecessor
        && let Some(member) = members.iter().find(|member| member.is_takeover)
    {
        let fenced = link.run_and_commit(&predecessor.fence()).await;
        fenced.during(Step::Publish, &member.visible)?;
    }

    let sql = format!("RENAME TABLE {}", [outgoing, incoming].concat().join(", "));
    let places: Vec<_> = members.iter().map(|member| &member.visible).collect();
    if let Err(error) = transaction.run_marked(link, &marks, &sql).await {
        return Err(error).during(Step::Publish, locks::culprit(link, &places).await?);
    }

    for definition in registry.register_places(link, &places).await? {
        definition?;
    }
    Ok(())
}

/// Fails if the table could have triggers that [`require_no_dependents`] would not find.
async fn require_visible_triggers(link: &mut Link, name: &str) -> Result<()> {
    if grants::can_see_triggers(link, name).await? {
        return Ok(());
    }
    Err(TableError::rejected(
        "its reload replaces the table in the target, and could lose triggers that the sink's user cannot see",
        validation::grant_advice(link).await?,
    ))
}

/// Fails if the table has triggers or incoming foreign keys, because a swap would lose them.
pub(super) async fn require_no_dependents(link: &mut Link, name: &str) -> Result<()> {
    let sql = format!(
        "SELECT CAST(trigger_name AS BINARY), '' FROM information_schema.triggers \
         WHERE event_object_schema = DATABASE() AND event_object_table = {0} UNION ALL \
         SELECT CAST(constraint_name AS BINARY), table_name FROM information_schema.referential_constraints \
         WHERE constraint_schema = DATABASE() AND unique_constraint_schema = DATABASE() AND referenced_table_name = {0}",
        literal(name)
    );

    let drops = link
        .rows(&sql)
        .await?
        .into_iter()
        .map(|[name, child]| match child.as_str() {
            "" => format!("DROP TRIGGER {}", link.names().qualified(&name)),
            child => format!(
                "ALTER TABLE {} DROP FOREIGN KEY {}",
                link.names().qualified(child),
                quoted(&name)
            ),
        });

    match joined(drops, "; ").as_str() {
        "" => Ok(()),
        drops => Err(swap_error("would lose triggers or foreign keys", drops)),
    }
}

fn swap_error(reason: &str, drops: &str) -> TableError {
    TableError::rejected(
        format!("its reload replaces the table in the target, and {reason}"),
        format!("save the definitions to create them again later, and in the target, run `{drops}`"),
    )
}
