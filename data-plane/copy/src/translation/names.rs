//! Chooses the names of tables and types in the target, and suggests rename rules for names that the target does not
//! accept.

use std::collections::BTreeMap;

use towpath_connect::sql::postgres::quote_identifier;

use super::Translator;
use super::rules::{Action, Rule, Rules};
use crate::messages::user_type::Kind;
use crate::messages::{Column, Name, Problem, Table};

/// The length limit of a suggested name, which leaves room for a prefix and a suffix in every target.
const MAX_STEM_CHARACTERS: usize = 40;

impl Translator {
    /// Returns a table's name in the target.
    ///
    /// # Errors
    /// If the target cannot have that name.
    pub fn table_name(&self, source: &Name) -> Result<Name, Problem> {
        let schema = Some(source.schema.as_str()).filter(|own| Some(*own) != self.default_schema.as_deref());
        let renamed = self.rules.schema_name(&source.schema);
        let schema = renamed.or(schema);
        let name = match self.rules.table_name(source) {
            // Fall back to the default schema, so that a rename rule also fixes a schema name that the target rejects.
            Some(name) => self
                .dialect
                .table_name(schema, name)
                .or_else(|_| self.dialect.table_name(renamed, name)),
            None => self.dialect.table_name(schema, &source.name),
        };
        name.map_err(|defect| Problem::new(format!("its name {defect}"), table_advice(source)))
    }

    /// Moves a table's user-defined types to their target schemas, and returns whether any has moved.
    /// An extension's types stay where the target has installed them.
    pub(super) fn move_types(&self, table: &mut Table) -> bool {
        let mut moved = BTreeMap::new();
        for name in table.types.iter_mut().filter_map(|own| own.name.as_mut()) {
            if let Some(schema) = self
                .rules
                .schema_name(&name.schema)
                .filter(|new| *new != name.schema)
            {
                moved.insert(name.clone(), schema);
                schema.clone_into(&mut name.schema);
            }
        }

        let parts = table.types.iter_mut().flat_map(|own| match &mut own.kind {
            Some(Kind::Domain(part) | Kind::Range(part)) => std::slice::from_mut(part),
            Some(Kind::Composite(composite)) => composite.fields.as_mut_slice(),
            Some(Kind::Enumeration(_)) | None => &mut [],
        });
        let columns = table.columns.iter_mut().chain(parts);
        for name in columns.filter_map(|column| column.r#type.as_mut()?.name.as_mut()) {
            if let Some(&schema) = moved.get(name) {
                schema.clone_into(&mut name.schema);
            }
        }
        if moved.is_empty() {
            return false;
        }

        let mut expressions: Vec<_> = table
            .columns
            .iter_mut()
            .map(|column| &mut column.expression)
            .collect();
        for index in &mut table.indexes {
            expressions.push(&mut index.predicate);
            expressions.extend(index.parts.iter_mut().map(|part| &mut part.expression));
        }
        for expression in expressions {
            *expression = with_moved_types(expression, &moved);
        }
        true
    }

    /// Checks that the target accepts all column names.
    /// The error names the first bad column, and suggests a rename rule for each.
    pub(super) fn check_column_names(
        &self,
        name: &Name,
        source: &Table,
        columns: &[Column],
    ) -> Result<(), Problem> {
        let mut taken = Vec::<(String, &str)>::new();
        let mut reason = None;
        let mut rules = Rules::default();

        for column in columns {
            let defect = match self.dialect.column_identity(&column.name) {
                Err(defect) => defect,
                Ok(own) => {
                    let rival = taken
                        .iter()
                        .find(|(other, _)| self.dialect.columns_collide(&own, other));
                    let Some((_, rival)) = rival else {
                        taken.push((own, &column.name));
                        continue;
                    };
                    format!("collides with \"{rival}\" in the target")
                }
            };

            reason.get_or_insert_with(|| format!("the name of its column \"{}\" {defect}", column.name));
            let original = &source.column(column.id).unwrap_or(column).name;
            let action = Action::Rename(substitute(original, original));
            rules.0.push(Rule::new(name, Some(original), action));
        }

        reason.map_or(Ok(()), |reason| Err(Problem::new(reason, rules.advice())))
    }
}

/// Returns the problem for a `table` whose target name is taken by `holder`. Both arguments are source names.
pub(crate) fn table_collision(table: &Name, holder: &Name) -> Problem {
    Problem::new(
        format!("it has the same name in the target as \"{holder}\""),
        table_advice(table),
    )
}

/// Changes the schemas in an expression's casts, which PostgreSQL prints as `::schema.type`.
fn with_moved_types(expression: &str, moved: &BTreeMap<Name, &str>) -> String {
    let replace = |text: &str| {
        moved.iter().find_map(|(old, schema)| {
            let rest = strip_name(text, &old.schema)?.strip_prefix('.')?;
            strip_name(rest, &old.name).map(|_| format!("{}.{rest}", quote_identifier(schema)))
        })
    };

    let mut open_quote = None;
    let parts = expression.split(|character| {
        match open_quote {
            None if matches!(character, '"' | '\'') => open_quote = Some(character),
            Some(quote) if quote == character => open_quote = None,
            _ => {}
        }
        character == ':' && open_quote.is_none()
    });

    let mut rewritten = Vec::new();
    for part in parts {
        let is_type = rewritten.last().is_some_and(String::is_empty);
        rewritten.push(
            replace(part)
                .filter(|_| is_type)
                .unwrap_or_else(|| part.to_owned()),
        );
    }
    rewritten.join(":")
}

/// Returns the text after a leading identifier, if that is `name` with or without quotes.
fn strip_name<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let rest = text
        .strip_prefix(&quote_identifier(name))
        .or_else(|| text.strip_prefix(name))?;
    (!rest.starts_with(|next: char| next.is_alphanumeric() || "_$\"".contains(next))).then_some(rest)
}

fn table_advice(table: &Name) -> String {
    let action = Action::RenameTable(substitute(&table.name, &table.to_string()));
    Rules(vec![Rule::new(table, None, action)]).advice()
}

/// A similar name that every target accepts, with a hash of `identity` to keep it distinct.
fn substitute(name: &str, identity: &str) -> String {
    let words = name.split(|character: char| !character.is_ascii_alphanumeric());
    let mut stem: String = words
        .filter(|word| !word.is_empty())
        .flat_map(|word| [word, "_"])
        .collect();
    stem.truncate(MAX_STEM_CHARACTERS);
    format!(
        "{}{:06x}",
        stem.to_ascii_lowercase(),
        crc32fast::hash(identity.as_bytes()) >> 8
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_casts_to_a_moved_type_change() {
        let moved = BTreeMap::from([(Name::new("a", "t"), "b"), (Name::new("b", "T:'"), "x\"y")]);
        assert_eq!(
            with_moved_types(r#"f('it''s'::b."T:'", '{}'::a.t[])"#, &moved),
            r#"f('it''s'::"x""y"."T:'", '{}'::"b".t[])"#
        );
        let others = r#"a.t('::a.t', "::a.t", 1::a.t2, 1::aa.t, 1::a."t""", x[1:a.t(1)])"#;
        assert_eq!(with_moved_types(others, &moved), others);
    }
}
