//! Checks the tables of an ordered copy, and prepares the copy. The checks report the tables that the task would
//! withhold, and the features that every copy lacks.
//!
//! The setup script is not sent as a warning, because names that contain a password are masked in messages.

mod dependencies;
mod digits;

use std::collections::{BTreeMap, BTreeSet};

use futures::{TryFutureExt, try_join};
use tokio::time::Instant;
use towpath_cdc::TextMask;
use towpath_cdc::auto_backfill::size_finding;
use towpath_cdc::validation::listed;
use towpath_connect::Result;
use towpath_connect::copy::ORDERED;
use towpath_connect::copy::check::{PostgresSchema, SetupScript, SourcePreparation, SourceSchema};
use towpath_copy::conditions::{PROBE_TIMEOUT, PROBES_DEADLINE};
use towpath_copy::keys::WHERE;
use towpath_copy::messages::{Type, TypeKind};
use towpath_copy::secret_columns;
use towpath_copy::translation::encode_definitions;
use towpath_postgres_wire::Connection;

use super::Findings;
use super::copies::check_policies;
use super::publication::Publication;
use super::script::Script;
use super::server::Server;
use crate::ordered::{Definitions, FlawKind, stored_bytes};
use crate::server::database::joined;
use crate::settings::{Creation, Settings};

const TABLES: &str = "table.include.list";
const FIX: &str = "run the SQL script that `kcctl replicate --ordered` prints";

/// What a copy lacks, and where to count it. `t` has the copied tables.
const OMITTED: [(&str, &str); 8] = [
    (
        "sequences",
        "pg_class WHERE relkind = 'S' AND relnamespace IN (SELECT relnamespace FROM t)",
    ),
    (
        "column defaults",
        "pg_attribute JOIN t ON t.oid = attrelid WHERE atthasdef AND attgenerated = '' AND NOT attisdropped",
    ),
    (
        "constraints",
        "pg_constraint JOIN t ON t.oid = conrelid WHERE contype IN ('c', 'f', 'u', 'x')",
    ),
    (
        "triggers",
        "pg_trigger JOIN t ON t.oid = tgrelid WHERE NOT tgisinternal",
    ),
    (
        "views",
        "pg_class WHERE relkind IN ('v', 'm') AND relnamespace IN (SELECT relnamespace FROM t)",
    ),
    (
        "foreign tables",
        "pg_class WHERE relkind = 'f' AND relnamespace IN (SELECT relnamespace FROM t)",
    ),
    ("large objects", "pg_largeobject_metadata"),
    (
        "row-level security policies",
        "pg_policy JOIN t ON t.oid = polrelid",
    ),
];

/// Checks the tables of an ordered copy. A table's flaw is only a warning, because the task copies the other tables,
/// and its configuration must stay editable.
pub(super) async fn check(
    connection: &mut Connection,
    server: &Server,
    publication: &Publication<'_>,
    definitions: &Definitions,
    fingerprint: Option<u32>,
    mut script: Script,
    findings: &mut Findings,
) -> Result<()> {
    if let Some(finding) = size_finding(stored_bytes(definitions)) {
        findings.error(TABLES, format!("{}; {}", finding.message, finding.fix));
    }
    let mut tables = Vec::from_iter(&definitions.tables);
    tables.sort_by_key(|&(_, definition)| &definition.surveyed.name);

    let is_owned = |oid: &u32| publication.tables.get(*oid).is_none_or(|table| table.is_owned);
    let is_managed = publication.settings.publication.creation == Creation::Filtered
        && publication
            .is_owned()
            .unwrap_or_else(|| definitions.tables.keys().all(is_owned));
    if publication.is_owned().is_none() && !is_managed {
        script.create_publication(publication.settings, connection.server_version());
    } else if publication.is_owned().is_none() && !server.can_create {
        let Server { role, database, .. } = server;
        let grant = format!("GRANT CREATE ON DATABASE {database} TO {role};");
        findings.validation_only(
            ORDERED,
            format!("the role {role} may not create a publication; run `{grant}`"),
        );
        script.grant(&grant);
    }

    let mut problems: BTreeMap<(String, &str), BTreeSet<String>> = BTreeMap::new();
    for &(oid, definition) in &tables {
        let mut flaws = Vec::from_iter(&definition.flaws);
        flaws.retain(|flaw| !(flaw.kind == FlawKind::Unpublished && is_managed && is_owned(oid)));
        script.add_table(&flaws);
        for flaw in flaws {
            let problem = match need(flaw.kind) {
                _ if flaw.statements.is_empty() => (flaw.reason.clone(), flaw.advice.as_str()),
                Some(need) => (format!("a copied table needs {need}"), FIX),
                None => (flaw.reason.clone(), FIX),
            };
            problems
                .entry(problem)
                .or_default()
                .insert(definition.surveyed.name.clone());
        }
    }
    for ((reason, fix), names) in problems {
        let names = listed(&Vec::from_iter(names));
        findings.validation_only(ORDERED, format!("{names} cannot be copied: {reason}; {fix}"));
    }

    check_conditions(definitions, publication.settings, findings);
    probe_conditions(connection, definitions, findings).await?;
    check_truncations(definitions, publication.settings, findings);
    check_policies(publication.tables, findings);

    let (omitted, schema) = try_join!(
        count_omitted(connection, definitions),
        read_schema(connection, definitions)
    )?;
    if !omitted.is_empty() {
        let message = format!("a copy is for reading, and lacks the source's {omitted}");
        findings.validation_only(TABLES, message);
    }
    publication.tables.check_copied_parents(findings);

    findings.set_preparation(SourcePreparation {
        script: SetupScript::from_template(&script.text()),
        schema,
        fingerprint,
        is_slot_idle: server.slot.as_ref().is_some_and(|slot| !slot.is_active),
        secret_columns: find_secret_columns(definitions, publication.settings),
        ..SourcePreparation::default()
    });

    let names = tables.iter().map(|(_, table)| table.surveyed.name.clone());
    findings.recommend(TABLES, names.collect());
    Ok(())
}

