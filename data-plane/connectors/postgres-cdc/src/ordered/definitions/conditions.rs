//! Binds a table's row condition to its columns, and prints it for PostgreSQL.

use towpath_copy::conditions::{Conditions, Dialect, Operand, OperandType};
use towpath_postgres_wire::{quote_identifier, quote_literal};

use super::Definition;
use super::types::{Member, Types};
use crate::auto_backfill::fingerprint::EXCLUDED;

/// The treatment of an excluded column that a condition tests. Like a copied column, it must be readable and published,
/// and a change of its type or labels reloads the table.
const ONLY_TESTED: u64 = 2;

const DIALECT: Dialect = Dialect {
    quote_identifier,
    quote_literal,
    exact_text: |column| format!("{column}::pg_catalog.text COLLATE pg_catalog.\"C\""),
    // `IS NULL` would also match a composite value whose fields are all null.
    is_null: "IS NOT DISTINCT FROM NULL",
};

impl Definition {
    pub(super) fn add_filter(&mut self, conditions: &Conditions, members: &[Member], types: &Types) {
        let attributes = &mut self.surveyed.own.attributes;
        let columns = members
            .iter()
            .zip(&*attributes)
            .filter(|(_, attribute)| !attribute.column.is_dropped());
        let operands = columns.map(|(member, attribute)| Operand {
            id: member.id,
            name: &member.name,
            r#type: if attribute.is_generated {
                OperandType::Generated
            } else {
                types.operand_type(member.type_oid).unwrap_or(OperandType::Other)
            },
        });
        let name = &self.surveyed.listed.id;
        let Some(filter) = conditions.filter(&name.namespace, &name.name, operands) else {
            return;
        };
        for (id, attribute) in (1..).zip(attributes) {
            if attribute.column.treatment == EXCLUDED && filter.tests_column(id) {
                attribute.column.treatment = ONLY_TESTED;
            }
        }
        self.filter = Some(filter);
    }

    /// The SQL condition for the copied rows.
    pub(crate) fn condition(&self) -> String {
        self.filter
            .as_ref()
            .map_or_else(|| "true".to_owned(), |filter| filter.sql(&DIALECT))
    }
}
