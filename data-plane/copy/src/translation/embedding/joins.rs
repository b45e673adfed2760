//! Resolves one `ON` clause against the two tables that it joins, and checks it against their foreign keys.

use std::collections::BTreeSet;

use super::Pair;
use super::rules::{JoinClause, Literal, On, Rule, Test};
use crate::keys::EMBED;
use crate::messages::{Column, ColumnPair, Constant, ForeignKey, Join, Problem, Type, TypeKind};

/// The comparisons of one join.
struct Comparisons<'a> {
    rule: &'a Rule,
    previous: &'a Pair<'a>,
    joined: &'a Pair<'a>,
    warnings: &'a mut Vec<String>,
}

/// A foreign key between the two tables, in the join's direction.
struct Link {
    /// The name of a column that is not copied is empty.
    on: Vec<On>,
    /// Whether the parent is the joined table.
    leads_to_parent: bool,
}

/// Returns the join without its `table`.
pub(super) fn resolve(
    rule: &Rule,
    clause: &JoinClause,
    previous: &Pair<'_>,
    joined: &Pair<'_>,
    warnings: &mut Vec<String>,
) -> Result<Join, Problem> {
    let mut comparisons = Comparisons {
        rule,
        previous,
        joined,
        warnings,
    };
    let on = if clause.on.is_empty() {
        comparisons.infer_on()?
    } else {
        clause.on.clone()
    };

    let mut join = Join::default();
    for on in &on {
        join.pairs.push(comparisons.pair(on)?);
    }
    for test in &clause.tests {
        comparisons.add_constant(test, &mut join)?;
    }

    // Sort the comparisons, so that reordering them does not rebuild the root.
    join.pairs.sort_by_key(|pair| pair.column);
    join.constants.sort_by_key(|constant| constant.column);
    join.outer_constants.sort_by_key(|constant| constant.column);
    let first = join.pairs.remove(0);
    join.outer_column = first.outer_column;
    join.column = first.column;

    comparisons.require_distinct(&join)?;
    comparisons.require_whole_keys(&on, &join)?;
    Ok(join)
}

