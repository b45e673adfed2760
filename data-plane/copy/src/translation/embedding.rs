//! Resolves the rules of `copy.embed` against the source's tables, and adds the result to the target's definitions. A
//! *root* is a table whose documents embed rows. Because rules become part of definitions, a changed rule is a schema
//! change of its root, and a rule that cannot be resolved withholds its root. The target performs the joins.

mod joins;
mod rules;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;

use self::rules::Rule;
pub use self::rules::{EmbedRules, EmbedSyntaxError, TableList};
use self::selection::Selection;
use super::Translator;
use crate::keys::EMBED;
use crate::messages::{Column, Embedding, Join, JoinColumns, Name, Problem, Table};

/// What the rules add to the tables' definitions, by table ID.
#[derive(Debug, Default)]
pub struct Embeddings {
    fields: BTreeMap<u64, Vec<Embedding>>,
    /// The sets of columns by which each joined table's rows are looked up.
    lookups: BTreeMap<u64, BTreeSet<Vec<u32>>>,
    /// The columns that the joins read from each joined table.
    read_columns: BTreeMap<u64, BTreeSet<u32>>,
    /// `None` without `copy.embed.only`, when all tables are searchable.
    selection: Option<Selection>,
    /// Why each unusable rule cannot be resolved, with the tables that it withholds.
    pub problems: Vec<(Vec<u64>, Problem)>,
    pub warnings: Vec<String>,
}

struct Resolver<'a> {
    translator: &'a Translator,
    engine: &'a str,
    sources: &'a [&'a Table],
    resolved: Embeddings,
}

/// A table's source and target definitions. Rules use the source's names, and documents use the target's.
struct Pair<'a> {
    source: &'a Table,
    target: Table,
}

impl Translator {
    pub(crate) fn can_embed(&self) -> bool {
        self.dialect.embed_rules().is_some()
    }

    /// Resolves the dialect's rules. `sources` must have all copied tables.
    pub fn embeddings<'a>(&self, engine: &str, sources: impl Iterator<Item = &'a Table>) -> Embeddings {
        let listed = self.dialect.searchable_tables();
        let rules = self.dialect.embed_rules();
        let Some(rules) = rules.filter(|rules| !rules.is_empty() || listed.is_some()) else {
            return Embeddings::default();
        };

        let sources: Vec<_> = sources.collect();
        let mut resolver = Resolver {
            translator: self,
            engine,
            sources: &sources,
            resolved: Embeddings::default(),
        };

        for rule in &rules.0 {
            if let Err(mut problem) = resolver.add(rule) {
                problem.reason = format!("cannot embed {rule}: {}", problem.reason);
                let roots = resolver
                    .candidates(&rule.root)
                    .iter()
                    .map(|root| root.id)
                    .collect();
                resolver.resolved.problems.push((roots, problem));
            }
        }

        let mut resolved = resolver.resolved;
        resolved.selection =
            listed.map(|listed| Selection::new(rules, listed, &sources, &resolved.read_columns));
        resolved
    }
}

impl Embeddings {
    /// Whether [`Self::apply`] could change a translated definition, to which earlier rules may have been applied.
    pub(crate) fn may_change(&self, table: &Table) -> bool {
        table.is_joined()
            || self.selection.is_some()
            || self.fields.contains_key(&table.id)
            || self.lookups.contains_key(&table.id)
            || self.problem(table.id).is_some()
    }

    pub(crate) fn apply(&self, table: &mut Table) {
        table.foreign_keys.clear();
        table.embeddings = self.fields.get(&table.id).cloned().unwrap_or_default();
        // Sort by field, so that reordering the rules does not rebuild the root.
        table.embeddings.sort_by(|one, other| one.field.cmp(&other.field));

        table.join_columns.clear();
        table.composite_joins.clear();
        for columns in self.lookups.get(&table.id).into_iter().flatten().cloned() {
            match columns[..] {
                [column] => table.join_columns.push(column),
                _ => table.composite_joins.push(JoinColumns { columns }),
            }
        }

        if table.withheld.is_none() {
            table.withheld = self.problem(table.id).cloned();
        }
    }

    fn note_reads(&mut self, table: u64, join: &Join, columns: Vec<u32>) {
        let mut lookup: Vec<_> = join.lookup_columns().collect();
        lookup.sort_unstable();
        self.lookups.entry(table).or_default().insert(lookup);
        self.read_columns.entry(table).or_default().extend(columns);
    }

    fn problem(&self, id: u64) -> Option<&Problem> {
        let found = self.problems.iter().find(|(roots, _)| roots.contains(&id));
        found.map(|(_, problem)| problem)
    }
}

impl Table {
    /// Whether the table embeds rows, or is embedded.
    pub fn is_joined(&self) -> bool {
        !self.embeddings.is_empty() || !self.join_columns.is_empty() || !self.composite_joins.is_empty()
    }

