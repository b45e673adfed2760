//! Builds the SQL that findings advise. No statement may take a privilege from the application, or make the server
//! refuse its updates and deletes.

use std::collections::BTreeSet;

use towpath_cdc::validation::MAX_LISTED;

use super::tables::{Table, Tables};
use super::{alter_each_sql, names};
use crate::server::database::joined;

const FULL: &str = "REPLICA IDENTITY FULL";

/// An SQL expression for the quoted name of the role with the OID `owner`. It is null if membership in that role would
/// make the connector's role a superuser, would be circular, or would have no effect.
pub(super) fn grantable_role(owner: &str) -> String {
    format!(
        "(SELECT quote_ident(o.rolname) FROM pg_catalog.pg_roles o, pg_catalog.pg_roles u WHERE o.oid = {owner} \
         AND u.rolname = current_user AND u.rolinherit AND o.rolname !~ '^pg_' AND NOT pg_has_role(o.oid, u.oid, 'MEMBER') \
         AND NOT EXISTS (SELECT FROM pg_catalog.pg_roles s WHERE s.rolsuper AND pg_has_role(o.oid, s.oid, 'MEMBER')))"
    )
}

/// Returns advice on how `role` can act as the `owners`, or else what an administrator can run in its place. It does
/// not advise transferring the ownership, which would lock the previous owner out.
pub(super) fn without_ownership(owners: Option<BTreeSet<String>>, role: &str, statements: &str) -> String {
    let manual =
        format!("as a superuser or the owner, run `{statements}`, and publish later tables yourself");
    match owners {
        Some(owners) => format!(
            "run `GRANT {} TO {role};`, which gives {role} all of the owner's privileges, or, {manual}",
            joined(owners.into_iter())
        ),
        None => manual,
    }
}

/// The tables for a publication, without their inheriting tables.
pub(super) fn publication_list(tables: &[&Table]) -> String {
    joined(tables.iter().map(|table| {
        let only = if table.has_children { "ONLY " } else { "" };
        format!("{only}{}", table.quoted)
    }))
}

/// Returns the first tables, as many as a message lists. A statement for these tables must be harmless without the
/// remaining ones.
pub(super) fn first_listed<'a, 'b>(tables: &'a [&'b Table]) -> &'a [&'b Table] {
    tables.get(..MAX_LISTED).unwrap_or(tables)
}

/// How to give the tables a full replica identity. The server refuses updates if such a table has a column list.
pub(super) fn full_identity(tables: &[&Table], all: &Tables) -> String {
    let mut restricted = tables.to_vec();
    restricted.retain(|table| all.with_ancestors(table).any(|table| table.has_column_list));
    if restricted.is_empty() {
        format!("run `{}`", alter_each_sql(tables, FULL))
    } else {
        format!(
            "publish {} without a column list and only then set `{FULL}`",
            names(&restricted)
        )
    }
}

/// The statements that must precede one that publishes these tables' updates, each followed by a space.
pub(super) fn missing_identities(published: &[&Table], all: &Tables) -> String {
    let oids: BTreeSet<u32> = published.iter().map(|table| table.oid).collect();
    let keyless = all.matching(&|table| {
        table.lacks_identity && all.with_ancestors(table).any(|table| oids.contains(&table.oid))
    });
    keyless
        .iter()
        .flat_map(|table| ["ALTER TABLE ", &table.quoted, " ", FULL, "; "])
        .collect()
}
