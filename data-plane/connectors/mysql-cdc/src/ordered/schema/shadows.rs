//! Recognizes the *shadow tables* that online schema changes create.

use towpath_cdc::TableId;

/// The name suffixes of the tables that pt-online-schema-change and gh-ost fill, and then rename into place.
const SUCCESSORS: [&str; 2] = ["_new", "_gho"];
/// The name suffixes of the other tables that pt-online-schema-change and gh-ost create.
const HELPERS: [&str; 4] = ["_old", "_del", "_ghc", "_ghk"];

/// The tables for which an online schema change would create a table with this name.
pub(super) fn shadowed(shadow: &TableId) -> impl Iterator<Item = TableId> {
    let stem = SUCCESSORS
        .iter()
        .chain(&HELPERS)
        .find_map(|ending| shadow.name.strip_suffix(ending));
    // Strip the timestamp that gh-ost can add, and the underscores that pt-online-schema-change adds until the name is
    // free.
    let stem = stem.map(|stem| match stem.rsplit_once('_') {
        Some((start, time))
            if time.len() == 14 && time.parse::<u64>().is_ok() && shadow.name.ends_with("_del") =>
        {
            start
        }
        _ => stem,
    });
    let names = std::iter::successors(stem, |name| name.strip_prefix('_')).skip(1);
    names.map(|name| TableId {
        namespace: shadow.namespace.clone(),
        name: name.to_owned(),
    })
}

pub(super) fn is_successor(shadow: &TableId, table: &TableId) -> bool {
    SUCCESSORS.iter().any(|ending| shadow.name.ends_with(ending))
        && shadowed(shadow).any(|name| name == *table)
}
