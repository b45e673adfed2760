//! Binds a table's row condition to its columns, and prints it for MySQL.

use std::sync::Arc;

use towpath_cdc::TableId;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::conditions::{Collation, Conditions, Dialect, Filter, Operand, OperandType, Probe};
use towpath_mysql_ddl::shape::{ColumnType, charset_of};
use towpath_mysql_wire::{Charset, quote_literal};

use super::definition::View;
use super::foldings::{family, pads};
use super::schedule::Mentioned;
use super::server::{CatalogSnapshot, Shown};
use super::state::Entry;
use super::tables::Tables;
use super::{Definition, Reload};
use crate::server::sql::quoted;

/// The collation families without the rules of a language, besides `uca1400_ai_ci` and its variants.
const NEUTRAL_FAMILIES: [&str; 9] = [
    "0900_ai_ci",
    "0900_as_ci",
    "0900_as_cs",
    "bin",
    "general_ci",
    "general_cs",
    "general_mysql500_ci",
    "unicode_520_ci",
    "unicode_ci",
];

const DIALECT: Dialect = Dialect {
    quote_identifier,
    quote_literal,
    exact_text: |column| format!("CAST(CONVERT({column} USING utf8mb4) AS BINARY)"),
    // Avoid `IS NULL`, which would also match a zero date in a `NOT NULL` column.
    is_null: "<=> NULL",
    // Compare times as numbers such as 20260131120000.5, because the server would otherwise round a constant to the
    // column's precision, or reject one outside its range.
    exact_times: (
        |column| format!("{column} + 0"),
        |time| time.trim_end_matches("+00").replace(['-', ' ', ':'], ""),
    ),
    has_backslash_escapes: true,
};

impl Definition {
    /// The SQL condition for the copied rows, unless all are copied.
    pub(crate) fn condition(&self) -> Option<String> {
        Some(self.view.filter.as_ref()?.sql(&DIALECT))
    }

    pub(crate) fn condition_probes(&self) -> Vec<Probe> {
        let filter = self.view.filter.iter();
        filter
            .flat_map(|filter| filter.probes(&DIALECT, &quoted(&self.name)))
            .collect()
    }
}

impl Entry {
    pub(super) fn filter(&self) -> Option<&Filter> {
        self.view.as_ref()?.filter.as_ref()
    }

