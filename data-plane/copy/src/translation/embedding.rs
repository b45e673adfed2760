//! Resolves the rules of `copy.embed` against the source's tables, and adds the result to the target's definitions. A
//! *root* is a table whose documents embed rows. Because rules become part of definitions, a changed rule is a schema
//! change of its root, and a rule that cannot be resolved withholds its root. The target performs the joins.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;

pub use self::rules::{EmbedRules, EmbedSyntaxError};
use self::rules::{On, Rule};
use super::Translator;
use crate::keys::EMBED;
use crate::messages::{Column, Embedding, Join, Name, Problem, Table, Type, TypeKind};

/// What the rules add to the tables' definitions, by table ID.
#[derive(Debug, Default)]
pub struct Embeddings {
    fields: BTreeMap<u64, Vec<Embedding>>,
    join_columns: BTreeMap<u64, BTreeSet<u32>>,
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
        let Some(rules) = self.dialect.embed_rules().filter(|rules| !rules.is_empty()) else {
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
        resolver.resolved
    }
}

impl Embeddings {
    /// Whether [`Self::apply`] could change a translated definition, to which earlier rules may have been applied.
    pub(crate) fn may_change(&self, table: &Table) -> bool {
        table.is_joined()
            || self.fields.contains_key(&table.id)
            || self.join_columns.contains_key(&table.id)
            || self.problem(table.id).is_some()
    }

    pub(crate) fn apply(&self, table: &mut Table) {
        table.foreign_keys.clear();
        table.embeddings = self.fields.get(&table.id).cloned().unwrap_or_default();
        // Sort by field, so that reordering the rules does not rebuild the root.
        table.embeddings.sort_by(|one, other| one.field.cmp(&other.field));
        table.join_columns = self
            .join_columns
            .get(&table.id)
            .into_iter()
            .flatten()
            .copied()
            .collect();
        if table.withheld.is_none() {
            table.withheld = self.problem(table.id).cloned();
        }
    }

    fn problem(&self, id: u64) -> Option<&Problem> {
        let found = self.problems.iter().find(|(roots, _)| roots.contains(&id));
        found.map(|(_, problem)| problem)
    }
}

impl Table {
    /// Whether the table embeds rows, or is embedded.
    pub fn is_joined(&self) -> bool {
        !self.embeddings.is_empty() || !self.join_columns.is_empty()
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
            let on = clause
                .on
                .clone()
                .map_or_else(|| infer_on(&chain[at], &joined), Ok)?;
            joins.push(self.join(rule, &chain[at], &joined, &on)?);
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
            passed_on.push(join.column);
            join.table = Some(projection(target, &passed_on));
            self.resolved
                .join_columns
                .entry(target.id)
                .or_default()
                .insert(join.column);
            passed_on = vec![join.outer_column];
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
        let is_match = |name: &Name| {
            name.name == wanted.name && (wanted.schema.is_empty() || name.schema == wanted.schema)
        };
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

    fn join(
        &mut self,
        rule: &Rule,
        previous: &Pair<'_>,
        joined: &Pair<'_>,
        on: &On,
    ) -> Result<Join, Problem> {
        let explain_order = |mut problem: Problem| {
            problem.fix += "; `ON` names the previous table's column first";
            problem
        };
        let outer = previous.column(&on.outer).map_err(explain_order)?;
        let own = joined.column(&on.own).map_err(explain_order)?;

        let both = format!(
            "\"{}.{}\" and \"{}.{}\"",
            previous.name(),
            on.outer,
            joined.name(),
            on.own
        );
        if join_kind(outer).is_none() || join_kind(outer) != join_kind(own) {
            return Err(Problem::new(
                format!("the types of columns {both} cannot be compared exactly"),
                "join columns of the same type, other than floats, JSON and arrays, or cast both to text",
            ));
        }

        let sources = [previous.source.column(outer.id), joined.source.column(own.id)];
        if sources.into_iter().flatten().any(ignores_case) {
            self.resolved.warnings.push(format!(
                "{rule} compares columns {both} exactly, but the source ignores their letter case; rows whose values \
                 are spelled differently are not embedded"
            ));
        }

        Ok(Join {
            table: None,
            outer_column: outer.id,
            column: own.id,
        })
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

    /// Returns this table's column and the parent's column for each foreign key to `parent`.
    fn foreign_keys_to(&self, parent: &Pair<'_>) -> Vec<(String, String)> {
        let keys = self
            .source
            .foreign_keys
            .iter()
            .filter(|key| key.parent == parent.source.name);
        keys.filter_map(|key| {
            Some((
                self.source.column(key.column)?.name.clone(),
                key.parent_column.clone(),
            ))
        })
        .collect()
    }
}

/// Derives an omitted `ON` from the only foreign key between two tables, in either direction.
fn infer_on(previous: &Pair<'_>, joined: &Pair<'_>) -> Result<On, Problem> {
    let to_parent = previous
        .foreign_keys_to(joined)
        .into_iter()
        .map(|(outer, own)| On { outer, own });
    let to_children = joined
        .foreign_keys_to(previous)
        .into_iter()
        .map(|(own, outer)| On { outer, own });
    let choices: BTreeSet<_> = to_parent.chain(to_children).collect();

    let tables = format!("tables \"{}\" and \"{}\"", previous.name(), joined.name());
    if choices.len() > 1 {
        let clauses: Vec<_> = choices
            .iter()
            .map(|on| format!("`ON {}={}`", on.outer, on.own))
            .collect();
        return Err(Problem::new(
            format!("the join of {tables} is ambiguous"),
            format!("add {} to the rule in `{EMBED}`", clauses.join(" or ")),
        ));
    }
    choices.into_iter().next().ok_or_else(|| {
        Problem::new(
            format!("no single-column foreign key links {tables}"),
            format!(
                "add `ON OUTER=OWN` to the rule in `{EMBED}`, with one column of each table in that order"
            ),
        )
    })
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

/// Returns the type kind by which a column is joined, or `None` if it cannot be joined. Two columns can be joined if
/// they have the same kind, because equal values then have the same canonical text.
fn join_kind(column: &Column) -> Option<TypeKind> {
    let scalar = column.r#type.as_ref().filter(|data_type| !data_type.is_array);
    match scalar.map(Type::kind)? {
        TypeKind::Float32 | TypeKind::Float64 | TypeKind::Json => None,
        TypeKind::Int16 | TypeKind::Int32 | TypeKind::Int64 => Some(TypeKind::Decimal),
        TypeKind::Uuid => Some(TypeKind::Text),
        kind => Some(kind),
    }
}

fn ignores_case(column: &Column) -> bool {
    let type_name = column
        .r#type
        .as_ref()
        .and_then(|data_type| data_type.name.as_ref());
    type_name.is_some_and(|name| name.name == "citext")
        || column
            .collation
            .as_ref()
            .is_some_and(|collation| collation.name.ends_with("_ci"))
}
