//! Checks the tables of an ordered copy, and prepares the copy. The checks report the tables that the task would
//! withhold, and the features that every copy lacks.

mod conditions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use towpath_cdc::auto_backfill::size_finding;
use towpath_cdc::validation::listed;
use towpath_cdc::{TableId, TextMask};
use towpath_connect::copy::check::{SetupScript, SourcePreparation, SourceSchema};
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::adoption;
use towpath_copy::keys::{ORDERED, WHERE};
use towpath_copy::messages::{Type, TypeKind};
use towpath_copy::secret_columns;
use towpath_copy::translation::encode_definitions;
use towpath_mysql_wire::{Error, Flavor};

use self::conditions::probe_conditions;
use super::connect::identity;
use super::schema::Schema;
use crate::catalog::hidden::{ANY_TABLE, candidates, included};
use crate::catalog::tables::table_id;
use crate::catalog::validation::FormatChecks;
use crate::catalog::validation::tables::expressions;
use crate::server::codes::is_denied;
use crate::server::sql::{quoted, text};
use crate::server::validation::hosting::Hosting;
use crate::server::validation::privileges::Account;
use crate::server::validation::{Checker, Purpose, Script, USER};
use crate::settings::Locking;

const TABLES: &str = "table.include.list";
const FIX: &str = "run the SQL script that `kcctl replicate --ordered` prints";
const HEADER: &str = "-- Prepares the source of an ordered copy. Run it in the source as an administrator.";
const FOOTER: &str = "-- End of script";
/// Words of `SHOW CREATE TABLE` for attributes that the stream does not carry, and what a copy lacks as a result.
const LOST_ATTRIBUTES: [(&str, &str); 3] = [
    (
        " WITH PARSER `",
        "its full-text parser, so `MATCH` can miss rows; run such searches in the source",
    ),
    (
        "/*!80003 SRID ",
        "the `SRID` attribute, so MySQL does not use the copy's spatial indexes; values keep their SRID",
    ),
    (" unsigned zerofill", "`ZEROFILL`; use `LPAD` for leading zeros"),
];

pub(crate) struct OrderedChecks;

#[async_trait]
impl FormatChecks for OrderedChecks {
    async fn check_tables(
        &self,
        checker: &mut Checker<'_>,
        tables: &BTreeSet<TableId>,
        account: &Account,
        _hosting: Hosting,
    ) -> Result<(), Error> {
        check_tables(checker, tables, account).await
    }
}

/// Checks the tables of an ordered copy. A table's problem is only a warning, because the task copies the other
/// tables.
async fn check_tables(
    checker: &mut Checker<'_>,
    tables: &BTreeSet<TableId>,
    account: &Account,
) -> Result<(), Error> {
    if checker.check_table_expressions(tables) {
        let rows = checker.describe(tables, "column_name", "columns").await?;
        let columns = Vec::from_iter(
            rows.iter()
                .map(|row| format!("{}.{}", table_id(row), text(row, 2))),
        );
        expressions(checker.settings, checker.config).check_columns(&columns, checker.findings);
    }
    checker.check_visibility(tables, account);

    // Skip the rest except during validation, because the task reads the definitions itself.
    if checker.purpose != Purpose::Validation {
        return Ok(());
    }

    let settings = Arc::new(checker.settings.clone());
    let schema = Box::pin(Schema::current(checker.connection, &settings, checker.config)).await;
    let mut schema = schema.map_err(|error| Error::transient(error.message().to_owned()))?;
    if let Some(finding) = size_finding(schema.stored().len()) {
        checker
            .findings
            .error(TABLES, format!("{}; {}", finding.message, finding.fix));
    }
    let unreadable = check_reading(checker, &schema, tables).await?;
    check_table_locks(checker, &schema, &unreadable, account).await?;
    check_definitions(checker, &schema);
    check_conditions(checker, &schema);
    probe_conditions(checker, &schema).await?;
    check_lost_attributes(checker, &schema).await?;

    let user = format!(
        "'{}'@",
        checker
            .config
            .get(USER)
            .unwrap_or_default()
            .trim()
            .replace('\'', "''")
    );
    let account = account.quoted.strip_prefix(&user).map_or_else(
        || account.quoted.clone(),
        |host| format!("{}@{host}", SetupScript::USER),
    );
    let engine = if checker.connection.flavor() == Flavor::MariaDb {
        "mariadb"
    } else {
        "mysql"
    };
    let definitions = encode_definitions(
        engine,
        schema
            .definitions()
            .map(|definition| &definition.table)
            .filter(|table| table.withheld.is_none()),
    );
    let server = identity(checker.connection).await?;
    checker.findings.set_preparation(SourcePreparation {
        script: SetupScript::from_template(&script_text(&checker.script, &account)),
        schema: SourceSchema {
            definitions: Some(definitions),
            postgres: None,
        },
        fingerprint: Some(adoption::fingerprint(&server, &checker.settings.connection)),
        is_slot_idle: false,
        secret_columns: secret_columns::find(
            schema.definitions().map(|definition| &definition.table),
            |table, column| settings.common.exposes(&table.schema, &table.name, column),
        ),
        ..SourcePreparation::default()
    });

    checker.findings.recommend(
        TABLES,
        schema.copied().map(|(_, name)| name.to_string()).collect(),
    );
    Ok(())
}

