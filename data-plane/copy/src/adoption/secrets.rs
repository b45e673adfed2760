//! Finds the data that an earlier pipeline hid and an adopting one would copy. The earlier source's state is gone, so
//! this compares names with those that the target has stored.

use std::collections::{BTreeMap, BTreeSet};

use towpath_connect::{ConfigWarning, Pattern};

use super::{OUTSIDE_PREFIX, UNSELECTED, listed};
use crate::hiding::{Outline, advice, stems};
use crate::keys::ORDERED;
use crate::messages::{Departure, Name, Secrets, Table};
use crate::sink::TableCopy;

/// A table of the earlier pipeline that had something to hide.
struct Original<'a> {
    name: &'a Name,
    outline: Outline,
    secrets: &'a Secrets,
    has_condition: bool,
    /// Whether the table was withheld with all its columns hidden, as a backup of an excluded table is.
    is_wholly_hidden: bool,
}

/// A table of the adopting pipeline.
struct Candidate<'a> {
    name: &'a Name,
    outline: Outline,
    secrets: Secrets,
}

/// Returns a refusal for each table that would reveal something, and a warning about the other tables that the earlier
/// pipeline did not select. `omitted` is the result of [`super::omitted_tables`].
pub(super) fn find_forgotten(
    earlier: &[&TableCopy],
    omitted: &[String],
    tables: &[Table],
) -> Vec<ConfigWarning> {
    let compile = |is_outside: bool| {
        let texts = omitted
            .iter()
            .filter(|text| text.starts_with(OUTSIDE_PREFIX) == is_outside);
        Vec::from_iter(texts.filter_map(|text| Pattern::compile(text).ok()))
    };
    let exclusions = compile(false);
    let outside = compile(true);
    let sources = earlier.iter().filter_map(|table| table.source());
    let originals = Vec::from_iter(sources.filter_map(Original::new));
    let known: BTreeMap<_, _> = earlier
        .iter()
        .filter_map(|table| Some((table.source()?.name.as_ref()?, *table)))
        .collect();

    let mut refusals = Vec::new();
    let mut unselected = Vec::new();
    for table in tables.iter().filter_map(Candidate::new) {
        let copy = known.get(table.name);
        let was_selected = copy.is_some_and(|copy| {
            copy.progress.departure() == Departure::Unspecified || copy.omitted.is_some()
        });
        if !was_selected && let Some(refusal) = table.check_exclusions(&exclusions, copy.is_none()) {
            refusals.push(refusal);
            continue;
        }

        let name = table.name.to_string();
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.is_full_match(&name));
        if copy.is_none() && matches(&outside) && !matches(&exclusions) {
            unselected.push(name);
        }

        // A table that the earlier pipeline did not know can be a backup of any other.
        let mut related = originals
            .iter()
            .filter(|original| copy.is_none() || original.name == table.name);
        refusals.extend(related.find_map(|original| {
            table
                .check_columns(original)
                .or_else(|| table.check_rows(original))
        }));
    }

    let mut warnings = Vec::from_iter(
        refusals
            .into_iter()
            .map(|message| ConfigWarning::new(ORDERED, message)),
    );
    if !unselected.is_empty() {
        let message = format!(
            "the earlier pipeline did not select these tables, but this one copies them: {}",
            listed(&unselected)
        );
        warnings.push(ConfigWarning::new(UNSELECTED, message));
    }
    warnings
}

impl<'a> Original<'a> {
    fn new(table: &'a Table) -> Option<Self> {
        let secrets = table.secrets.as_ref()?;
        let outline = Outline::from_table(table);
        Some(Self {
            is_wholly_hidden: table.withheld.is_some() && secrets.hidden.len() == outline.columns().len(),
            secrets,
            name: table.name.as_ref()?,
            outline,
            has_condition: table.condition != 0,
        })
    }
}

impl<'a> Candidate<'a> {
    fn new(table: &'a Table) -> Option<Self> {
        Some(Self {
            name: table.name.as_ref()?,
            outline: Outline::from_table(table),
            secrets: table.secrets.clone().unwrap_or_default(),
        })
    }

    fn check_exclusions(&self, exclusions: &[Pattern], may_be_backup: bool) -> Option<String> {
        let Name { schema, name } = self.name;
        let stems = if may_be_backup { stems(name) } else { Vec::new() };
        let excluded = std::iter::once(name)
            .chain(&stems)
            .map(|name| format!("{schema}.{name}"))
            .find(|name| exclusions.iter().any(|pattern| pattern.is_full_match(name)))?;

        let exposed = self
            .outline
            .columns()
            .iter()
            .filter(|column| !self.covers(column));
        let cause = format!("the earlier pipeline excluded table \"{excluded}\"");
        self.refuse(&cause, &exposed.map(String::as_str).collect())
    }

    fn check_columns(&self, original: &Original<'_>) -> Option<String> {
        if original.is_wholly_hidden && !self.outline.may_be_copy_of(&original.outline, false) {
            return None;
        }

        let receivers = |column: &String| {
            let indexes = self.outline.receivers(&original.outline, column);
            indexes.into_iter().map(|index| &self.outline.columns()[index])
        };

        let mut origins = Vec::new();
        let mut exposed = BTreeSet::new();
        let Secrets {
            hidden, truncated, ..
        } = original.secrets;
        for column in hidden.iter().chain(truncated) {
            let is_still_truncated =
                |own: &String| truncated.contains(column) && self.secrets.truncated.contains(own);
            let found =
                Vec::from_iter(receivers(column).filter(|own| !self.covers(own) && !is_still_truncated(own)));
            origins.extend((!found.is_empty()).then(|| format!("`{}.{column}`", original.name)));
            exposed.extend(found.into_iter().map(String::as_str));
        }
        self.refuse(
            &format!("the earlier pipeline hid {}", origins.join(", ")),
            &exposed,
        )
    }

    fn check_rows(&self, original: &Original<'_>) -> Option<String> {
        // The caller compares a table's own condition.
        let is_checked = original.has_condition && original.name == self.name;
        let is_exposed = original.secrets.has_hidden_rows
            && !self.secrets.has_hidden_rows
            && self
                .outline
                .may_have_rows_of(&original.outline, &original.secrets.tested);
        (is_exposed && !is_checked).then(|| {
            format!(
                "the earlier pipeline filtered the rows of \"{}\", but this one would copy them from table \"{}\"; give \
                 that table a `--where`, or exclude it",
                original.name, self.name
            )
        })
    }

    fn covers(&self, column: &String) -> bool {
        self.secrets.hidden.contains(column) || self.secrets.allowed.contains(column)
    }

    fn refuse(&self, cause: &str, exposed: &BTreeSet<&str>) -> Option<String> {
        let columns = Vec::from_iter(exposed.iter().copied());
        (!columns.is_empty()).then(|| {
            let advice = advice(&self.name.to_string(), &columns, self.outline.columns().len());
            format!(
                "{cause}, but this one would copy such values from table \"{}\"; {advice}",
                self.name
            )
        })
    }
}
