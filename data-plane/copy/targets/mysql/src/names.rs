//! The names of the sink's tables and locks, and the comments that identify its tables. This module runs no SQL.

use towpath_copy::sink::{Place, Role};
use towpath_sql_target::names::{PREFIX, digest, present, suffixed};

use crate::sql::{literal, quoted};

/// The maximum length of the state table's name. It leaves room to append a digest within MySQL's limit of 64
/// characters.
const MAX_OWN_CHARS: usize = 54;

/// Derives every name from the state table's name and the database, which never change. So a later task finds the
/// objects of an earlier one, and other sinks do not.
#[derive(Debug)]
pub(super) struct Names {
    database: String,
    state_table: String,
}

impl Names {
    pub(super) fn new(schema: &str, database: &str) -> Self {
        Self {
            database: database.to_owned(),
            state_table: state_table_name(schema),
        }
    }

    pub(super) fn database(&self) -> &str {
        &self.database
    }

    pub(super) fn state_table(&self) -> &str {
        &self.state_table
    }

    pub(super) fn quoted_state_table(&self) -> String {
        quoted(&self.state_table)
    }

    /// The name prefix of this sink's staging tables and replaced tables.
    pub(super) fn scratch_prefix(&self) -> String {
        format!("{PREFIX}{}_", digest(&self.state_table))
    }

    pub(super) fn name_of(&self, place: &Place) -> String {
        match place.role {
            Role::Visible => present(&place.definition.name).name.clone(),
            Role::Staging => self.staging_name(place.number),
        }
    }

    pub(super) fn staging_name(&self, number: u64) -> String {
        format!("{}{number}", self.scratch_prefix())
    }

    pub(super) fn names_of(&self, places: &[&Place]) -> Vec<String> {
        places.iter().map(|place| self.name_of(place)).collect()
    }

    pub(super) fn table(&self, place: &Place) -> String {
        quoted(&self.name_of(place))
    }

    /// Qualifies a name with the database, for SQL that error messages suggest to the user.
    pub(super) fn qualified(&self, name: &str) -> String {
        format!("{}.{}", quoted(&self.database), quoted(name))
    }

    /// The start of the ownership comment. It includes a digest of the table's name, so that a user's `CREATE TABLE …
    /// LIKE`, which copies the comment, does not produce a table that the sink would claim.
    pub(super) fn comment_start(&self, name: &str) -> String {
        format!(
            "Copied by Towpath, whose state is in table {}: {} ",
            self.state_table,
            digest(name)
        )
    }

    pub(super) fn comment(&self, number: u64, name: &str) -> String {
        format!("{}{number}", self.comment_start(name))
    }

    /// Returns the `COMMENT` option that identifies the table `name` as owned by the sink.
    pub(super) fn ownership(&self, number: u64, name: &str) -> String {
        format!("COMMENT = {}", literal(&self.comment(number, name)))
    }

    pub(super) fn lock_name(&self) -> String {
        literal(&format!("{}_{}", self.state_table, digest(&self.database)))
    }

    pub(super) fn job_lock_name(&self) -> String {
        self.helper_lock_name("job")
    }

    pub(super) fn gate_lock_name(&self) -> String {
        self.helper_lock_name("gate")
    }

    fn helper_lock_name(&self, purpose: &str) -> String {
        literal(&format!(
            "{PREFIX}{purpose}_{}_{}",
            digest(&self.state_table),
            digest(&self.database)
        ))
    }

    pub(super) fn journal_table(&self) -> String {
        format!("{PREFIX}journal_{}", digest(&self.state_table))
    }

    pub(super) fn rename_advice(&self, name: &str) -> String {
        let [from, to] = [name, &suffixed(name, "_old")].map(|name| self.qualified(name));
        format!("RENAME TABLE {from} TO {to}")
    }
}

/// Returns the state table's name. Different sinks get different names, even on a case-insensitive server.
fn state_table_name(schema: &str) -> String {
    let plain = schema
        .chars()
        .filter(|c| matches!(c, 'a'..='z' | '0'..='9' | '_' | '-'));
    match String::from_iter(plain.take(MAX_OWN_CHARS)) {
        plain if plain == schema => plain,
        plain => format!("{plain}_{}", digest(schema)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sinks_whose_names_differ_only_by_case_have_different_state_tables() {
        let [lower, upper] = ["_towpath_shop", "_towpath_Shop"].map(|schema| Names::new(schema, "db"));

        assert_ne!(
            lower.state_table().to_lowercase(),
            upper.state_table().to_lowercase()
        );
    }

    #[test]
    fn locks_differ_between_databases() {
        let [one, other] = ["one", "other"].map(|database| Names::new("_towpath_shop", database));

        assert_ne!(one.lock_name(), other.lock_name());
        assert_ne!(one.job_lock_name(), other.job_lock_name());
    }
}