/// Returns the names that the user may not read. The server does not list some of them, but it checks the privilege
/// for any name in a query.
async fn check_reading(
    checker: &mut Checker<'_>,
    schema: &Schema,
    visible: &BTreeSet<TableId>,
) -> Result<BTreeSet<TableId>, Error> {
    let mut hidden = candidates(
        &included(checker.config),
        &Vec::from_iter(visible.iter().cloned()),
    );
    // Ignore a database in which some tables are visible, because the user has already been warned about its other
    // tables.
    hidden.retain(|name| match name.name.as_str() {
        ANY_TABLE => {
            checker.settings.captures_database(&name.namespace)
                && visible.iter().all(|table| table.namespace != name.namespace)
        }
        _ => checker.settings.captures(name),
    });

    let copied = schema
        .definitions()
        .filter(|definition| definition.table.withheld.is_none());
    let mut probes = BTreeMap::from_iter(copied.map(|definition| (&definition.name, definition.select())));
    probes.extend(
        hidden
            .iter()
            .map(|name| (name, format!("SELECT * FROM {}", quoted(name)))),
    );

    let statements = Vec::from_iter(probes.values().map(|query| format!("{query} LIMIT 0")));
    let outcomes = probes
        .keys()
        .zip(checker.connection.query_all(&statements).await?);
    let denied = outcomes
        .filter(|(_, outcome)| outcome.as_ref().is_err_and(is_denied))
        .map(|(name, _)| *name);
    let denied = BTreeSet::from_iter(denied.chain(schema.denied_tables()).cloned());

    for name in &denied {
        let object = if name.name == ANY_TABLE {
            format!("{}.*", quote_identifier(&name.namespace))
        } else {
            quoted(name)
        };
        checker.script.grants.insert(format!("SELECT ON {object}"));
    }
    if !denied.is_empty() {
        checker.findings.validation_only(
            ORDERED,
            format!(
                "{} does not exist or cannot be read by the connector's user; {FIX}",
                names(&denied)
            ),
        );
    }
    Ok(denied)
}

/// Checks that loads can lock the tables that need it: those whose engine has no snapshots, and with `extended`
/// also MySQL's busy InnoDB tables.
async fn check_table_locks(
    checker: &mut Checker<'_>,
    schema: &Schema,
    unreadable: &BTreeSet<TableId>,
    account: &Account,
) -> Result<(), Error> {
    if checker.settings.locking == Locking::None {
        let unlocked = schema
            .definitions()
            .filter(|one| !one.is_transactional && one.table.withheld.is_none());
        let names = names(&BTreeSet::from_iter(unlocked.map(|definition| &definition.name)));
        if !names.is_empty() {
            let message =
                format!("{names} cannot be loaded without a lock; set `snapshot.locking.mode=minimal`");
            checker.findings.validation_only(ORDERED, message);
        }
        return Ok(());
    }

    let locks_all =
        checker.connection.flavor() == Flavor::MySql && checker.settings.locking == Locking::Extended;
    let mut databases = BTreeSet::from_iter(
        unreadable
            .iter()
            .filter(|_| locks_all)
            .map(|name| name.namespace.clone()),
    );
    for definition in schema
        .definitions()
        .filter(|definition| locks_all || !definition.is_transactional)
    {
        databases.insert(definition.name.namespace.clone());
        databases.extend(
            schema
                .ancestors(definition.table.id)
                .into_iter()
                .map(|name| name.namespace),
        );
    }

    for database in databases {
        if checker.may_lock_tables(&database).await? {
            continue;
        }
        let grant = format!("LOCK TABLES ON {}.*", quote_identifier(&database));
        let message = format!(
            "database \"{database}\" has tables whose loads need a lock; run `GRANT {grant} TO {};`",
            account.quoted
        );
        checker.findings.validation_only(ORDERED, message);
        checker.script.grants.insert(grant);
    }
    Ok(())
}