    /// The target's names of the tables that this table's documents read.
    pub fn embedded_names(&self) -> impl Iterator<Item = &Name> {
        let joins = self.embeddings.iter().flat_map(|embedding| &embedding.joins);
        joins.filter_map(|join| join.table.as_ref()?.name.as_ref())
    }
}

impl Embedding {
    /// Returns bytes that are equal only for equal embeddings.
    pub fn identity(&self) -> Vec<u8> {
        self.encode_to_vec()
    }
}

impl<'a> Resolver<'a> {
    fn add(&mut self, rule: &Rule) -> Result<(), Problem> {
        let mut chain = vec![self.find(&rule.root)?];
        self.check_field(&chain[0].target, &rule.field)?;

        let mut joins = Vec::new();
        for (at, clause) in rule.joins.iter().enumerate() {
            let sibling = Name::new(chain[0].name().schema, &clause.table.name);
            let is_sibling = clause.table.schema.is_empty() && !self.candidates(&sibling).is_empty();
            let joined = self.find(if is_sibling { &sibling } else { &clause.table })?;
            let warnings = &mut self.resolved.warnings;
            joins.push(joins::resolve(rule, clause, &chain[at], &joined, warnings)?);
            chain.push(joined);
        }

        let mut columns = Vec::new();
        for name in &rule.columns {
            let id = chain[joins.len()].column(name)?.id;
            if columns.contains(&id) {
                return Err(Problem::new(
                    format!("column \"{name}\" is listed twice"),
                    "list it once",
                ));
            }
            columns.push(id);
        }

        let mut passed_on = columns.clone();
        for (join, Pair { target, .. }) in joins.iter_mut().zip(&chain[1..]).rev() {
            passed_on.extend(join.lookup_columns());
            join.table = Some(projection(target, &passed_on));
            self.resolved.note_reads(target.id, join, passed_on);

            passed_on = join.column_pairs().map(|(outer, _)| outer).collect();
            passed_on.extend(join.outer_constants.iter().map(|constant| constant.column));
        }

        let fields = self.resolved.fields.entry(chain[0].source.id).or_default();
        fields.push(Embedding {
            field: rule.field.clone(),
            joins,
            columns,
        });
        Ok(())
    }

    fn candidates(&self, wanted: &Name) -> Vec<&'a Table> {
        let is_match = |name: &Name| is_named(name, wanted);
        let tables = self.sources.iter().copied();
        tables
            .filter(|table| table.name.as_ref().is_some_and(is_match))
            .collect()
    }

    fn find(&self, name: &Name) -> Result<Pair<'a>, Problem> {
        match self.candidates(name)[..] {
            [source] => Ok(Pair {
                source,
                target: self.translator.translate(self.engine, source).0,
            }),
            [] => Err(Problem::new(
                format!("no copied table is named \"{name}\""),
                format!("copy that table too, or correct its name in `{EMBED}`"),
            )),
            _ => Err(Problem::new(
                format!("several schemas have a table \"{name}\""),
                format!("write `SCHEMA.{name}` in `{EMBED}`"),
            )),
        }
    }

    fn check_field(&self, root: &Table, field: &str) -> Result<(), Problem> {
        let is_field = |name: &str| self.translator.dialect.column_identity(name).as_deref() == Ok(field);
        let mut embedded = self.resolved.fields.get(&root.id).into_iter().flatten();
        let reason = if !is_field(field) {
            "the target does not allow that field name"
        } else if root.columns.iter().any(|column| is_field(&column.name)) {
            "the table has a column with that name"
        } else if embedded.any(|other| other.field == field) {
            "another rule has that field"
        } else {
            return Ok(());
        };
        Err(Problem::new(
            reason,
            format!("choose another field name in `{EMBED}`"),
        ))
    }
}

impl Pair<'_> {
    fn name(&self) -> Name {
        self.source.name.clone().unwrap_or_default()
    }

    fn column(&self, name: &str) -> Result<&Column, Problem> {
        let source = self.source.columns.iter().find(|column| column.name == name);
        source
            .and_then(|column| self.target.column(column.id))
            .ok_or_else(|| {
                Problem::new(
                    format!("table \"{}\" has no copied column \"{name}\"", self.name()),
                    format!("correct the column's name in `{EMBED}`"),
                )
            })
    }
}

/// Whether a table has the name in a setting, whose schema may be empty.
fn is_named(table: &Name, wanted: &Name) -> bool {
    table.name == wanted.name && (wanted.schema.is_empty() || table.schema == wanted.schema)
}

/// Returns a table's definition with only the columns that a join reads, so that other schema changes of a joined table
/// do not alter its roots.
fn projection(table: &Table, used: &[u32]) -> Table {
    let ids: BTreeSet<_> = table.key.iter().chain(used).collect();

    let columns = ids
        .into_iter()
        .filter_map(|id| table.column(*id))
        .map(|column| Column {
            id: column.id,
            name: column.name.clone(),
            r#type: column.r#type.clone(),
            ..Column::default()
        });
    Table {
        name: table.name.clone(),
        key: table.key.clone(),
        columns: columns.collect(),
        ..Table::default()
    }
}
