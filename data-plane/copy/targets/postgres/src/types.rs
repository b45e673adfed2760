//! Creates and updates user-defined types, which several tables and sinks can share.
//!
//! Enums are altered in place. For any other change, the old type is renamed, a new type is created, and the old one is
//! dropped once no column uses it. A type that a user created is reused if it is compatible, and is never changed.

use std::collections::HashMap;

use towpath_copy::messages::user_type::Kind;
use towpath_copy::messages::{Column, Label, Name, Table, UserType};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{Result, TableError, malformed};
use towpath_sql_target::names::{PREFIX, joined, present, suffixed};

use crate::cache::ColumnCache;
use crate::database::Database;
use crate::fence::Fence;
use crate::labels::Labels;
use crate::schema::OwnSchema;
use crate::sql::{self, literal, qualified, quoted};
use crate::state::create_schema;

/// The comment by which sinks recognize each other's types.
const MARK: &str = "'Copied by Towpath'";
/// Serializes the sinks' changes to types. The key is "towpath" in ASCII.
const LOCK: &str = "SELECT pg_advisory_xact_lock(x'746f7770617468'::bigint)";

/// A cache of the types that have already been resolved in the target.
#[derive(Debug, Default)]
pub(super) struct TypeNames {
    /// Maps the source's names of types to their SQL in the target.
    sql: HashMap<Name, String>,
    followed: Vec<UserType>,
}

impl TypeNames {
    /// Whether `table` needs a different version of a cached type.
    pub(super) fn conflicts_with(&self, table: &Table) -> bool {
        table.types.iter().any(|new| {
            let mut followed = self.followed.iter();
            followed.any(|old| (old.id == new.id || old.name == new.name) && old != new)
        })
    }

    pub(super) fn type_of(&self, column: &Column) -> Result<String> {
        let kind = column
            .r#type
            .as_ref()
            .ok_or_else(|| malformed("a column without a type"))?;
        let name = present(&kind.name);
        let mut text = self.sql.get(name).cloned().unwrap_or_else(|| qualified(name));
        if !kind.modifiers.is_empty() {
            let modifiers: Result<Vec<_>> = kind
                .modifiers
                .iter()
                .map(|modifier| sql::argument(modifier))
                .collect();
            text += &format!("({})", modifiers?.join(", "));
        }
        Ok(if kind.is_array { text + "[]" } else { text })
    }

    /// Returns the column's name, type and collation.
    pub(super) fn declaration(&self, column: &Column) -> Result<String> {
        Ok(format!(
            "{} {}{}",
            quoted(&column.name),
            self.type_of(column)?,
            sql::collate(column.collation.as_ref())
        ))
    }

    fn create_sql(&self, wanted: &UserType, name: &Name) -> Result<String> {
        let name = qualified(name);
        Ok(match &wanted.kind {
            Some(Kind::Enumeration(_)) | None => {
                let labels = labels_of(wanted).iter().map(|label| literal(&label.text));
                format!("CREATE TYPE {name} AS ENUM ({})", joined(labels, ", "))
            }
            Some(Kind::Domain(base)) => {
                format!(
                    "CREATE DOMAIN {name} AS {}{}",
                    self.type_of(base)?,
                    sql::collate(base.collation.as_ref())
                )
            }
            Some(Kind::Composite(composite)) => {
                let fields: Result<Vec<_>> = composite
                    .fields
                    .iter()
                    .map(|field| self.declaration(field))
                    .collect();
                format!("CREATE TYPE {name} AS ({})", fields?.join(", "))
            }
            Some(Kind::Range(bound)) => {
                let collation = bound
                    .collation
                    .as_ref()
                    .map(|name| format!(", collation = {}", qualified(name)));
                format!(
                    "CREATE TYPE {name} AS RANGE (subtype = {}{})",
                    self.type_of(bound)?,
                    collation.unwrap_or_default()
                )
            }
        })
    }
}