async fn check_lost_attributes(checker: &mut Checker<'_>, schema: &Schema) -> Result<(), Error> {
    let show = |(_, name)| format!("SHOW CREATE TABLE {}", quoted(name));
    let statements = Vec::from_iter(schema.copied().map(show));
    let outcomes = checker.connection.query_all(&statements).await?;

    for (words, loss) in LOST_ATTRIBUTES {
        let mut tables = BTreeSet::new();
        for ((_, name), outcome) in schema.copied().zip(&outcomes) {
            if outcome.iter().flatten().any(|row| text(row, 1).contains(words)) {
                tables.insert(name);
            }
        }
        if !tables.is_empty() {
            let message = format!("{} will be copied without {loss}", names(&tables));
            checker.findings.validation_only(TABLES, message);
        }
    }
    Ok(())
}

/// Checks the table names in the row conditions. A misspelled name is an error, because the intended table would be
/// copied whole.
fn check_conditions(checker: &mut Checker<'_>, schema: &Schema) {
    let names = Vec::from_iter(
        schema
            .copied()
            .map(|(_, id)| (id.namespace.as_str(), id.name.as_str())),
    );
    for message in checker.settings.conditions.check_tables(&names) {
        checker.findings.error(WHERE, message);
    }
}

fn check_definitions(checker: &mut Checker<'_>, schema: &Schema) {
    // The names that each warning is about, by the warning's key and the rest of its message.
    let mut warnings: BTreeMap<(String, String), BTreeSet<String>> = BTreeMap::new();
    let mut warn = |key: &str, subject: String, rest: String| {
        warnings
            .entry((key.to_owned(), rest))
            .or_default()
            .insert(subject)
    };

    let denied = BTreeSet::from_iter(schema.denied_tables());
    for definition in schema
        .definitions()
        .filter(|definition| !denied.contains(&definition.name))
    {
        let name = &definition.name;
        if let Some(problem) = &definition.table.withheld {
            warn(
                ORDERED,
                name.to_string(),
                format!("cannot be copied: {}; {}", problem.reason, problem.fix),
            );
        }
        for column in &definition.table.columns {
            if let Some(TextMask::Truncate(length)) = checker.settings.common.text_mask(name, &column.name)
                && !matches!(
                    column.r#type.as_ref().map(Type::kind),
                    Some(TypeKind::Text | TypeKind::Binary)
                )
            {
                let rest = "will not be truncated, because this setting applies only to text and binary types; use a mask or a column filter";
                warn(
                    &format!("column.truncate.to.{length}.chars"),
                    format!("{name}.{}", column.name),
                    rest.to_owned(),
                );
            }
        }
    }

    for (name, reason) in schema.unfollowed_cascades() {
        warn(
            TABLES,
            name.to_string(),
            format!("will be reloaded after each cascade that {reason}"),
        );
    }
    for name in schema.shadow_tables() {
        let rest = "will not be copied, because pt-online-schema-change and gh-ost use such names; to copy one, name it without a pattern";
        warn(TABLES, name.to_string(), rest.to_owned());
    }

    for ((key, rest), subjects) in warnings {
        checker
            .findings
            .validation_only(&key, format!("{} {rest}", names(&subjects)));
    }

    if schema.definitions().next().is_some() {
        let message = "a copy is for reading, and has no column defaults, foreign keys, checks, triggers, views or routines";
        checker.findings.validation_only(TABLES, message.to_owned());
    }
}

/// Returns the script for an administrator, which is empty if the source needs nothing.
fn script_text(script: &Script, account: &str) -> String {
    let mut lines = Vec::from_iter(
        script
            .grants
            .iter()
            .map(|grant| format!("GRANT {grant} TO {account};")),
    );
    if !script.variables.is_empty() {
        lines.push(
            "-- Also put these settings in the server's configuration file, and reconnect the applications."
                .to_owned(),
        );
        lines.extend(
            script
                .variables
                .iter()
                .map(|assignment| format!("SET GLOBAL {assignment};")),
        );
    }

    if lines.is_empty() {
        String::new()
    } else {
        [HEADER, &lines.join("\n"), FOOTER].join("\n")
    }
}

fn names(subjects: &BTreeSet<impl ToString>) -> String {
    listed(&Vec::from_iter(subjects.iter().map(ToString::to_string)))
}
