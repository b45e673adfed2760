//! Binds a table's row condition to its columns, and prints it for PostgreSQL.

use std::collections::HashMap;

use towpath_connect::sql::postgres::quote_identifier;
use towpath_copy::conditions::{Conditions, Dialect, Operand, OperandType, Probe};
use towpath_postgres_wire::quote_literal;

use super::types::{Member, Types};
use super::{Definition, Flaw, FlawKind, oid_of};
use crate::catalog::fingerprint::EXCLUDED;

/// The treatment of an excluded column that a condition tests. Like a copied column, it must be readable and published,
/// and a change of its type or labels reloads the table.
const ONLY_TESTED: u64 = 2;

const DIALECT: Dialect = Dialect {
    quote_identifier,
    quote_literal,
    exact_text: |column| format!("{column}::pg_catalog.text COLLATE pg_catalog.\"C\""),
    // Avoid `IS NULL`, which would also match a composite value whose fields are all null.
    is_null: "IS NOT DISTINCT FROM NULL",
    exact_times: (str::to_owned, quote_literal),
    has_backslash_escapes: false,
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
        let collation = |column: &str| types.collation(members.iter().find(|member| member.name == column)?);
        let conditions = conditions.with_collations(&name.name, collation);
        let Some(filter) = conditions.filter(&name.namespace, &name.name, operands) else {
            return;
        };

        for (id, attribute) in (1..).zip(attributes) {
            if attribute.column.treatment == EXCLUDED && filter.tests_column(id) {
                attribute.column.treatment = ONLY_TESTED;
            }
        }
        self.table.condition = filter.id();
        self.filter = Some(filter);
    }

    /// Returns a flaw if the row condition tests a column that has a default. For an old row that predates the column,
    /// some server versions log null instead of the default. A row that is deleted or stops matching the condition
    /// would then stay in the copy.
    pub(super) fn default_flaw(&self, columns: &HashMap<u32, Vec<Member>>, version: u32) -> Option<Flaw> {
        let filter = self.filter.as_ref()?;
        let has_old_rows = self
            .surveyed
            .relations()
            .any(|relation| relation.has_full_identity);
        if !has_old_rows || !matches!(version, 150_000..150_006 | 160_000..160_002) {
            return None;
        }

        let fills: Vec<_> = self
            .surveyed
            .relations()
            .filter_map(|relation| columns.get(&oid_of(relation)))
            .flatten()
            .filter(|member| member.fill.is_some())
            .collect();
        let column = columns.get(&self.surveyed.listed.oid)?.iter().find(|member| {
            filter.tests_column(member.id) && fills.iter().any(|filled| filled.name == member.name)
        })?;

        Some(Flaw::with_advice(
            FlawKind::Unsupported,
            format!(
                "its row condition tests column \"{}\", whose default this server version omits from the log",
                column.name
            ),
            "update PostgreSQL to at least 15.6 or 16.2",
        ))
    }

    pub(crate) fn condition_probes(&self) -> Vec<Probe> {
        let filter = self.filter.iter();
        filter
            .flat_map(|filter| filter.probes(&DIALECT, &self.relation_sql()))
            .collect()
    }

    /// The SQL condition for the copied rows.
    pub(crate) fn condition(&self) -> String {
        self.filter
            .as_ref()
            .map_or_else(|| "true".to_owned(), |filter| filter.sql(&DIALECT))
    }
}