/// A type in the target.
#[derive(Debug)]
pub(super) struct ActualType {
    oid: String,
    name: Name,
    /// A description of the type's structure, for comparisons. It is [`ENUM`] for any enum, and empty for a table's row
    /// type.
    shape: String,
    labels: Labels,
    /// The type's last known name in the source. Empty if the type was renamed to free its name.
    source_name: String,
    /// Whether this sink uses the type.
    is_registered: bool,
    /// Whether any sink created the type.
    is_managed: bool,
}

const ENUM: &str = "e 0 -1 0";
const SHAPE: &str = "CASE WHEN NOT EXISTS (SELECT FROM pg_class WHERE oid = t.typrelid AND relkind <> 'c') \
    THEN concat_ws(' ', t.typtype, t.typbasetype, t.typtypmod, t.typcollation, \
    (SELECT (rngsubtype, rngcollation) FROM pg_range WHERE rngtypid = t.oid), \
    (SELECT array_agg((attname, atttypid, atttypmod, attcollation) ORDER BY attnum) FROM pg_attribute \
    WHERE attrelid = t.typrelid AND NOT attisdropped)) END";

fn labels_of(wanted: &UserType) -> &[Label] {
    match &wanted.kind {
        Some(Kind::Enumeration(enumeration)) => &enumeration.labels,
        Some(Kind::Domain(_) | Kind::Composite(_) | Kind::Range(_)) | None => &[],
    }
}

fn parts_of(wanted: &UserType) -> &[Column] {
    match &wanted.kind {
        Some(Kind::Domain(part) | Kind::Range(part)) => std::slice::from_ref(part),
        Some(Kind::Composite(composite)) => &composite.fields,
        Some(Kind::Enumeration(_)) | None => &[],
    }
}

fn alter_sql(name: &Name, clauses: &[String]) -> String {
    joined(
        clauses
            .iter()
            .map(|clause| format!("ALTER TYPE {} {clause};", qualified(name))),
        "",
    )
}

/// What a connection remembers about the user-defined types that it maintains. The types themselves are always read
/// from the catalog, because other sinks can change them.
#[derive(Debug)]
pub(super) struct UserTypes {
    /// Identifies the source database. Type IDs are unique only within one origin.
    origin: String,
    /// The enums to which the open transaction added labels. PostgreSQL forbids using a new label before the commit.
    extended_enums: Vec<UserType>,
    /// `false` only if a cleanup has found nothing to drop since the last DDL.
    may_have_unused: bool,
}

impl UserTypes {
    pub(super) fn new() -> Self {
        Self {
            origin: String::new(),
            extended_enums: Vec::new(),
            may_have_unused: true,
        }
    }

    pub(super) fn set_origin(&mut self, origin: &str) {
        origin.clone_into(&mut self.origin);
    }

    /// Returns the enums that have been extended since the last call.
    pub(super) fn take_extended_enums(&mut self) -> Vec<UserType> {
        std::mem::take(&mut self.extended_enums)
    }

    /// Notes DDL that may leave a type unused.
    pub(super) fn schedule_cleanup(&mut self) {
        self.may_have_unused = true;
    }

    /// Drops the unused types, if there can be any.
    pub(super) async fn clean_up(&mut self, db: &Database) -> Result<(), DbError> {
        if self.may_have_unused {
            self.may_have_unused = drop_unused_types(db).await?;
        }
        Ok(())
    }

    /// Creates or updates the table's types in the target, and caches them in `names`. Skips types that are already
    /// cached.
    pub(super) async fn ensure(
        &mut self,
        db: &Database,
        cache: &mut ColumnCache,
        table: &Table,
        names: &mut TypeNames,
    ) -> Result<()> {
        let columns: Vec<_> = table
            .columns
            .iter()
            .chain(table.types.iter().flat_map(parts_of))
            .collect();
        for column in columns {
            if let Some(kind) = &column.r#type
                && !kind.extension.is_empty()
                && !names.sql.contains_key(present(&kind.name))
            {
                let name = present(&kind.name);
                names
                    .sql
                    .insert(name.clone(), extension_type(db, &kind.extension, name).await?);
            }
        }

        for wanted in &table.types {
            if !names.followed.contains(wanted) {
                let name = self.ensure_one(db, cache, wanted, names).await?;
                names.sql.insert(present(&wanted.name).clone(), qualified(&name));
                names.followed.push(wanted.clone());
            }
        }
        Ok(())
    }