impl Comparisons<'_> {
    fn tables(&self) -> String {
        format!(
            "tables \"{}\" and \"{}\"",
            self.previous.name(),
            self.joined.name()
        )
    }

    fn links(&self) -> Vec<Link> {
        let mut links = Vec::new();
        for (child, parent, leads_to_parent) in [
            (self.previous, self.joined, true),
            (self.joined, self.previous, false),
        ] {
            let keys = child.source.foreign_keys.iter();
            let keys = keys.filter(|key| key.parent == parent.source.name);
            links.extend(keys.map(|key| Link::new(key, child, leads_to_parent)));
        }
        links
    }

    /// Derives the join columns from the only foreign key between the tables, in either direction.
    fn infer_on(&self) -> Result<Vec<On>, Problem> {
        let links = self.links().into_iter().filter(Link::is_copied);
        let choices: BTreeSet<_> = links.map(|link| link.on).collect();

        if choices.len() > 1 {
            let clauses: Vec<_> = choices.iter().map(|on| clause_text(on)).collect();
            return Err(Problem::new(
                format!("the join of {} is ambiguous", self.tables()),
                format!("add {} to the rule in `{EMBED}`", clauses.join(" or ")),
            ));
        }
        choices.into_iter().next().ok_or_else(|| {
            Problem::new(
                format!("no foreign key links the copied columns of {}", self.tables()),
                format!(
                    "add `ON OUTER=OWN` to the rule in `{EMBED}`, with a column of each table in that order; add \
                     other columns and constants with `AND`"
                ),
            )
        })
    }

    fn pair(&mut self, on: &On) -> Result<ColumnPair, Problem> {
        let explain_order = |mut problem: Problem| {
            problem.fix += "; `ON` names the previous table's column first";
            problem
        };
        let outer = self.previous.column(&on.outer).map_err(explain_order)?;
        let own = self.joined.column(&on.own).map_err(explain_order)?;

        let both = format!(
            "\"{}.{}\" and \"{}.{}\"",
            self.previous.name(),
            on.outer,
            self.joined.name(),
            on.own
        );
        if join_kind(outer).is_none() || join_kind(outer) != join_kind(own) {
            return Err(Problem::new(
                format!("the types of columns {both} cannot be compared exactly"),
                "join columns of the same type, other than floats, JSON and arrays, or cast both to text",
            ));
        }

        let sources = [
            self.previous.source.column(outer.id),
            self.joined.source.column(own.id),
        ];
        if sources.into_iter().flatten().any(ignores_case) {
            self.warnings.push(format!(
                "{} compares columns {both} exactly, but the source ignores their letter case; rows whose values \
                 are spelled differently are not embedded",
                self.rule
            ));
        }
        Ok(ColumnPair {
            outer_column: outer.id,
            column: own.id,
        })
    }

    fn add_constant(&mut self, test: &Test, join: &mut Join) -> Result<(), Problem> {
        let (table, constants) = if self.tests_joined_table(test)? {
            (self.joined, &mut join.constants)
        } else {
            (self.previous, &mut join.outer_constants)
        };
        let column = table.column(&test.column)?;
        let source = table.source.column(column.id).unwrap_or(column);
        let name = format!("\"{}.{}\"", table.name(), test.column);

        let value = constant_text(&test.value, column, source).ok_or_else(|| {
            Problem::new(
                format!("the constant does not have the type of column {name}"),
                "compare text with a 'string', a number with an integer, or a boolean with TRUE or FALSE",
            )
        })?;

        let rule = self.rule;
        if value.contains(r"\\") {
            self.warnings.push(format!(
                "{rule} compares column {name} with a text that has two backslashes in a row; a backslash is not an \
                 escape character here, so write it once"
            ));
        } else if ignores_case(source) {
            self.warnings.push(format!(
                "{rule} compares column {name} exactly, but the source ignores its letter case; rows whose values \
                 are spelled differently are not embedded"
            ));
        }

        constants.push(Constant {
            column: column.id,
            value: value.into(),
        });
        Ok(())
    }

    /// Whether a constant is for the joined table or for the previous one. In a self-join, the table's name means the
    /// joined table.
    fn tests_joined_table(&self, Test { table, column, .. }: &Test) -> Result<bool, Problem> {
        let previous = self.previous.name().name;
        let joined = self.joined.name().name;
        let reason = match table {
            Some(table) if *table == joined || *table == previous => return Ok(*table == joined),
            Some(table) => format!("`ON` names table \"{table}\", but joins {}", self.tables()),
            None if self.previous.column(column).is_err() => return Ok(true),
            None if self.joined.column(column).is_err() => return Ok(false),
            None => format!("{} both have a column \"{column}\"", self.tables()),
        };
        Err(Problem::new(
            reason,
            format!("write `{joined}.{column}` or `{previous}.{column}` in `{EMBED}`"),
        ))
    }

    fn require_distinct(&self, join: &Join) -> Result<(), Problem> {
        let mut seen = BTreeSet::new();
        let repeated = join.lookup_columns().find(|id| !seen.insert(*id));
        let Some(column) = repeated.and_then(|id| self.joined.source.column(id)) else {
            return Ok(());
        };
        Err(Problem::new(
            format!(
                "`ON` compares column \"{}.{}\" twice",
                self.joined.name(),
                column.name
            ),
            "compare it once",
        ))
    }

    /// Refuses a join on part of a composite foreign key, because it would also embed the rows of other parents, such
    /// as another tenant's.
    fn require_whole_keys(&self, on: &[On], join: &Join) -> Result<(), Problem> {
        let has_constant = |table: &Pair<'_>, name: &str, constants: &[Constant]| {
            let id = table.column(name).map(|column| column.id);
            constants.iter().any(|constant| id == Ok(constant.column))
        };
        let is_compared = |part: &On| {
            on.contains(part)
                || has_constant(self.previous, &part.outer, &join.outer_constants)
                || has_constant(self.joined, &part.own, &join.constants)
        };

        let mut links = self.links();
        links.retain(|link| link.on.iter().any(|part| on.contains(part)));
        let is_sufficient = |link: &Link| link.on.iter().all(is_compared) || self.has_parent_key(link, on);
        let Some(link) = links.first().filter(|_| !links.iter().any(is_sufficient)) else {
            return Ok(());
        };

        let reason = format!(
            "`ON` has only part of a foreign key between {}, so it would also embed unrelated rows",
            self.tables()
        );
        let fix = if link.is_copied() {
            format!("write {} in `{EMBED}`", clause_text(&link.on))
        } else {
            "copy all columns of that key, and join on all of them".to_owned()
        };
        Err(Problem::new(reason, fix))
    }

    /// Whether the compared part of a foreign key includes the parent's key, which makes the other parts redundant.
    fn has_parent_key(&self, link: &Link, on: &[On]) -> bool {
        let parent = if link.leads_to_parent {
            self.joined
        } else {
            self.previous
        };
        let compared = link.on.iter().filter(|part| on.contains(part));
        let names = compared.map(|part| {
            if link.leads_to_parent {
                &part.own
            } else {
                &part.outer
            }
        });
        let ids: Vec<_> = names
            .filter_map(|name| Some(parent.column(name).ok()?.id))
            .collect();

        let key = &parent.source.key;
        !key.is_empty() && key.iter().all(|id| ids.contains(id))
    }
}

