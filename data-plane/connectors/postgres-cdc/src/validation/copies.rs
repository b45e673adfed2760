//! With `auto.backfill`, reports the tables that cannot be copied, and lists the copied tables and their types.

use std::collections::BTreeSet;

use towpath_cdc::auto_backfill::size_finding;
use towpath_cdc::validation::{MAX_LISTED, causes};
use towpath_connect::Result;
use towpath_postgres_wire::Connection;

use super::advice::first_listed;
use super::tables::Tables;
use super::{Findings, names};
use crate::catalog::survey::CatalogSnapshot;
use crate::debezium::auto_backfill::{Baseline, flaws};
use crate::settings::Settings;

const TABLES: &str = "table.include.list";

pub(super) async fn check(
    connection: &mut Connection,
    settings: &Settings,
    findings: &mut Findings,
) -> Result<()> {
    let survey = CatalogSnapshot::read(connection, settings).await?;
    // Include the size of a full read queue, because a migration can queue a read of every table. Each name is stored
    // with escaped quotes and a comma.
    let queue: usize = survey.tables.iter().map(|table| table.name.len() + 5).sum();
    if let Some(finding) = size_finding(Baseline::from_survey(&survey).stored_bytes() + queue) {
        findings.error(TABLES, format!("{}; {}", finding.message, finding.fix));
        return Ok(());
    }

    let flaws = survey.tables.iter().filter_map(|table| {
        // Ignore an identity flaw if a replica identity is configured, because the task may still set that one.
        let is_final = settings.replica_identity(&table.listed.id).is_none();
        let key_flaw =
            flaws::key_flaw(table).or_else(|| flaws::identity_flaw(&survey, table).filter(|_| is_final));
        let lacks_key = key_flaw.is_some();
        let flaw = key_flaw.or_else(|| flaws::layout_flaw(table, settings))?;
        Some((
            format!("the table {} cannot be copied: {flaw}", table.name),
            lacks_key,
        ))
    });
    for (flaw, lacks_key) in flaws.take(MAX_LISTED) {
        if lacks_key {
            findings.classify(causes::NO_RECORD_KEY, TABLES, &flaw);
        }
        findings.error(TABLES, flaw);
    }

    let listed: Vec<_> = survey.tables.iter().map(|table| table.listed.clone()).collect();
    let mut catalog = settings.new_catalog();
    let mut types = BTreeSet::new();
    for described in catalog.describe_tables(connection, &listed).await? {
        let id = &described.table.id;
        let columns = described.table.columns.iter();
        let columns = columns.filter(|column| settings.common.filters.admits_column(id, &column.name));
        types.extend(columns.map(|column| format!("{id}.{}", column.type_name.to_uppercase())));
    }

    findings.recommend(
        TABLES,
        survey.tables.into_iter().map(|table| table.name).collect(),
    );
    findings.recommend("datatype.propagate.source.type", types.into_iter().collect());
    Ok(())
}

/// Warns about row security policies, even if they do not apply to the connector's role.
pub(super) fn check_policies(tables: &Tables, findings: &mut Findings) {
    let protected = tables.matching(&|table| table.is_captured && table.has_policies);
    let (first, others) = protected.split_at(first_listed(&protected).len());
    for group in first.chunks(1).chain((!others.is_empty()).then_some(others)) {
        let message = format!(
            "the row-level security policies of {} are not copied, so every reader of the topic or the copy sees all \
             rows; restrict access to both, or exclude the table",
            names(group)
        );
        findings.validation_only(TABLES, message);
    }
}
