//! Why a table cannot be copied. Each description ends with the fix.

use towpath_connect::sql::postgres::quote_identifier;

use crate::catalog::survey::{Attribute, CatalogSnapshot, Relation, Surveyed};
use crate::server::database::quoted;
use crate::settings::Settings;

pub(super) fn flaw(survey: &CatalogSnapshot, table: &Surveyed, settings: &Settings) -> Option<String> {
    key_flaw(table)
        .or_else(|| identity_flaw(survey, table))
        .or_else(|| layout_flaw(table, settings))
        .or_else(|| {
            // Report both flaws together, because a new table that has another owner has both.
            let flaws = [
                privilege_flaw(table, &survey.role, settings),
                publication_flaw(survey, table, settings),
            ];
            flaws
                .into_iter()
                .flatten()
                .reduce(|first, second| format!("{first}. Also, {second}"))
        })
}

/// Describes a table whose topic does not follow the rows that the connector's role can read.
pub(crate) fn comparison_flaw(
    survey: &CatalogSnapshot,
    table: &Surveyed,
    settings: &Settings,
) -> Option<String> {
    layout_flaw(table, settings).or_else(|| row_security_flaw(table, &survey.role))
}

/// Describes a replica identity that lacks part of the record key, or that the server does not accept.
pub(crate) fn identity_flaw(survey: &CatalogSnapshot, table: &Surveyed) -> Option<String> {
    let lacks_key = |relation: &&Relation| {
        let is_logged = |key: &Attribute| relation.identity_columns().any(|one| one.name == key.name);
        !relation.is_partitioned && !relation.has_full_identity && !table.key().all(is_logged)
    };
    if let Some(Relation { quoted, .. }) = table.relations().find(lacks_key) {
        return Some(format!(
            "the replica identity of {quoted} does not contain the record key; use a primary key that is not \
             deferrable with `REPLICA IDENTITY DEFAULT`, or run `ALTER TABLE {quoted} REPLICA IDENTITY FULL;` unless a \
             publication lists its columns"
        ));
    }
    let Relation { quoted, .. } = survey.without_identity(table)?;
    Some(format!(
        "the replica identity of {quoted} has a generated column that is not published; give it an identity without \
         that column, or set `publish_generated_columns = stored` in the publication"
    ))
}

/// Describes a table whose changes the server does not send under its name, even if it is in the publication.
pub(crate) fn layout_flaw(table: &Surveyed, settings: &Settings) -> Option<String> {
    let publication = quote_identifier(&settings.publication.name);
    if table.is_sent_as_partitions {
        return Some(format!(
            "its changes are sent under the names of its partitions; exclude the table, or set \
             `publish.via.partition.root=true` and run `ALTER PUBLICATION {publication} SET \
             (publish_via_partition_root = true);`"
        ));
    }
    table.is_sent_as_parent.then(|| {
        "its changes are sent under the name of its parent table; add the parent to `table.include.list`"
            .to_owned()
    })
}

fn publication_flaw(survey: &CatalogSnapshot, table: &Surveyed, settings: &Settings) -> Option<String> {
    let id = &table.listed.id;
    let publication = quote_identifier(&settings.publication.name);
    if let Some(Relation { quoted, .. }) = table.relations().find(|one| !one.is_logged) {
        return Some(format!(
            "{quoted} is unlogged; run `ALTER TABLE {quoted} SET LOGGED;`"
        ));
    }
    if table.publication.is_none() {
        return Some(format!(
            "it is not in the publication; as a superuser or the owner of both, run `ALTER PUBLICATION \
             {publication} ADD TABLE ONLY {};`",
            quoted(id)
        ));
    }
    if !survey.publication.has_all_operations {
        return Some(format!(
            "the publication omits operations; once all of its tables have a replica identity, run `ALTER PUBLICATION \
             {publication} SET (publish = 'insert, update, delete, truncate');`"
        ));
    }

    let is_omitted = |one: &&Attribute| {
        !one.is_published && !one.is_generated && settings.common.filters.admits_column(id, &one.name)
    };
    let Attribute { name, .. } = table.own.attributes.iter().find(is_omitted)?;
    Some(format!(
        "the publication's column list omits `{name}`; add it to that list, or to `column.exclude.list`"
    ))
}

pub(crate) fn key_flaw(table: &Surveyed) -> Option<String> {
    const FIX: &str = "add a primary key, or name unique columns in `message.key.columns`";
    if table.key().next().is_none() {
        return Some(format!("it has no key; {FIX}"));
    }
    if table.own.has_partial_key {
        return Some(format!("its key comes from a partial unique index; {FIX}"));
    }
    // Do not check a configured key for nullable columns, because it is the user's responsibility.
    if let Some(column) = table.key().find(|one| !one.is_required && table.own.key != 0) {
        return Some(format!("its key column `{}` can be null; {FIX}", column.name));
    }
    let Attribute { name, .. } = table.key().find(|one| !one.is_published)?;
    Some(format!(
        "its key column `{name}` is generated or otherwise not published; publish it, or name other unique columns \
         in `message.key.columns`"
    ))
}

fn privilege_flaw(table: &Surveyed, role: &str, settings: &Settings) -> Option<String> {
    let id = &table.listed.id;
    let is_denied = |one: &Attribute| {
        !one.is_readable && (one.column.is_key || settings.common.filters.admits_column(id, &one.name))
    };
    if !table.own.has_schema_usage || table.own.attributes.iter().any(is_denied) {
        return Some(format!(
            "the connector's role may not read it; run `GRANT USAGE ON SCHEMA {} TO {role}; GRANT SELECT ON {} TO {role};`",
            quote_identifier(&id.namespace),
            quoted(id)
        ));
    }
    row_security_flaw(table, role)
}

fn row_security_flaw(table: &Surveyed, role: &str) -> Option<String> {
    let describe = || format!("row-level security can hide its rows; run `ALTER ROLE {role} BYPASSRLS;`");
    table.own.has_row_security.then(describe)
}
