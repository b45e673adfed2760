//! Recognizes the tables that can have another table's hidden data, such as a backup or a migration's shadow table.
//! No log says where a table's rows came from, so this compares the names of tables and columns.
//!
//! Hidden data is *lost* if its table or column has disappeared from its name between two reads of the catalog. It may
//! have had any name meanwhile, so a table that has appeared in that time is suspected unless it is clearly unrelated.

mod names;

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use self::names::{is_named_after, is_replacement};
pub use self::names::{keeps_exclusion, stems};
use crate::keys::shell_word;
use crate::messages::{Problem, Secrets, Table};

/// How many dropped tables a source remembers, so that it recognizes a recreated one.
pub const MAX_DEPARTED: usize = 64;
/// A table with fewer columns is too often a part of an unrelated one.
const MIN_DISTINCTIVE_COLUMNS: usize = 3;

/// The names of a table and of all its columns, including the hidden ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Outline {
    schema: String,
    table: String,
    columns: Vec<String>,
    /// A hash of each column's type, or nothing if the types are unknown.
    types: Vec<u64>,
}

impl Outline {
    pub fn new(schema: &str, table: &str, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            schema: schema.to_owned(),
            table: table.to_owned(),
            columns: columns.into_iter().map(Into::into).collect(),
            types: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_types(mut self, types: impl IntoIterator<Item = impl Hash>) -> Self {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        self.types = types.into_iter().map(|one| hasher.hash_one(one)).collect();
        self
    }

    pub(crate) fn from_table(table: &Table) -> Self {
        let name = table.name.clone().unwrap_or_default();
        let hidden = table.secrets.iter().flat_map(|secrets| &secrets.hidden);
        let copied = table.columns.iter().map(|column| &column.name);
        let mut outline = Self::new(&name.schema, &name.name, copied.chain(hidden));
        outline.columns.sort();
        outline.columns.dedup();
        outline
    }

    pub fn columns(&self) -> &[String] {
        &self.columns
    }

    /// Returns the indexes of the columns that can have the values of a column of `original`.
    pub fn receivers(&self, original: &Self, column: &str) -> Vec<usize> {
        let is_namesake = self.is_namesake(original);
        if let Some(index) = self.position(column) {
            let is_similar = is_namesake || 2 * self.count_shared(original) > self.columns.len();
            return Vec::from_iter(is_similar.then_some(index));
        }

        // A migration may have renamed the column to any that the original lacks.
        if !is_namesake
            || self.schema != original.schema
            || 2 * self.count_shared(original) < self.columns.len()
        {
            return Vec::new();
        }
        self.own_columns(original)
    }

    /// Like [`Self::receivers`], for a lost column.
    pub fn receivers_of_lost(&self, original: &Self, column: &str) -> Vec<usize> {
        match self.position(column) {
            Some(index) => vec![index],
            None if self.is_unrelated(original) => Vec::new(),
            None => self.own_columns(original),
        }
    }

    /// Whether the table's name, its columns' names and their types all show that it lacks the data of a lost table.
    pub fn is_unrelated(&self, original: &Self) -> bool {
        let shared = self.count_shared(original);
        !self.is_namesake(original)
            && 2 * shared < self.columns.len()
            && 2 * shared <= original.columns.len()
            && !self.types.starts_with(&original.types)
    }

    /// Whether the table looks like a backup of an excluded one, and shares a column with it that is not common.
    /// `orders` is no backup of `orders_audit`, which is named after it.
    pub fn is_backup_of(&self, excluded: &Self, is_common: impl Fn(&str) -> bool) -> bool {
        let mut shared = self.columns.iter().filter(|own| excluded.position(own).is_some());
        self.has_columns_of(excluded)
            && !excluded.table.contains(&self.table)
            && !shared.all(|column| is_common(column))
    }

    /// Whether the table can have the rows of `original`, whose row condition reads the `tested` columns.
    pub fn may_have_rows_of(&self, original: &Self, tested: &[String]) -> bool {
        if self.is_namesake(original) {
            return 2 * self.count_shared(original) >= self.columns.len();
        }
        !tested.is_empty()
            && tested.iter().all(|column| self.position(column).is_some())
            && self.has_columns_of(original)
    }

    /// Whether the table can be a backup of `original`, all of whose columns are hidden because it has the rows of an
    /// excluded table. Sharing some of them, such as `id`, is no evidence.
    pub fn may_be_copy_of(&self, original: &Self, is_lost: bool) -> bool {
        self.is_namesake(original)
            || self.has_columns_of(original)
            || (is_lost && !self.is_unrelated(original))
    }

    /// Whether the table is a replacement or a partition of `model`, which explains its resemblance to `original`.
    pub fn is_modeled_on(&self, model: &Self, original: &Self) -> bool {
        let shared = self.count_shared(model);
        let mut suspicious = self.columns.iter().filter(|own| original.position(own).is_some());
        if model.table == original.table
            || 2 * shared <= self.columns.len()
            || !suspicious.all(|column| model.position(column).is_some())
        {
            return false;
        }

        if self.is_namesake(original) {
            return self.replaces(model);
        }
        let suffix = self.table.strip_prefix(&model.table);
        let is_named_like_partition =
            suffix.is_some_and(|suffix| suffix.starts_with('_')) && !self.table.contains(&original.table);
        self.is_namesake(model)
            || (shared == model.columns.len()
                && (is_named_like_partition || shared > self.count_shared(original)))
    }

    /// Whether the table is `model` after it was recreated, or is the shadow table that will take its name.
    pub fn replaces(&self, model: &Self) -> bool {
        self.schema == model.schema
            && is_replacement(&self.table, &model.table)
            && 2 * self.count_shared(model) > self.columns.len()
    }

    /// Whether the table has only columns of `original`, or all of them and a few more, such as the time of a backup.
    fn has_columns_of(&self, original: &Self) -> bool {
        let shared = self.count_shared(original);
        shared == self.columns.len()
            || (shared == original.columns.len()
                && shared >= MIN_DISTINCTIVE_COLUMNS
                && 2 * shared > self.columns.len())
    }

    /// The indexes of the columns that `original` lacks.
    fn own_columns(&self, original: &Self) -> Vec<usize> {
        let is_own = |index: &usize| original.position(&self.columns[*index]).is_none();
        (0..self.columns.len()).filter(is_own).collect()
    }

    fn is_namesake(&self, original: &Self) -> bool {
        is_named_after(&self.table, &original.table)
    }

    fn position(&self, column: &str) -> Option<usize> {
        self.columns
            .iter()
            .position(|own| own.eq_ignore_ascii_case(column))
    }

    fn count_shared(&self, other: &Self) -> usize {
        let shared = self.columns.iter().filter(|own| other.position(own).is_some());
        shared.count()
    }
}

impl Secrets {
    /// Returns `None` if there is nothing to store, so that the definition of an ordinary table stays small.
    pub fn into_option(self) -> Option<Self> {
        (self != Self::default()).then_some(self)
    }
}

/// Returns why a table is withheld, if it has exposed columns. Each is given as its name, and as the qualified name
/// under which its values were hidden, which can be empty.
pub fn exposure(table: &str, exposed: &[(&str, &str)], column_count: usize) -> Option<Problem> {
    let origin = match exposed.first()? {
        (_, "") => "a masked or excluded column".to_owned(),
        (_, name) => format!("the hidden `{name}`"),
    };
    let columns = exposed.iter().map(|(column, _)| *column);
    Some(Problem::new(
        format!("it can have values of {origin} under a name that no rule hides"),
        advice(table, &Vec::from_iter(columns), column_count),
    ))
}

/// Names the choices for the columns that no rule hides or allows.
pub(crate) fn advice(table: &str, columns: &[&str], column_count: usize) -> String {
    let columns = if columns.len() == column_count {
        &["*"]
    } else {
        columns
    };
    let globs: Vec<_> = columns.iter().map(|column| format!("{table}.{column}")).collect();
    let globs = globs.join(",");
    format!(
        "hide `{globs}` with `--exclude-columns` or `--mask`, or exclude the table; to copy the values, add `--mask {}` \
         (a connector's `column.mask.none`)",
        shell_word(&format!("{globs}=none"))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `SCHEMA TABLE COLUMN...`.
    fn outline(text: &str) -> Outline {
        let words: Vec<_> = text.split(' ').collect();
        Outline::new(words[0], words[1], words[2..].iter().copied())
    }

    #[test]
    fn backups_and_shadow_tables_receive_a_hidden_column() {
        let users = outline("s users id name email");
        for (table, expected) in [
            ("s saved id email", &[1][..]),
            ("s saved id name Email at", &[2]),
            ("s users_2027 email a b c", &[0]),
            ("backup users email a b c", &[0]),
            ("s users_new id name mail age", &[2, 3]),
            ("s users id mail", &[1]),
            ("s invitations id email token sender", &[]),
            ("s users_roles id role", &[]),
            ("s users_old id name", &[]),
            ("other users id name role", &[]),
        ] {
            assert_eq!(outline(table).receivers(&users, "email"), expected, "{table}");
        }
    }

    #[test]
    fn lost_column_can_be_in_any_table_that_is_not_unrelated() {
        let users = outline("s users id name email").with_types([1, 2, 2]);
        for (table, types, expected) in [
            ("s invitations id email token sender", &[1, 3, 3, 3][..], &[1][..]),
            ("s saved id mail", &[1, 2], &[1]),
            ("s saved a id name mail b", &[3, 1, 2, 2, 3], &[0, 3, 4]),
            ("other users_old a b", &[3, 3], &[0, 1]),
            ("s people key title mail age", &[1, 2, 2, 1], &[0, 1, 2, 3]),
            ("s orders id total status", &[1, 4, 2], &[]),
            ("s names id name", &[1, 2], &[]),
        ] {
            let found = outline(table).with_types(types);
            assert_eq!(found.receivers_of_lost(&users, "email"), expected, "{table}");
        }
    }

    #[test]
    fn backup_of_an_excluded_table_has_its_columns_including_an_uncommon_one() {
        let excluded = outline("s keys_audit id token at");
        for (table, expected) in [
            ("s saved id token", true),
            ("s saved id token at saved_at", true),
            ("s visits id at", false),
            ("s invitations id token sender", false),
            ("s keys id token", false),
        ] {
            let found = outline(table).is_backup_of(&excluded, |column| ["id", "at"].contains(&column));
            assert_eq!(found, expected, "{table}");
        }
    }

    #[test]
    fn backups_can_have_filtered_rows() {
        let orders = outline("s orders id status total");
        for (table, expected) in [
            ("s saved id status", true),
            ("s orders_bak id total at", true),
            ("s totals id total", false),
            ("s orders_backup_jan id status total at", true),
            ("s saved id status total at", true),
            ("s jobs id status name", false),
        ] {
            let found = outline(table).may_have_rows_of(&orders, &["status".to_owned()]);
            assert_eq!(found, expected, "{table}");
        }
    }

    #[test]
    fn replacement_or_partition_is_modeled_on_its_own_table() {
        let users = outline("s users id name email at");
        for (table, model, expected) in [
            (
                "s _products_new id name price at",
                "s products id name price at",
                true,
            ),
            ("s p2 id name price at", "s products id name price at", true),
            ("s brands id name", "s brands id name", true),
            ("s brands_p2 id name", "s brands id name", true),
            ("s _users2_new id name", "s users2 id name", true),
            ("s saved id name", "s brands id name", false),
            ("s brands id name email", "s brands id name", false),
            ("s users_bak_2 id name", "s users_bak id name", false),
            ("s users_new id name", "s users id name", false),
        ] {
            assert_eq!(
                outline(table).is_modeled_on(&outline(model), &users),
                expected,
                "{table}"
            );
        }
    }
}