/// Describes a common flaw without naming a table, so that one warning can list all tables that have it.
fn need(kind: FlawKind) -> Option<&'static str> {
    match kind {
        FlawKind::Identity => Some("a full replica identity"),
        FlawKind::Unlogged => Some("to be logged"),
        FlawKind::Privilege => Some("to be readable for the connector's role"),
        FlawKind::Unpublished => Some("to be published by its owner"),
        FlawKind::RowSecurity | FlawKind::Publication | FlawKind::Unsupported => None,
    }
}

/// Checks that the row conditions name existing tables. A misspelled name is an error, because the intended table would
/// be copied whole.
fn check_conditions(definitions: &Definitions, settings: &Settings, findings: &mut Findings) {
    let names = definitions.tables.values().map(|table| &table.surveyed.listed.id);
    let names = Vec::from_iter(names.map(|id| (id.namespace.as_str(), id.name.as_str())));
    for message in settings.conditions.check_tables(&names) {
        findings.error(WHERE, message);
    }
}

fn find_secret_columns(definitions: &Definitions, settings: &Settings) -> Vec<String> {
    let tables = definitions.tables.values().map(|definition| &definition.table);
    secret_columns::find(tables, |table, column| {
        settings.common.exposes(&table.schema, &table.name, column)
    })
}

/// Looks for row conditions that match no row.
async fn probe_conditions(
    connection: &mut Connection,
    definitions: &Definitions,
    findings: &mut Findings,
) -> Result<()> {
    let deadline = Instant::now() + PROBES_DEADLINE;
    for definition in definitions.tables.values() {
        for probe in definition.condition_probes() {
            if Instant::now() >= deadline {
                return Ok(());
            }

            let sql = format!(
                "SET LOCAL statement_timeout = {}; {}",
                PROBE_TIMEOUT.as_millis(),
                probe.sql
            );
            let rows = match connection.query(&sql).await {
                Err(error) if error.code().is_some() => continue,
                outcome => outcome?,
            };
            if let Some(row) = rows.first() {
                let warning = probe.warning(&definition.surveyed.name, row.text(0).unwrap_or_default());
                findings.validation_only(WHERE, warning);
            }
        }
    }
    Ok(())
}

/// Names the columns whose values a truncation matches, but leaves whole.
fn check_truncations(definitions: &Definitions, settings: &Settings, findings: &mut Findings) {
    let is_cut =
        |copied: &Type| !copied.is_array && matches!(copied.kind(), TypeKind::Text | TypeKind::Binary);
    let mut exposed: BTreeMap<usize, Vec<String>> = BTreeMap::new();
    for definition in definitions.tables.values() {
        let id = &definition.surveyed.listed.id;
        for column in &definition.table.columns {
            if let Some(TextMask::Truncate(length)) = settings.common.text_mask(id, &column.name)
                && !column.r#type.as_ref().is_some_and(is_cut)
            {
                exposed
                    .entry(length)
                    .or_default()
                    .push(format!("{id}.{}", column.name));
            }
        }
    }

    for (length, names) in exposed {
        let message = format!(
            "the values of {} are not truncated, because this setting does not apply to their type; mask or exclude \
             the columns instead",
            listed(&names)
        );
        findings.validation_only(&format!("column.truncate.to.{length}.chars"), message);
    }
}

/// Lists how many of each [`OMITTED`] object the source has.
async fn count_omitted(connection: &Connection, definitions: &Definitions) -> Result<String> {
    let sql = format!(
        "WITH t AS (SELECT oid, relnamespace FROM pg_class WHERE oid = ANY ('{{{}}}')) SELECT {}",
        joined(definitions.tables.keys().map(u32::to_string)),
        joined(
            OMITTED
                .iter()
                .map(|(_, rows)| format!("(SELECT count(*) FROM {rows})"))
        )
    );

    let rows = connection.pipelined(&sql).await?;
    Ok(joined(OMITTED.iter().enumerate().filter_map(
        |(index, (what, _))| {
            let count = rows.first()?.text(index).filter(|count| *count != "0")?;
            Some(format!("{what} ({count})"))
        },
    )))
}

async fn read_schema(connection: &Connection, definitions: &Definitions) -> Result<SourceSchema> {
    let collation = "SELECT datcollate FROM pg_database WHERE datname = current_database()";
    let (rows, index_extensions) = try_join!(
        connection.pipelined(collation).err_into(),
        dependencies::read_index_extensions(connection, definitions),
    )?;
    let default_collation = rows.first().and_then(|row| row.text(0)).unwrap_or_default();

    let tables = digits::sampled_tables(connection, definitions).await?;
    let names = tables.iter().filter_map(|table| table.name.clone());
    let postgres = PostgresSchema {
        tables: names.map(|name| (name.schema, name.name)).collect(),
        type_extensions: dependencies::type_extensions(definitions),
        index_extensions,
        collations: dependencies::collations(definitions),
        default_collation: default_collation.to_owned(),
    };
    Ok(SourceSchema {
        definitions: Some(encode_definitions("postgresql", &tables)),
        postgres: Some(postgres),
    })
}
