//! Table names, and the source's filters that select tables.

use std::collections::BTreeSet;
use std::fmt;

use towpath_types::ConnectorConfig;

use crate::endpoint::Engine;
use crate::error::{Field, RequestError};
use crate::glob::{self, Glob};
use crate::settings::OFFSETS_TABLE;

pub(crate) const INCLUDE_LIST: &str = "table.include.list";
pub(crate) const EXCLUDE_LIST: &str = "table.exclude.list";
pub(crate) const FILTERS: [&str; 2] = [INCLUDE_LIST, EXCLUDE_LIST];

/// The flag that makes an expression case-sensitive. The connectors ignore case by default.
pub(crate) const CASE_SENSITIVE: &str = "(?-i)";
/// Up to this many pairs of included and excluded globs, each entry of a new filter keeps all exclusions, even
/// irrelevant ones. A repeated request must yield the same filter that an earlier release has stored.
const MAX_UNPRUNED_PAIRS: usize = 10_000;
/// The limit for the exclusions of all entries together.
const MAX_EXCLUSIONS: usize = 20_000;
/// An ordered sink's own tables in MySQL.
const SINK_TABLES: &str = r".*\._towpath_.*";
/// The temporary tables of gh-ost and pt-online-schema-change.
const MIGRATION_TABLES: &str = r"[^.]*\._.+_(?:gho|ghc|ghk|del|new|old)";

/// A captured table. In MySQL, `schema` is its database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Table {
    pub(crate) schema: String,
    pub(crate) name: String,
}

/// The tables of `--tables` without those of `--exclude-tables`.
#[derive(Debug)]
pub(crate) struct Selection {
    entries: Vec<Entry>,
    /// The globs of [`EXCLUDE_LIST`], which takes precedence over all entries.
    pub(crate) excluded: Vec<Glob>,
    pub(crate) implied: Implied,
}

/// One expression of [`INCLUDE_LIST`].
#[derive(Debug)]
struct Entry {
    glob: Glob,
    except: Vec<Glob>,
}

/// What every filter excludes besides [`OFFSETS_TABLE`]. The source may itself be the target of another pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Implied {
    Nothing,
    SinkTables,
    /// Excluded from every glob except those whose table name starts with `_`. An ordered source recognizes these tables
    /// itself.
    MigrationTables,
}

impl Table {
    pub(crate) fn parse(qualified: &str) -> Self {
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

impl Implied {
    pub(crate) fn new(source: Engine, is_ordered: bool) -> Self {
        match (source.is_mysql(), is_ordered) {
            (false, _) => Self::Nothing,
            (true, true) => Self::SinkTables,
            (true, false) => Self::MigrationTables,
        }
    }

    fn expression(self, glob: &Glob) -> Option<&'static str> {
        match self {
            Self::Nothing => None,
            Self::SinkTables => Some(SINK_TABLES),
            Self::MigrationTables => (!glob.table_starts_with('_')).then_some(MIGRATION_TABLES),
        }
    }

    /// Whether an entry for `wide` selects all that one for `narrow` does.
    fn covers(self, wide: &Glob, narrow: &Glob) -> bool {
        wide.covers(narrow) && (self.expression(wide).is_none() || self.expression(narrow).is_some())
    }
}

impl Selection {
    /// Parses the globs. `schema` is the default for a glob without a dot.
    pub(crate) fn parse(
        included: &[String],
        excluded: &[String],
        schema: &str,
        implied: Implied,
    ) -> Result<Self, RequestError> {
        let all = ["*".to_owned()];
        let included = if included.is_empty() { &all } else { included };
        let included = glob::parse_lists(included, Some(schema), Field("tables"))?;
        let excluded = glob::parse_lists(excluded, Some(schema), Field("exclude_tables"))?;
        Self::new(included, excluded, implied)
    }

    pub(crate) fn new(
        included: Vec<Glob>,
        excluded: Vec<Glob>,
        implied: Implied,
    ) -> Result<Self, RequestError> {
        let keeps_all = included.len() * excluded.len() <= MAX_UNPRUNED_PAIRS;
        let mut selection = Self {
            entries: Vec::new(),
            excluded,
            implied,
        };
        for glob in included {
            let except = selection
                .excluded
                .iter()
                .filter(|other| keeps_all || glob.may_overlap(other));
            let except = except.cloned().collect();
            selection.entries.push(Entry { glob, except });
            selection.check_size(Field("exclude_tables"))?;
        }

        Ok(selection)
    }