impl Link {
    fn new(key: &ForeignKey, child: &Pair<'_>, leads_to_parent: bool) -> Self {
        let on = key.pairs().map(|(id, parent_column)| {
            let column = child.source.column(id).map(|column| column.name.clone());
            let mut names = [column.unwrap_or_default(), parent_column.to_owned()];
            if !leads_to_parent {
                names.reverse();
            }
            let [outer, own] = names;
            On { outer, own }
        });
        Self {
            on: on.collect(),
            leads_to_parent,
        }
    }

    fn is_copied(&self) -> bool {
        self.on
            .iter()
            .all(|on| !on.outer.is_empty() && !on.own.is_empty())
    }
}

fn clause_text(on: &[On]) -> String {
    let comparisons: Vec<_> = on.iter().map(|on| format!("{}={}", on.outer, on.own)).collect();
    format!("`ON {}`", comparisons.join(" AND "))
}

/// Returns the canonical text of a constant for the target's `column`, or `None` if their types differ.
fn constant_text(literal: &Literal, column: &Column, source: &Column) -> Option<String> {
    Some(match (join_kind(column)?, literal) {
        (TypeKind::Text, Literal::Text(text)) => {
            let declared = source.r#type.as_ref()?;
            if declared.kind() == TypeKind::Uuid {
                return Some(text.to_ascii_lowercase());
            }
            // PostgreSQL pads the values of a `char(n)` column.
            let length = declared.modifiers.first().filter(|_| has_type(source, "bpchar"));
            let length = length
                .and_then(|length| length.parse::<usize>().ok())
                .unwrap_or(0);
            text.clone() + &" ".repeat(length.saturating_sub(text.chars().count()))
        }
        (TypeKind::Decimal, Literal::Integer(number)) => number.to_string(),
        (TypeKind::Decimal, Literal::Boolean(value)) => u8::from(*value).to_string(),
        (TypeKind::Boolean, Literal::Boolean(true) | Literal::Integer(1)) => "t".to_owned(),
        (TypeKind::Boolean, Literal::Boolean(false) | Literal::Integer(0)) => "f".to_owned(),
        _ => return None,
    })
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

fn has_type(column: &Column, name: &str) -> bool {
    let mut declared = column.r#type.iter().flat_map(|data_type| &data_type.name);
    declared.any(|declared| declared.name == name)
}

fn ignores_case(column: &Column) -> bool {
    has_type(column, "citext")
        || column
            .collation
            .as_ref()
            .is_some_and(|collation| collation.name.ends_with("_ci"))
}