    /// Creates or updates one type, and returns its name in the target.
    async fn ensure_one(
        &mut self,
        db: &Database,
        cache: &mut ColumnCache,
        wanted: &UserType,
        names: &TypeNames,
    ) -> Result<Name> {
        let name = present(&wanted.name);
        let labels = labels_of(wanted);
        sql::check_destination(name)?;

        let shape = wanted_shape(db, wanted, names).await?;
        if let Some(actual) = self.registered_type(db, wanted).await?
            && (actual.shape == shape && actual.source_name == qualified(name))
            && labels
                .iter()
                .all(|label| actual.labels.known.get(&label.id) == Some(&label.text))
            && (actual.is_managed || actual.labels.covers(labels))
        {
            return Ok(actual.name);
        }

        // Clear the cache, because other tables' cached columns may refer to a type that is about to be renamed.
        cache.clear();
        let mut actual = match self.usable_type(db, wanted, &shape).await? {
            Some(actual) => actual,
            None => {
                let name = claim_type_name(db, wanted).await?;
                create_type(db, &names.create_sql(wanted, &name)?, &name).await?
            }
        };

        if actual.name != *name && actual.source_name != qualified(name) && actual.is_managed {
            let temporary = Name::new(&actual.name.schema, format!("{PREFIX}{}", actual.oid));
            db.run(&alter_sql(
                &actual.name,
                &[format!("RENAME TO {}", quoted(&temporary.name))],
            ))
            .await?;
            actual.name = claim_type_name(db, wanted).await?;
            let moved = alter_sql(&temporary, &[format!("SET SCHEMA {}", quoted(&name.schema))]);
            let renamed = alter_sql(
                &Name::new(&name.schema, temporary.name),
                &[format!("RENAME TO {}", quoted(&actual.name.name))],
            );
            db.run(&(moved + &renamed)).await?;
        }

        let mut clauses = actual.labels.add(labels);
        if !clauses.is_empty() {
            self.extended_enums.push(wanted.clone());
        }
        clauses.extend(actual.labels.rename(labels));
        actual.source_name = qualified(name);
        db.run(&(alter_sql(&actual.name, &clauses) + &self.register_sql(db.own(), wanted, &actual)))
            .await?;
        Ok(actual.name)
    }

    /// Commits placeholders for the enum labels that a rolled-back transaction added, so that the replay can use the
    /// labels.
    pub(super) async fn reserve_labels(
        &self,
        db: &Database,
        fence: &Fence,
        enums: &[UserType],
    ) -> Result<()> {
        let reserved = self.add_placeholders(db, fence, enums).await;
        db.run(if reserved.is_ok() { "COMMIT" } else { "ROLLBACK" })
            .await?;
        reserved
    }

    async fn add_placeholders(&self, db: &Database, fence: &Fence, enums: &[UserType]) -> Result<()> {
        // If this task is fenced, do nothing. The replay's own fencing check reports the error.
        if !fence.begin_unless_fenced(db).await? {
            return Ok(());
        }
        for wanted in enums {
            let mut actual = match self.usable_type(db, wanted, ENUM).await? {
                Some(actual) => actual,
                // The rollback also removed the type. Create it in the sink's schema; the replay renames it.
                None => {
                    let name = Name::new(db.own().name(), format!("enum_{}", wanted.id));
                    create_type(db, &format!("CREATE TYPE {} AS ENUM ()", qualified(&name)), &name).await?
                }
            };
            let clauses = actual.labels.add(labels_of(wanted));
            db.run(&(alter_sql(&actual.name, &clauses) + &self.register_sql(db.own(), wanted, &actual)))
                .await?;
        }
        Ok(())
    }