    /// Reads a source's filters. `None` if they were written by hand.
    pub(crate) fn from_source(source: &ConnectorConfig, implied: Implied) -> Option<Self> {
        Self::from_lists(source.get(INCLUDE_LIST)?, source.get(EXCLUDE_LIST), implied)
    }

    /// Reads the values of [`Self::include_list`] and [`Self::exclude_list`]. `None` if one was written by hand.
    pub(crate) fn from_lists(included: &str, excluded: Option<&str>, implied: Implied) -> Option<Self> {
        let offsets = offsets_tables();
        let entry = |text: &str| {
            let (except, glob) = text
                .strip_prefix(CASE_SENSITIVE)?
                .strip_prefix("(?!(?:")?
                .split_once(")$)")?;
            let glob = Glob::from_expression(glob)?;
            let except = match implied.expression(&glob) {
                Some(last) => except.strip_suffix(last)?.strip_suffix('|')?,
                None => except,
            };
            let except = except.strip_suffix(&offsets)?.split_terminator('|');
            let except = except.map(Glob::from_expression).collect::<Option<_>>()?;
            Some(Entry { glob, except })
        };

        let globs = match excluded {
            Some(list) => list.strip_suffix(&offsets)?.strip_suffix(CASE_SENSITIVE)?,
            None => "",
        };
        let glob = |text: &str| Glob::from_expression(text.strip_prefix(CASE_SENSITIVE)?);

        let selection = Self {
            entries: included.split(',').map(entry).collect::<Option<_>>()?,
            excluded: globs.split_terminator(',').map(glob).collect::<Option<_>>()?,
            implied,
        };
        (selection.include_list() == included && selection.exclude_list().as_deref() == excluded)
            .then_some(selection)
    }

    /// Selects the glob's tables, and drops what that makes redundant.
    pub(crate) fn add(&mut self, glob: &Glob) {
        // Drop the shared exclusions that overlap the glob. The entries' own exceptions still exclude the rest of their
        // tables.
        self.excluded.retain(|other| !glob.may_overlap(other));
        for entry in &mut self.entries {
            entry.except.retain(|other| !glob.covers(other));
        }
        let implied = self.implied;
        let selects_all = |entry: &Entry| {
            implied.covers(&entry.glob, glob) && !entry.except.iter().any(|other| glob.may_overlap(other))
        };
        if !self.entries.iter().any(selects_all) {
            self.entries.retain(|entry| !implied.covers(glob, &entry.glob));
            self.entries.push(Entry {
                glob: glob.clone(),
                except: Vec::new(),
            });
        }
    }

    /// Omits the glob's tables, and drops what that makes redundant.
    pub(crate) fn remove(&mut self, glob: &Glob) {
        self.entries.retain(|entry| !glob.covers(&entry.glob));
        let affected = self
            .entries
            .iter_mut()
            .filter(|entry| entry.glob.may_overlap(glob));
        for list in affected
            .map(|entry| &mut entry.except)
            .chain([&mut self.excluded])
        {
            if !list.iter().any(|other| other.covers(glob)) {
                list.retain(|other| !glob.covers(other));
                list.push(glob.clone());
            }
        }
    }

    /// Drops the entry for this glob. Unlike [`Self::remove`], it adds no exclusion.
    pub(crate) fn forget(&mut self, glob: &Glob) {
        self.entries.retain(|entry| entry.glob != *glob);
    }

    pub(crate) fn globs(&self) -> Vec<Glob> {
        self.entries.iter().map(|entry| entry.glob.clone()).collect()
    }

    /// The globs that the selection or one of its entries excludes, each once.
    pub(crate) fn exclusions(&self) -> Vec<Glob> {
        let excepted = self.entries.iter().flat_map(|entry| &entry.except);
        let mut seen = BTreeSet::new();
        let all = self.excluded.iter().chain(excepted);
        all.filter(|glob| seen.insert(glob.expression()))
            .cloned()
            .collect()
    }