    /// Adds the table's row condition to a new view. For a shadow table, `original` is the table whose rule applies.
    pub(super) fn add_filter(
        &mut self,
        view: &mut View,
        conditions: &Conditions,
        original: Option<&TableId>,
    ) {
        let operands = self.shape.columns.iter().map(|column| Operand {
            id: column.id,
            name: &column.name,
            r#type: operand_type(&column.r#type),
        });
        let name = original.unwrap_or(&self.name);
        let conditions =
            conditions.with_collations(&name.name, |column| collation(&self.shape.column(column)?.r#type));
        let filter = conditions.filter(&name.namespace, &name.name, operands);
        let columns = &self.shape.columns;
        view.filter = filter.map(|filter| {
            filter
                .refusing_zero_dates(|at| !columns[at].is_nullable)
                .refusing_foreign_characters(|at, character| {
                    let charset = Charset::named(charset_of(&columns[at].r#type.collation));
                    charset.is_none_or(|charset| charset.can_encode(character))
                })
        });
        view.table.condition = view.filter.as_ref().map_or(0, Filter::id);

        let mut mark = self.condition;
        let escape = conditions.update_mark(&mut mark, view.filter.as_ref(), &name.namespace, &name.name);
        if mark != self.condition {
            // A muted table keeps its mark, for the renames and backups that the stream has yet to pass.
            self.is_muted |= mark.is_none();
            self.condition = mark.or(self.condition);
            self.reload(Reload::Generation, "its row condition has changed");
        }
        if let Some(filter) = view.filter.as_ref().filter(|filter| filter.problem().is_none()) {
            let tested = self
                .shape
                .columns
                .iter()
                .filter(|column| filter.tests_column(column.id));
            self.tested = tested.map(|column| column.name.clone()).collect();
        }

        if let Some(problem) = escape.or_else(|| view.filter.as_ref()?.problem().cloned()) {
            view.table.withheld = Some(problem);
        }

        if self.condition.is_some() {
            let secrets = view.table.secrets.get_or_insert_default();
            secrets.has_hidden_rows = true;
            secrets.tested.clone_from(&self.tested);
        }
    }
}

/// Passes a vanished table's row condition on to every new table. If a filtered table has vanished without a logged
/// statement, as in a gap of the binlog, it may have been renamed to any table that has appeared without a logged
/// statement.
pub(super) fn mark_possible_renames(tables: &mut Tables, survey: &CatalogSnapshot, mentioned: &Mentioned) {
    let mut missing = survey
        .tables
        .iter()
        .filter(|(name, shown)| matches!(shown, Shown::Missing) && !mentioned.has_table(&tables.key(name)));
    let Some(mark) =
        missing.find_map(|(name, _)| tables.entry(name).filter(|entry| entry.has_columns())?.condition)
    else {
        return;
    };

    for (name, shown) in &survey.tables {
        if !matches!(shown, Shown::Missing)
            && !tables.entry(name).is_some_and(Entry::has_columns)
            && let Some(entry) = tables.touch(name)
        {
            entry.condition.get_or_insert(mark);
        }
    }
}

/// Unmutes and reloads the muted tables. Call this once the stream has passed every rename that happened before this
/// run was configured.
pub(super) fn unmute_tables(tables: &mut Tables) {
    if !tables.entries().values().any(|entry| entry.is_muted) {
        return;
    }

    let scope = Arc::clone(tables.scope());
    for entry in tables.entries_mut().values_mut().filter(|entry| entry.is_muted) {
        entry.is_muted = false;
        let view = entry.view.take();
        let filter = view.as_ref().and_then(|view| view.filter.as_ref());
        let TableId { namespace, name } = &entry.name;
        scope
            .settings
            .conditions
            .update_mark(&mut entry.condition, filter, namespace, name);
        entry.reload(
            Reload::Generation,
            "its row condition or a column rule was removed",
        );
    }
}

fn operand_type(column: &ColumnType) -> OperandType {
    match column.name.as_str() {
        "tinyint" | "bit" => OperandType::Flag,
        "decimal" => OperandType::Decimal,
        "date" => OperandType::Date,
        "datetime" => OperandType::Timestamp,
        "timestamp" => OperandType::Instant,
        "uuid" => OperandType::Uuid,
        // Add the empty label, because without strict mode an invalid value is stored as that label.
        "enum" => OperandType::Labels([&column.labels[..], &[String::new()]].concat()),
        // In a NO PAD collation, a `CHAR` is read without trailing spaces, but those of a constant count.
        "char" if pads(&column.collation) => OperandType::PaddedText,
        _ if !column.collation.is_empty() => OperandType::Text,
        _ if column.integer_bytes().is_some() => OperandType::Integer,
        _ => OperandType::Other,
    }
}

/// Returns how a row condition compares a column's text, or `None` if only identical values are equal.
fn collation(column: &ColumnType) -> Option<Collation> {
    let name = column.collation.as_str();
    let family = family(name);
    let ignores_padding = !name.contains("_nopad_") && column.name != "char";
    if family.is_empty() || family == "0900_bin" || (family == "bin" && !ignores_padding) {
        return None;
    }

    let charset = charset_of(name);
    let is_neutral = NEUTRAL_FAMILIES.contains(&family.as_str())
        || matches!(
            family.strip_prefix("uca1400_"),
            Some("ai_ci" | "ai_cs" | "as_ci" | "as_cs")
        );
    let is_common = charset.starts_with("utf") || matches!(charset, "ascii" | "latin1");
    let conversion = format!(
        " USING {}) COLLATE {}",
        quote_identifier(charset),
        quote_identifier(name)
    );
    Some(Collation {
        sql: ["CONVERT(".to_owned(), conversion],
        distinguishes_ascii: (is_neutral && is_common) || name == "latin1_swedish_ci",
    })
}
