//! Why a table is withheld, and the statements that fix it. No statement makes the application's writes fail.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{TryFutureExt, try_join};
use towpath_connect::Result;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_copy::conditions::Filter;
use towpath_postgres_wire::{Connection, Tuple, quote_literal};

use super::{Definition, field, grouped, oid_of};
use crate::catalog::fingerprint::EXCLUDED;
use crate::catalog::generated::publish_generated_sql;
use crate::catalog::publication::LACKS_IDENTITY;
use crate::catalog::survey::{Attribute, CatalogSnapshot, Relation, Surveyed};
use crate::catalog::unpublished::partly_published_tables;
use crate::server::database::{is_true, quoted};
use crate::settings::{Creation, Settings};

/// The kinds of flaws, in the order in which their statements must run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FlawKind {
    Identity,
    Unlogged,
    Privilege,
    RowSecurity,
    Unpublished,
    /// The publication's options, row filter or column list.
    Publication,
    Unsupported,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flaw {
    pub(crate) kind: FlawKind,
    pub(crate) reason: String,
    pub(crate) statements: Vec<String>,
    /// What to do if there is no statement.
    pub(crate) advice: String,
}

impl Flaw {
    fn with_statements(kind: FlawKind, reason: impl Into<String>, statements: Vec<String>) -> Self {
        Self {
            kind,
            reason: reason.into(),
            statements,
            advice: String::new(),
        }
    }

    pub(super) fn with_advice(kind: FlawKind, reason: impl Into<String>, advice: &str) -> Self {
        Self {
            advice: advice.to_owned(),
            ..Self::with_statements(kind, reason, Vec::new())
        }
    }
}

pub(super) struct Inspector<'a> {
    survey: &'a CatalogSnapshot,
    settings: &'a Settings,
    /// The tables whose updates the server would reject with `REPLICA IDENTITY FULL`.
    restricted: BTreeSet<u32>,
    /// The tables that the publication names, and whether each has a row filter.
    pub(super) named: BTreeMap<u32, bool>,
    /// The tables that the task may add to the publication.
    pub(super) managed: BTreeSet<u32>,
    /// The foreign keys that refer to an unlogged table, by their own table.
    references: HashMap<u32, Vec<Reference>>,
}

struct Reference {
    target: u32,
    /// The statements that drop the key, make its target logged, and restore the key.
    steps: [String; 3],
}

/// Returns the query for the foreign keys that refer to an unlogged table, with the statements that make that table
/// logged. Those also give it a replica identity, because a publication for all tables includes it as soon as it is
/// logged.
fn references_query() -> String {
    format!(
        "SELECT conrelid, confrelid, format('ALTER TABLE %s DROP CONSTRAINT %I;', conrelid::regclass, conname), \
         format('ALTER TABLE %s %sSET LOGGED;', confrelid::regclass, CASE WHEN {LACKS_IDENTITY} THEN 'REPLICA IDENTITY FULL, ' END), \
         format('ALTER TABLE %s ADD CONSTRAINT %I %s;', conrelid::regclass, conname, pg_get_constraintdef(k.oid)) \
         FROM pg_constraint k JOIN pg_class c ON c.oid = confrelid WHERE c.relpersistence = 'u' AND conrelid <> confrelid AND conparentid = 0"
    )
}

impl<'a> Inspector<'a> {
    pub(super) async fn read(
        connection: &Connection,
        survey: &'a CatalogSnapshot,
        settings: &'a Settings,
    ) -> Result<Self> {
        let sql = format!(
            "SELECT prrelid, to_jsonb(r) ->> 'prqual' IS NOT NULL FROM pg_publication_rel r \
             JOIN pg_publication p ON p.oid = r.prpubid WHERE p.pubname = {}",
            quote_literal(&settings.publication.name)
        );
        let named = connection.pipelined(&sql).err_into();

        let sql = format!(
            "SELECT c.oid FROM pg_class c, pg_publication p WHERE {} AND p.pubname = {} AND c.relkind IN ('r', 'p') \
             AND pg_has_role(p.pubowner, 'USAGE') AND pg_has_role(c.relowner, 'USAGE')",
            settings.publication.creation == Creation::Filtered,
            quote_literal(&settings.publication.name)
        );
        let managed = connection.pipelined(&sql).err_into();

        let reference = |row: &Tuple| Reference {
            target: field(row, 1),
            steps: [2, 3, 4].map(|index| field(row, index)),
        };
        let sql = references_query();
        let (named, managed, references, restricted) = try_join!(
            named,
            managed,
            grouped(connection, &sql, reference),
            partly_published_tables(connection, settings),
        )?;

        Ok(Self {
            survey,
            settings,
            restricted,
            named: named.iter().map(|row| (field(row, 0), is_true(row, 1))).collect(),
            managed: managed.iter().map(|row| field(row, 0)).collect(),
            references,
        })
    }

