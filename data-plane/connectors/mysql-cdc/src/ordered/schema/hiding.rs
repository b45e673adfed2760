//! Keeps hidden columns, rows and tables hidden when their values get other names.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use towpath_cdc::hidden::{Hiding, Mark, Ruling, update_marks};
use towpath_cdc::{CommonSettings, TableId};
use towpath_copy::conditions;
use towpath_copy::hiding::{Outline, exposure, stems};
use towpath_copy::messages::Secrets;
use towpath_mysql_ddl::shape::Column;

use super::Reload;
use super::definition::{EXCLUDED, Treated, Treatment};
use super::server::{CatalogSnapshot, Scope, Shown};
use super::state::{Entry, inherit, is_hidden};
use super::tables::Tables;

/// The tables with hidden data, at one time. A new table can be a backup of any of them.
#[derive(Default)]
pub(super) struct Originals {
    tables: Vec<Original>,
    /// The copied and the recently dropped tables, of which a new table can be a replacement instead.
    models: Vec<Outline>,
}

struct Original {
    name: TableId,
    outline: Outline,
    hidden: Vec<Column>,
    /// The hidden columns that are [lost](towpath_copy::hiding).
    lost: Vec<String>,
    condition: Option<conditions::Mark>,
    tested: Vec<String>,
}

impl Originals {
    pub(super) fn new(tables: &Tables) -> Self {
        if !tables.hides_data() {
            return Self::default();
        }

        // A rule may have excluded a table since it was copied.
        let is_copied = |name: &TableId| !tables.scope().excludes(name);
        let copied = tables
            .entries()
            .values()
            .filter(|entry| entry.id != 0 && is_copied(&entry.name));
        let departed = tables.departed().filter(|(name, _)| is_copied(name));
        let departed = departed.map(|(name, columns)| Outline::new(&name.namespace, &name.name, columns));
        let originals = tables.entries().values().filter(|entry| entry.has_secrets());
        let original = |entry: &Entry| Original {
            name: entry.name.clone(),
            outline: entry.outline(),
            lost: Vec::new(),
            hidden: Vec::from_iter(
                entry
                    .shape
                    .columns
                    .iter()
                    .filter(|column| is_hidden(column))
                    .cloned(),
            ),
            condition: entry.condition,
            tested: entry.tested.clone(),
        };
        Self {
            tables: originals.map(original).collect(),
            models: copied.map(Entry::outline).chain(departed).collect(),
        }
    }

    /// Notes the hidden columns that have disappeared without a logged statement, as in a gap of the binlog. `shown`
    /// returns what a survey has found, unless a statement has mentioned the table.
    pub(super) fn note_losses<'a>(&mut self, shown: impl Fn(&TableId) -> Option<&'a Shown>) {
        for original in &mut self.tables {
            let is_lost = |name: &&String| match shown(&original.name) {
                Some(Shown::Table(shape)) => shape.column(name).is_none(),
                Some(Shown::Missing | Shown::OtherObject) => true,
                Some(Shown::Flawed(_) | Shown::Locked) | None => false,
            };
            let names = original.hidden.iter().map(|column| &column.name);
            original.lost = names.filter(is_lost).cloned().collect();
        }
    }

    /// Passes the hidden columns and the row condition of each original on to a new table that resembles it.
    pub(super) fn pass_on(&self, entry: &mut Entry, scope: &Scope) {
        let outline = entry.outline();
        // A table whose exclusion was removed does not inherit it from its own backups.
        let ended = Some(Mark::from_excluded_table(&entry.name));
        for original in &self.tables {
            let has_model = LazyCell::new(|| {
                original.lost.is_empty()
                    && self
                        .models
                        .iter()
                        .any(|model| outline.is_modeled_on(model, &original.outline))
            });
            for source in original.hidden.iter().filter(|source| source.mark != ended) {
                let is_lost = original.lost.contains(&source.name);
                let is_excluded = source.mark.as_ref().is_some_and(Mark::is_from_excluded_table);
                if is_excluded && !outline.may_be_copy_of(&original.outline, is_lost) {
                    continue;
                }
                let receivers = if is_lost {
                    outline.receivers_of_lost(&original.outline, &source.name)
                } else {
                    outline.receivers(&original.outline, &source.name)
                };
                for index in receivers.into_iter().filter(|_| !*has_model) {
                    inherit(&mut entry.shape.columns[index], source);
                }
            }
            if entry.condition.is_none()
                && original.condition.is_some()
                && outline.may_have_rows_of(&original.outline, &original.tested)
                && !*has_model
            {
                entry.condition = original.condition;
                entry.tested.clone_from(&original.tested);
            }
        }

        let mut namesakes = stems(&entry.name.name).into_iter().map(|name| TableId {
            namespace: entry.name.namespace.clone(),
            name,
        });
        if entry.excluded_as.is_none() && !self.models.iter().any(|model| outline.replaces(model)) {
            entry.excluded_as = namesakes.find(|name| scope.excludes(name));
        }
        entry.view = None;
    }
}

/// Returns the copied tables that lack a column which a rule hides.
pub(super) fn tables_lacking_a_column(survey: &CatalogSnapshot, scope: &Scope) -> BTreeSet<TableId> {
    let tables = survey.tables.iter().filter_map(|(name, shown)| match shown {
        Shown::Table(shape) if scope.admits(name) => Some((
            name,
            shape.columns.iter().map(|column| column.name.as_str()).collect(),
        )),
        _ => None,
    });
    let rules = &scope.settings.common.filters.named_columns;
    rules
        .lacking_tables(&Vec::from_iter(tables))
        .into_iter()
        .cloned()
        .collect()
}

