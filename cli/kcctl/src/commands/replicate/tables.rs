//! Table names, and the globs that select tables.

use std::fmt;

use towpath_java_regex::Pattern;

use crate::failure::ReplicateError;

const ANY_TEXT: &str = ".*";
/// The temporary tables of gh-ost and pt-online-schema-change.
const MIGRATION_TABLES: &str = r"[^.]*\._.+_(?:gho|ghc|ghk|del|new|old)";

/// A captured table. In MySQL, `schema` is its database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    pub(super) schema: String,
    pub(super) name: String,
}

/// The tables of `--tables` without those of `--exclude-tables`.
#[derive(Debug)]
pub(super) struct Selection {
    included: Vec<Glob>,
    excluded: Vec<Glob>,
    excludes_migration_tables: bool,
}

/// The two parts of a glob, as regular expressions.
#[derive(Debug)]
struct Glob {
    schema: String,
    table: String,
}

impl Table {
    pub(super) fn parse(qualified: &str) -> Self {
        let (schema, name) = qualified.split_once('.').unwrap_or(("", qualified));
        Self {
            schema: schema.to_owned(),
            name: name.to_owned(),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.schema, self.name)
    }
}

impl Selection {
    /// `schema` is that of a glob without a dot.
    pub(super) fn parse(
        included: &[String],
        excluded: &[String],
        schema: &str,
    ) -> Result<Self, ReplicateError> {
        let all = ["*".to_owned()];
        let included = if included.is_empty() { &all } else { included };
        Ok(Self {
            included: parse_lists(included, schema).ok_or(ReplicateError::Glob("--tables"))?,
            excluded: parse_lists(excluded, schema).ok_or(ReplicateError::Glob("--exclude-tables"))?,
            excludes_migration_tables: false,
        })
    }

    /// Excludes the tables with this name in all schemas.
    pub(super) fn exclude_name(&mut self, table: &str) {
        self.excluded.push(Glob {
            schema: ANY_TEXT.to_owned(),
            table: literal(table),
        });
    }

    /// Excludes the tables whose names start with `prefix`, in all schemas.
    pub(super) fn exclude_prefix(&mut self, prefix: &str) {
        self.excluded.push(Glob {
            schema: ANY_TEXT.to_owned(),
            table: literal(prefix) + ANY_TEXT,
        });
    }

    /// Excludes [`MIGRATION_TABLES`], except from the globs whose table name starts with `_`.
    pub(super) fn exclude_migration_tables(&mut self) {
        self.excludes_migration_tables = true;
    }

    /// The value of `table.include.list`. Not every source accepts it together with `table.exclude.list`, so the exclusions
    /// are a negative lookahead. `(?-i)` is needed because the connectors ignore case.
    pub(super) fn include_list(&self) -> String {
        let included = self.included.iter().map(|glob| {
            let mut excluded: Vec<_> = self.excluded.iter().map(Glob::expression).collect();
            if self.excludes_migration_tables && !glob.table.starts_with('_') {
                excluded.push(MIGRATION_TABLES.to_owned());
            }
            format!("(?-i)(?!(?:{})$){}", excluded.join("|"), glob.expression())
        });
        included.collect::<Vec<_>>().join(",")
    }

    /// The value of `table.exclude.list`.
    pub(super) fn exclude_list(&self) -> String {
        let excluded = self
            .excluded
            .iter()
            .map(|glob| format!("(?-i){}", glob.expression()));
        excluded.collect::<Vec<_>>().join(",")
    }

    /// Whether a present or future table of this schema can be selected.
    pub(super) fn reaches(&self, schema: &str) -> bool {
        let matches = |glob: &Glob| Pattern::compile(&glob.schema).is_ok_and(|it| it.is_full_match(schema));
        let is_excluded = |glob: &Glob| glob.table == ANY_TEXT && matches(glob);
        self.included.iter().any(matches) && !self.excluded.iter().any(is_excluded)
    }
}

impl Glob {
    fn expression(&self) -> String {
        format!(r"{}\.{}", self.schema, self.table)
    }
}