    /// Finds a compatible type by ID, or else by name. Matching by name keeps views working if the source recreates a
    /// type.
    async fn usable_type(&self, db: &Database, wanted: &UserType, shape: &str) -> Result<Option<ActualType>> {
        db.run(LOCK).await?;
        let labels = labels_of(wanted);
        if let Some(actual) = self.registered_type(db, wanted).await?
            && actual.shape == shape
            && actual.is_managed
        {
            return Ok(Some(actual));
        }
        let Some(mut actual) = named_type(db, present(&wanted.name)).await? else {
            return Ok(None);
        };
        actual.labels.known.clear();
        let is_own = actual.is_managed && actual.is_registered;
        let fits =
            actual.is_managed && actual.labels.can_grow_to(labels) || !is_own && actual.labels.covers(labels);
        Ok((fits && actual.shape == shape).then_some(actual))
    }

    /// Returns SQL that records `actual` under the source's type ID. A replaced type gets a negative ID, for later
    /// cleanup.
    fn register_sql(&self, own: &OwnSchema, wanted: &UserType, actual: &ActualType) -> String {
        let origin = literal(&self.origin);
        let id = wanted.id;
        let oid = &actual.oid;
        format!(
            "DELETE FROM {own}.types WHERE type::oid = {oid}; \
             UPDATE {own}.types SET id = (SELECT least(min(id), 0) - 1 FROM {own}.types) WHERE origin = {origin} AND id = {id}; \
             INSERT INTO {own}.types VALUES ({origin}, {id}, {oid}, {}, {}, {})",
            literal(&actual.source_name),
            literal(
                &serde_json::to_string(&actual.labels.known)
                    .expect("a map with numeric keys is serializable")
            ),
            actual.is_managed
        )
    }

    async fn registered_type(&self, db: &Database, wanted: &UserType) -> Result<Option<ActualType>, DbError> {
        find_type(
            db,
            &format!("r.origin = {} AND r.id = {}", literal(&self.origin), wanted.id),
        )
        .await
    }
}

async fn extension_type(db: &Database, extension: &str, name: &Name) -> Result<String> {
    let sql = format!(
        "SELECT (SELECT t.oid::regtype FROM pg_type t JOIN pg_depend d ON d.classid = t.tableoid AND d.objid = t.oid \
         WHERE d.deptype = 'e' AND d.refobjid = e.oid AND t.typname = {} LIMIT 1) FROM pg_extension e WHERE extname = {}",
        literal(&name.name),
        literal(extension)
    );
    let fix = match db.value(&sql).await? {
        None => format!("CREATE EXTENSION {} CASCADE", quoted(extension)),
        Some(found) if found.is_empty() => format!("ALTER EXTENSION {} UPDATE", quoted(extension)),
        Some(found) => return Ok(found),
    };
    let reason = format!(
        "the target lacks type \"{}\" of extension \"{extension}\"",
        name.name
    );
    Err(TableError::rejected(
        reason,
        format!("in the target, run `{fix}`"),
    ))
}

async fn wanted_shape(db: &Database, wanted: &UserType, names: &TypeNames) -> Result<String> {
    if matches!(wanted.kind, Some(Kind::Enumeration(_))) {
        return Ok(ENUM.to_owned());
    }
    let name = Name::new(db.own().name(), "probe");
    let sql = format!(
        "{}; SELECT {SHAPE} FROM pg_type t WHERE oid = {}::regtype",
        names.create_sql(wanted, &name)?,
        literal(&qualified(&name))
    );
    Ok(db.value(&sql::probe(&sql)).await?.unwrap_or_default())
}

/// Frees and returns a name for the type. If a table has the wanted name, the type's ID is appended.
async fn claim_type_name(db: &Database, wanted: &UserType) -> Result<Name> {
    let mut name = present(&wanted.name).clone();
    create_schema(db.link(), &name.schema).await?;
    if named_type(db, &name)
        .await?
        .is_some_and(|holder| holder.shape.is_empty())
    {
        name.name = suffixed(&name.name, &format!("_{}", wanted.id));
    }
    free_type_name(db, &name).await?;
    Ok(name)
}