impl Entry {
    /// Notes that any column can be a hidden one under another name.
    pub(super) fn suspect_all_columns(&mut self) {
        for column in &mut self.shape.columns {
            column.mark = Some(Mark::new(String::new(), Hiding::Whole));
        }
        self.view = None;
    }

    pub(super) fn has_secrets(&self) -> bool {
        self.condition.is_some() || self.excluded_as.is_some() || self.shape.columns.iter().any(is_hidden)
    }

    fn outline(&self) -> Outline {
        let columns = self.shape.columns.iter().map(|column| &column.name);
        let types = self.shape.columns.iter().map(|column| &column.r#type.name);
        Outline::new(&self.name.namespace, &self.name.name, columns).with_types(types)
    }

    /// Mutes the table if the rule for one of its columns was removed. The rule may have moved to a name that the
    /// column gets later in the binlog.
    pub(super) fn mute_if_revealed(&mut self, common: &CommonSettings) {
        self.is_muted |= self.shape.columns.iter().any(|column| {
            column.mark.as_ref().is_some_and(|mark| {
                !mark.is_derived
                    && mark.name == format!("{}.{}", self.name, column.name)
                    && mark.hiding > Treatment::new(common, &self.name, column).hiding()
            })
        });
    }

    /// Applies the rules for the name `ruled` to the columns, and updates their marks. `is_selected` is false for a
    /// table that is neither copied nor the shadow table of a copied one.
    pub(super) fn treat_columns(
        &mut self,
        common: &CommonSettings,
        ruled: &TableId,
        is_selected: bool,
    ) -> Treated {
        self.mark_excluded_table(common, is_selected && *ruled == self.name);
        let (mut treatments, rulings) = self.apply_rules(common, ruled, is_selected);

        let columns = self.shape.columns.iter().zip(&treatments);
        // An offset can say that a column is hidden without saying under which name.
        let mut marks = Vec::from_iter(columns.map(|(column, treatment)| {
            let is_unexplained = column.hidden_by != 0 && treatment.digest() == 0;
            let unnamed = || is_unexplained.then(|| Mark::new(String::new(), Hiding::Whole));
            column.mark.clone().or_else(unnamed)
        }));
        let exposed = update_marks(&rulings, &mut marks);

        let mut secrets = Secrets::default();
        let mut is_remasked = false;
        for (index, (column, mark)) in self.shape.columns.iter_mut().zip(marks).enumerate() {
            match mark.as_ref().map(|mark| mark.hiding) {
                Some(Hiding::Whole) => secrets.hidden.push(column.name.clone()),
                Some(Hiding::Part) => secrets.truncated.push(column.name.clone()),
                Some(Hiding::Nothing) | None => {}
            }
            if rulings[index].is_allowed {
                secrets.allowed.push(column.name.clone());
            }
            // A muted table keeps its marks, for the renames and backups that the stream has yet to pass.
            let hiding = |mark: &Option<Mark>| mark.as_ref().map(|mark| mark.hiding);
            if !self.is_muted || hiding(&mark) >= hiding(&column.mark) {
                column.mark = mark;
            }

            if exposed.contains(&index) {
                treatments[index] = Treatment::Skip;
            }
            let digest = treatments[index].digest();
            is_remasked |= std::mem::replace(&mut column.hidden_by, digest) != digest && digest != EXCLUDED;
        }
        if is_remasked {
            self.reload(Reload::Generation, "the rule for one of its columns has changed");
        }

        let exposed = exposed.iter().map(|index| &self.shape.columns[*index]);
        let exposed = Vec::from_iter(exposed.map(|column| {
            let origin = column.mark.as_ref().map(|mark| mark.name.as_str());
            (column.name.as_str(), origin.unwrap_or_default())
        }));
        Treated {
            exposure: exposure(&self.name.to_string(), &exposed, treatments.len()),
            treatments,
            secrets,
        }
    }

    /// Marks all columns of a table that has the rows of an excluded one, once they are known.
    fn mark_excluded_table(&mut self, common: &CommonSettings, is_copied: bool) {
        if common.filters.excludes_table(&self.name) {
            self.excluded_as = None;
        }
        let is_due = is_copied && self.is_known();
        if let Some(origin) = self
            .excluded_as
            .take_if(|_| is_due)
            .filter(|origin| *origin != self.name)
        {
            for column in &mut self.shape.columns {
                column.mark = Some(Mark::from_excluded_table(&origin));
            }
        }
    }

    fn apply_rules(
        &self,
        common: &CommonSettings,
        ruled: &TableId,
        is_selected: bool,
    ) -> (Vec<Treatment>, Vec<Ruling>) {
        let mut treatments = Vec::new();
        let mut rulings = Vec::new();
        for column in &self.shape.columns {
            // Apply only masks to a parent table that is not copied, because a user has no reason to name its columns
            // in `column.include.list`.
            let treatment = if is_selected || is_hidden(column) {
                Treatment::new(common, ruled, column)
            } else {
                Treatment::from_masks(common, ruled, column)
            };
            let name = format!("{ruled}.{}", column.name);
            rulings.push(Ruling {
                hiding: treatment.hiding(),
                is_allowed: common.filters.allows_column(&name),
                is_generated: !column.inputs.is_empty(),
                is_derived: false,
                name,
            });
            treatments.push(treatment);
        }

        // One pass is enough, because a generated column can use only the generated columns before it.
        for (index, column) in self.shape.columns.iter().enumerate() {
            let inputs = column.inputs.iter().filter_map(|name| self.shape.position(name));
            let input = inputs.map(|input| rulings[input].hiding).max();
            if rulings[index].derive(input.unwrap_or_default()) {
                treatments[index] = Treatment::Skip;
            }
        }
        (treatments, rulings)
    }
}