/// Returns `None` if a part of a glob is empty. A backslash makes the next character literal.
fn parse_lists(lists: &[String], default_schema: &str) -> Option<Vec<Glob>> {
    let mut globs = Vec::new();
    for list in lists {
        let mut characters = list.trim().chars().chain([',']).peekable();
        let (mut schema, mut part) = (None, String::new());
        while let Some(character) = characters.next() {
            match character {
                ',' => {
                    let schema = schema.take().unwrap_or_else(|| literal(default_schema));
                    let table = std::mem::take(&mut part);
                    if schema.is_empty() || table.is_empty() {
                        return None;
                    }
                    globs.push(Glob { schema, table });
                    while characters.next_if_eq(&' ').is_some() {}
                }
                // A wildcard in the schema must not match a part of a table name that has a dot.
                '.' if schema.is_none() => {
                    schema = Some(std::mem::take(&mut part).replace(ANY_TEXT, "[^.]*"));
                }
                '*' => part += ANY_TEXT,
                '?' => part.push('.'),
                '\\' => part += &escape(characters.next()?),
                other => part += &escape(other),
            }
        }
        // The last backslash has escaped the terminating comma.
        if !part.is_empty() {
            return None;
        }
    }
    Some(globs)
}

fn literal(text: &str) -> String {
    text.chars().map(escape).collect()
}

/// A code point has no meaning in a regular expression, in a comma-separated list, or for config providers.
fn escape(character: char) -> String {
    if character.is_alphanumeric() || matches!(character, '_' | '-') {
        character.to_string()
    } else {
        format!(r"\x{{{:x}}}", u32::from(character))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected<'a>(included: &str, excluded: &[&str], names: &[&'a str]) -> Vec<&'a str> {
        let excluded: Vec<_> = excluded.iter().map(ToString::to_string).collect();
        let mut selection = Selection::parse(&[included.to_owned()], &excluded, "public").unwrap();
        selection.exclude_name("offsets");
        selection.exclude_migration_tables();
        let list = selection.include_list();
        assert!(!list.contains("${"), "{list}");
        let compile = |text| Pattern::compile(&format!("(?i){text}")).unwrap();
        let patterns: Vec<_> = list.split(',').map(compile).collect();
        let is_selected = |name: &&str| patterns.iter().any(|pattern| pattern.is_full_match(name));
        names.iter().copied().filter(is_selected).collect()
    }

    #[test]
    fn globs_select_tables_case_sensitively_without_the_excluded_ones() {
        let names = [
            "public.a",
            "public.offsets",
            "public.offsets2",
            "public.tmp_1",
            "Public.a",
            "s.t1",
            "s.t12",
            "s.T1",
            "s.x.t1",
        ];
        let found = selected("*, *.t?", &["tmp_*"], &names);
        assert_eq!(found, ["public.a", "public.offsets2", "s.t1"]);
    }

    #[test]
    fn glob_characters_other_than_wildcards_are_literal() {
        let names = [
            "public.a,b",
            "public.a",
            "s.${x:y} (ü|+",
            "s.ü",
            "s.a.b",
            "s.axb",
            "s.*",
            "s.z",
        ];
        let found = selected(r"a\,b,s.${x:y} (ü|+,s.a.b,s.\*", &[], &names);
        assert_eq!(found, ["public.a,b", "s.${x:y} (ü|+", "s.a.b", "s.*"]);
    }

    #[test]
    fn migration_tables_are_selected_only_by_a_glob_that_starts_with_an_underscore() {
        let names = [
            "s._t_gho",
            "s._t_ghc",
            "s._t_del",
            "s.__t_new",
            "s._t_old",
            "s._mine_old",
            "s.t_old",
            "s._t",
        ];
        assert_eq!(
            selected("s.*,s._mine_*", &[], &names),
            ["s._mine_old", "s.t_old", "s._t"]
        );
    }

    #[test]
    fn glob_with_an_empty_part_is_rejected() {
        for list in ["", "a,", ".a", "a.", r"a\"] {
            assert!(
                Selection::parse(&[list.to_owned()], &[], "public").is_err(),
                "{list}"
            );
        }
    }
}
