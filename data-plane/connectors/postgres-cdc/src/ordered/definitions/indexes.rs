//! Reads the valid indexes of tables, without the texts of their expressions.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::try_join;
use towpath_connect::Result;
use towpath_copy::messages::{Index, IndexPart};
use towpath_postgres_wire::{Connection, Tuple};

use super::{field, group, name_at, numbers, oid_of, referenced_columns};
use crate::catalog::fingerprint::{digest, hash};
use crate::catalog::survey::{Relation, Surveyed, oid_array};
use crate::server::database::is_true;

pub(super) struct IndexRow {
    pub(super) oid: u32,
    pub(super) index: Index,
    /// Whether the index's columns stay unique after every single change.
    pub(super) is_strictly_unique: bool,
    pub(super) is_identity: bool,
    /// The OID of the index's constraint, which outlasts `REINDEX CONCURRENTLY`, or else the OID of the index.
    pub(super) constraint: u64,
    /// The columns that its expressions and predicate use, or `None` if it has neither.
    pub(super) referenced: Option<Vec<u32>>,
}

impl IndexRow {
    pub(super) fn columns(&self) -> impl Iterator<Item = u32> {
        self.index
            .parts
            .iter()
            .map(|part| part.column)
            .filter(|id| *id != 0)
    }

    /// Identifies the method and the columns of an index without expressions.
    fn shape(&self) -> u64 {
        digest(
            self.columns()
                .map(u64::from)
                .chain([hash(self.index.method.bytes())]),
        )
    }

    /// Converts a partition's index into an index of the partitioned table. The result is not unique, and has a name
    /// that outlasts the partition.
    fn for_root(mut self, partition: &Relation, root: &Relation) -> Option<Self> {
        let columns = self.index.parts.iter_mut().map(|part| &mut part.column);
        for id in columns.chain(&mut self.index.included) {
            let name = &partition.attributes.get(id.checked_sub(1)? as usize)?.name;
            *id = (1..).zip(&root.attributes).find(|(_, one)| one.name == *name)?.0;
        }
        self.index.name = format!("partitions_{}_{:08x}", oid_of(root), self.shape());
        self.index.is_unique = false;
        self.index.is_primary = false;
        self.is_strictly_unique = false;
        self.referenced.is_none().then_some(self)
    }
}

/// Takes the table's indexes from `all`, together with the indexes that its partitions share. An index counts as shared
/// if half of the partitions have it, so that the copy keeps it while a new partition still lacks it.
pub(super) fn take(all: &mut HashMap<u32, Vec<IndexRow>>, table: &Surveyed) -> Vec<IndexRow> {
    let mut own = all.remove(&table.listed.oid).unwrap_or_default();
    let mut leaves: Vec<_> = table
        .partitions
        .iter()
        .filter(|one| !one.is_partitioned)
        .collect();
    leaves.sort_by_key(|partition| partition.storage.oid);
    let mut shared = BTreeMap::new();
    for partition in &leaves {
        let rows = all.remove(&oid_of(partition)).into_iter().flatten();
        for row in rows.filter_map(|row| row.for_root(partition, &table.own)) {
            let (_, owners) = shared.entry(row.shape()).or_insert((row, BTreeSet::new()));
            owners.insert(oid_of(partition));
        }
    }
    for row in own.iter().filter(|row| row.referenced.is_none()) {
        shared.remove(&row.shape());
    }
    shared.retain(|_, (_, owners)| owners.len() * 2 >= leaves.len());
    own.extend(shared.into_values().map(|(row, _)| row));
    own
}

/// Reads the indexes of the tables, and those of their partitions that are not part of a parent's index.
pub(super) async fn read(
    connection: &Connection,
    tables: &[Surveyed],
) -> Result<HashMap<u32, Vec<IndexRow>>> {
    let is_wanted = format!(
        "(i.indrelid = ANY ({}) OR i.indrelid = ANY ({}) AND NOT (SELECT relispartition FROM pg_class WHERE oid = i.indexrelid))",
        oid_array(tables.iter().map(|table| table.listed.oid)),
        oid_array(tables.iter().flat_map(|table| &table.partitions).map(oid_of))
    );

    // Also treat an operator class as the default if it is the default of another type and the column's type has none,
    // as with `text_ops` for `citext`.
    let sql = format!(
        "SELECT i.indexrelid, i.indkey[k], i.indoption[k] & 1 > 0, i.indoption[k] & 2 > 0, cn.nspname, c.collname, \
         CASE WHEN NOT o.opcdefault OR o.opcintype <> a.atttypid AND EXISTS (SELECT FROM pg_opclass d \
           WHERE d.opcmethod = o.opcmethod AND d.opcdefault AND d.opcintype = a.atttypid) THEN n.nspname END, o.opcname \
         FROM pg_index i CROSS JOIN generate_series(0, i.indnkeyatts - 1) k \
         JOIN pg_opclass o ON o.oid = i.indclass[k] JOIN pg_namespace n ON n.oid = o.opcnamespace \
         LEFT JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = i.indkey[k] \
         LEFT JOIN pg_collation c ON c.oid = i.indcollation[k] AND COALESCE(c.oid <> a.attcollation, c.collname <> 'default') \
         LEFT JOIN pg_namespace cn ON cn.oid = c.collnamespace WHERE {is_wanted} ORDER BY 1, k"
    );
    let part = |row: &Tuple| IndexPart {
        column: field(row, 1),
        is_descending: is_true(row, 2),
        has_nulls_first: is_true(row, 3),
        collation: name_at(row, 4),
        operator_class: name_at(row, 6),
        ..IndexPart::default()
    };
    let parts = connection.pipelined(&sql);

    let sql = format!(
        "SELECT i.indrelid, x.oid, x.relname, m.amname, array_to_string((i.indkey::int2[])[i.indnkeyatts:], ' '), \
         i.indisunique, i.indisprimary, array_to_string(x.reloptions, chr(10)), i.indimmediate, i.indisreplident, \
         COALESCE((SELECT min(o.oid) FROM pg_constraint o WHERE o.conrelid = i.indrelid AND o.conindid = x.oid \
           AND o.contype IN ('p', 'u')), x.oid), CASE WHEN i.indexprs IS NOT NULL OR i.indpred IS NOT NULL THEN {} END \
         FROM pg_index i JOIN pg_class x ON x.oid = i.indexrelid JOIN pg_am m ON m.oid = x.relam \
         WHERE i.indisvalid AND {is_wanted} ORDER BY 1, 3",
        referenced_columns("concat(i.indexprs, i.indpred)")
    );
    let (parts, indexes) = try_join!(parts, connection.pipelined(&sql))?;

    let mut parts = group(&parts, part);
    let index = |row: &Tuple| IndexRow {
        oid: field(row, 1),
        index: Index {
            name: field(row, 2),
            method: field(row, 3),
            parts: parts.remove(&field(row, 1)).unwrap_or_default(),
            included: numbers(row, 4),
            is_unique: is_true(row, 5),
            is_primary: is_true(row, 6),
            options: row
                .text(7)
                .unwrap_or_default()
                .lines()
                .map(str::to_owned)
                .collect(),
            predicate: String::new(),
        },
        is_strictly_unique: is_true(row, 5) && is_true(row, 8) && row.text(11).is_none(),
        is_identity: is_true(row, 9),
        constraint: field(row, 10),
        referenced: row.text(11).map(|_| numbers(row, 11)),
    };
    Ok(group(&indexes, index))
}