/// Frees `name` by renaming the sink's type that has it. Fails if the type belongs to someone else.
pub(super) async fn free_type_name(db: &Database, name: &Name) -> Result<()> {
    let Some(holder) = named_type(db, name).await? else {
        return Ok(());
    };
    let aside = quoted(&suffixed(&name.name, &format!("_old_{}", holder.oid)));
    let rename = format!("ALTER TYPE {} RENAME TO {aside}", qualified(name));
    if !(holder.is_managed && holder.is_registered) {
        let reason = format!("the target has a different type \"{name}\", which this copy did not create");
        return Err(TableError::rejected(
            reason,
            format!("in the target, run `{rename}`"),
        ));
    }
    let sql = format!(
        "{rename}; UPDATE {}.types SET source_name = NULL WHERE type::oid = {}",
        db.own(),
        holder.oid
    );
    Ok(db.run(&sql).await?)
}

async fn create_type(db: &Database, create: &str, name: &Name) -> Result<ActualType> {
    db.run(&format!(
        "{create}; COMMENT ON TYPE {} IS {MARK}",
        qualified(name)
    ))
    .await?;
    named_type(db, name)
        .await?
        .ok_or_else(|| malformed("a type whose name the target changes"))
}

/// Finds a type by name. Ignores array types, which the server renames automatically on a conflict.
async fn named_type(db: &Database, name: &Name) -> Result<Option<ActualType>, DbError> {
    let schema = literal(&name.schema);
    let name = literal(&name.name);
    find_type(
        db,
        &format!("n.nspname = {schema} AND t.typname = {name} AND t.typelem = 0"),
    )
    .await
}

async fn find_type(db: &Database, condition: &str) -> Result<Option<ActualType>, DbError> {
    let sql = format!(
        "SELECT t.oid, n.nspname, t.typname, {SHAPE}, \
         (SELECT json_agg(enumlabel ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid), \
         r.labels, r.source_name, r.is_managed OR obj_description(t.oid, 'pg_type') = {MARK} \
         FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace LEFT JOIN {}.types r ON r.type = t.oid \
         WHERE {condition}",
        db.own()
    );

    let row = db.rows(&sql).await?.pop();
    Ok(row.map(
        |[oid, schema, name, shape, texts, known, source_name, is_managed]| ActualType {
            oid,
            name: Name { schema, name },
            shape,
            labels: Labels {
                texts: serde_json::from_str(&texts).unwrap_or_default(),
                known: serde_json::from_str(&known).unwrap_or_default(),
            },
            source_name,
            is_registered: !known.is_empty(),
            is_managed: is_managed == "t",
        },
    ))
}

/// Drops the sink's unused types. Returns `true` if any were dropped, in which case more may now be unused.
async fn drop_unused_types(db: &Database) -> Result<bool, DbError> {
    let own = db.own();
    let unused = format!(
        "SELECT r.type FROM {own}.types r JOIN pg_type t ON t.oid = r.type WHERE r.is_managed AND NOT EXISTS \
         (SELECT FROM pg_depend WHERE refclassid = t.tableoid AND refobjid IN (t.oid, t.typarray) AND deptype = 'n' \
         AND classid NOT IN ('pg_proc'::regclass, 'pg_cast'::regclass))"
    );
    let mut has_dropped = false;
    for [name] in db.rows(&unused).await? {
        has_dropped |= db
            .link()
            .attempt(&format!("{LOCK}; DROP TYPE {name}"))
            .await?
            .is_ok();
    }
    db.run(&format!(
        "DELETE FROM {own}.types r WHERE NOT EXISTS (SELECT FROM pg_type WHERE oid = r.type)"
    ))
    .await?;
    Ok(has_dropped)
}