    pub(super) fn flaws(&self, definition: &Definition) -> Vec<Flaw> {
        let table = &definition.surveyed;
        let role = &self.survey.role;
        let mut flaws = Vec::from_iter(self.identity_flaw(definition));
        let may_publish = flaws.iter().all(|flaw| !flaw.statements.is_empty());

        let mut unlogged = Vec::from_iter(self.log_referenced_tables(table));
        unlogged.extend(alter_each_sql(
            table,
            |relation| !relation.is_logged,
            "SET LOGGED",
        ));
        if may_publish && !unlogged.is_empty() {
            flaws.push(Flaw::with_statements(
                FlawKind::Unlogged,
                "it is unlogged",
                unlogged,
            ));
        }

        let mut grants = Vec::new();
        if !table.own.has_schema_usage {
            grants.push(format!(
                "GRANT USAGE ON SCHEMA {} TO {role};",
                quote_identifier(&table.listed.id.namespace)
            ));
        }
        if copied(table).any(|column| !column.is_readable) {
            grants.push(format!("GRANT SELECT ON {} TO {role};", table.own.quoted));
        }
        if !grants.is_empty() {
            flaws.push(Flaw::with_statements(
                FlawKind::Privilege,
                "the connector's role may not read it",
                grants,
            ));
        }

        if table.own.has_row_security {
            let bypass = vec![format!("ALTER ROLE {role} BYPASSRLS;")];
            flaws.push(Flaw::with_statements(
                FlawKind::RowSecurity,
                "row-level security can hide its rows",
                bypass,
            ));
        }

        flaws.extend(definition.partition_rule_flaw(&self.survey.lineage, &self.settings.common.filters));
        flaws.extend(self.publication_flaw(table).filter(|_| may_publish));
        if let Some(problem) = definition.filter.as_ref().and_then(Filter::problem) {
            flaws.push(Flaw::with_advice(
                FlawKind::Unsupported,
                &problem.reason,
                &problem.fix,
            ));
        }
        flaws
    }

    /// Returns the statement that makes the tables which this table references logged, because a logged table cannot
    /// refer to an unlogged one. References can form a cycle, so one atomic statement drops and restores them.
    fn log_referenced_tables(&self, table: &Surveyed) -> Option<String> {
        let mut queue: Vec<_> = table.relations().map(oid_of).collect();
        let mut steps = BTreeSet::new();
        while let Some(oid) = queue.pop() {
            for reference in self.references.get(&oid).into_iter().flatten() {
                let known = steps.len();
                steps.extend(reference.steps.iter().enumerate());
                queue.extend((steps.len() > known).then_some(reference.target));
            }
        }
        let body: String = steps.into_iter().flat_map(|(_, step)| [step, " "]).collect();
        (!body.is_empty()).then(|| format!("DO {};", quote_literal(&format!("BEGIN {body}END"))))
    }