    pub(crate) fn check_size(&self, field: Field) -> Result<(), RequestError> {
        let exclusions: usize = self.entries.iter().map(|entry| entry.except.len()).sum();
        if exclusions > MAX_EXCLUSIONS {
            return Err(RequestError::LongGlobs(field));
        }
        Ok(())
    }

    /// Whether nothing is selected. An empty [`INCLUDE_LIST`] would select every table.
    /// The tables that are included without a wildcard.
    pub(crate) fn literal_tables(&self) -> Vec<Table> {
        self.entries
            .iter()
            .filter_map(|entry| entry.glob.literal_table())
            .collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn included(&self) -> Vec<String> {
        self.entries.iter().map(|entry| entry.glob.to_string()).collect()
    }

    /// The schema that all entries name.
    pub(crate) fn only_schema(&self) -> Option<String> {
        let mut schemas = self.entries.iter().map(|entry| entry.glob.literal_schema());
        let first = schemas.next()??;
        schemas
            .all(|other| other.as_ref() == Some(&first))
            .then_some(first)
    }

    /// The value of [`INCLUDE_LIST`]. Not every source accepts it together with [`EXCLUDE_LIST`], so the exclusions are a
    /// negative lookahead.
    pub(crate) fn include_list(&self) -> String {
        let included = self.entries.iter().map(|Entry { glob, except }| {
            let mut excluded: Vec<_> = except.iter().map(Glob::expression).collect();
            excluded.push(offsets_tables());
            excluded.extend(self.implied.expression(glob).map(str::to_owned));
            format!(
                "{CASE_SENSITIVE}(?!(?:{})$){}",
                excluded.join("|"),
                glob.expression()
            )
        });
        included.collect::<Vec<_>>().join(",")
    }

    /// The value of [`EXCLUDE_LIST`], if the user has excluded anything.
    pub(crate) fn exclude_list(&self) -> Option<String> {
        let excluded = self
            .excluded
            .iter()
            .map(Glob::expression)
            .chain([offsets_tables()]);
        let excluded: Vec<_> = excluded.map(|text| format!("{CASE_SENSITIVE}{text}")).collect();
        (!self.excluded.is_empty()).then(|| excluded.join(","))
    }

    /// The values of `--tables` and `--exclude-tables` that yield these filters. Some series of changes produce filters
    /// that no such values yield.
    pub(crate) fn to_globs(&self) -> Option<[Vec<String>; 2]> {
        let included = self.included();
        let excluded: Vec<_> = self.entries.first()?.except.iter().map(Glob::to_string).collect();
        let parsed = Self::parse(&included, &excluded, "public", self.implied).ok()?;
        let is_same = parsed.include_list() == self.include_list()
            && (self.excluded.is_empty() || parsed.exclude_list() == self.exclude_list());
        is_same.then_some([included, excluded])
    }

    /// Whether a present or future table of this schema can be selected.
    pub(crate) fn reaches(&self, schema: &str) -> bool {
        self.may_select(&Glob::whole_schema(schema))
    }

    pub(crate) fn may_select(&self, tables: &Glob) -> bool {
        let reaches = |entry: &Entry| {
            entry.glob.may_overlap(tables) && !entry.except.iter().any(|other| other.covers(tables))
        };
        self.entries.iter().any(reaches)
    }
}

fn offsets_tables() -> String {
    format!(r".*\.{OFFSETS_TABLE}")
}

#[cfg(test)]
mod tests {
    use towpath_java_regex::Pattern;

    use super::*;

    fn selected<'a>(included: &str, excluded: &[&str], names: &[&'a str]) -> Vec<&'a str> {
        let excluded: Vec<_> = excluded.iter().map(ToString::to_string).collect();
        let selection = Selection::parse(
            &[included.to_owned()],
            &excluded,
            "public",
            Implied::MigrationTables,
        )
        .unwrap();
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
            "public.towpath_offsets",
            "public.towpath_offsets2",
            "public.tmp_1",
            "Public.a",
            "s.t1",
            "s.t12",
            "s.T1",
            "s.x.t1",
        ];
        let found = selected("*, *.t?", &["tmp_*"], &names);
        assert_eq!(found, ["public.a", "public.towpath_offsets2", "s.t1"]);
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
                Selection::parse(&[list.to_owned()], &[], "public", Implied::Nothing).is_err(),
                "{list}"
            );
        }
    }
}