    /// Returns the flaw in the table's replica identity, if any. `FULL` is advised even if a unique index would do,
    /// because a migration that dropped that index would break updates.
    fn identity_flaw(&self, definition: &Definition) -> Option<Flaw> {
        let table = &definition.surveyed;
        let needs_old_rows = definition.table.key.is_empty();
        let is_lacking = |relation: &Relation| {
            self.survey.rejects_writes(relation)
                || (needs_old_rows && !relation.is_partitioned && !relation.has_full_identity)
        };

        let first = table.relations().find(|relation| is_lacking(relation))?;
        let is_restricted = table
            .relations()
            .any(|relation| self.restricted.contains(&oid_of(relation)));
        let reason = if self.survey.publication_action(table) == Some("DROP") && first.is_logged {
            "the server rejects the application's updates and deletes, because it is published without a replica identity"
        } else if table.own.is_partitioned {
            "a partition has no replica identity that identifies rows of the copy"
        } else if first.identity.is_empty() && !first.has_full_identity {
            "it has no replica identity"
        } else {
            "its replica identity has an excluded, masked or generated column"
        };

        if is_restricted {
            return Some(Flaw::with_advice(
                FlawKind::Identity,
                reason,
                &self.restricted_advice(first),
            ));
        }
        Some(Flaw::with_statements(
            FlawKind::Identity,
            reason,
            alter_each_sql(table, is_lacking, "REPLICA IDENTITY FULL"),
        ))
    }

    /// Returns the advice for a table whose updates the server would reject with `REPLICA IDENTITY FULL`. Publishing
    /// generated columns is given only as advice, because it changes what the publication's other readers receive.
    fn restricted_advice(&self, relation: &Relation) -> String {
        let advice = "give it a primary key of copied, published columns as its replica identity, or exclude it and drop \
             it from the publication; with `FULL`, a publication that omits one of its columns would make its updates fail";
        let is_omitted = |one: &Attribute| one.is_generated && !one.is_published;
        let can_publish =
            self.survey.checks_generated_identity && !self.survey.publication.discards_generated;
        if !can_publish || !relation.attributes.iter().any(is_omitted) {
            return advice.to_owned();
        }
        format!(
            "{advice}. If it has no virtual column and only this copy reads the publication, you can instead run `{};`, which \
             reloads all tables",
            publish_generated_sql(self.settings)
        )
    }

    fn publication_flaw(&self, table: &Surveyed) -> Option<Flaw> {
        let publication = quote_identifier(&self.settings.publication.name);
        let alter = |action| {
            format!(
                "ALTER PUBLICATION {publication} {action} TABLE ONLY {};",
                quoted(&table.listed.id)
            )
        };

        let is_unsuitable = !self.survey.publication.has_all_operations
            || (table.own.is_partitioned && !self.survey.publication.is_via_root);
        Some(if is_unsuitable {
            // Give advice instead of a statement, because changing these options could break the publication's other
            // tables and readers.
            let reason = "the publication omits operations, or lacks `publish_via_partition_root`";
            Flaw::with_advice(
                FlawKind::Publication,
                reason,
                "set `publication.name` to a new name; a partitioned table also needs PostgreSQL 13 or later",
            )
        } else if table.is_sent_as_parent {
            let reason = "its changes are sent under the name of its parent table";
            Flaw::with_advice(
                FlawKind::Publication,
                reason,
                "add the parent to `table.include.list`",
            )
        } else if table.publication.is_none() {
            Flaw::with_statements(
                FlawKind::Unpublished,
                "it is not in the publication",
                vec![alter("ADD")],
            )
        } else if self.named.get(&table.listed.oid) == Some(&true)
            || copied(table).any(|column| !column.is_published && !column.is_generated)
        {
            let reason = "the publication has a row filter or a column list for it";
            Flaw::with_statements(
                FlawKind::Publication,
                reason,
                vec![format!("{} {}", alter("DROP"), alter("ADD"))],
            )
        } else {
            return None;
        })
    }
}

fn copied(table: &Surveyed) -> impl Iterator<Item = &Attribute> {
    let attributes = table.own.attributes.iter();
    attributes.filter(|one| !one.column.is_dropped() && one.column.treatment != EXCLUDED)
}

fn alter_each_sql(table: &Surveyed, is_affected: impl Fn(&Relation) -> bool, action: &str) -> Vec<String> {
    let affected = table.relations().filter(|relation| is_affected(relation));
    affected
        .map(|relation| format!("ALTER TABLE {} {action};", relation.quoted))
        .collect()
}
