//! The queries of resumable loads. A scan reads partitions by OID, and their rows by `ctid`.
//!
//! A row keeps its `ctid` until it changes or its file is replaced, also across `VACUUM` and on a standby. The sink has
//! every change since the load began, so scans only need to find the unchanged rows.

use std::collections::HashMap;

use bytes::Bytes;
use futures::future::join;
use towpath_connect::Result;
use towpath_copy::source::Scannable;
use towpath_postgres_wire::{Connection, Error, Tuple};

use crate::catalog::fingerprint::{pack, unpack};
use crate::ordered::definitions::{Definition, field, grouped};
use crate::ordered::names::name_check;
use crate::server::database::joined;

/// The first version with TID range scans.
const MIN_VERSION: u32 = 140_000;
/// The number of pages that one query reads. The limit lets a scan pause in a long stretch without copied rows.
const RANGE_PAGES: u64 = 8192;

/// Planner settings that leave only the TID range scan, which returns rows in order. `ORDER BY ctid` would add a sort.
pub(super) const PLAN_BY_CTID: &str = "SET LOCAL enable_tidscan = on; SET LOCAL enable_seqscan = off; \
    SET LOCAL enable_indexscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL synchronize_seqscans = off; \
    SET LOCAL max_parallel_workers_per_gather = 0";
pub(super) const PLAN_BY_KEY: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = on";

/// The query that describes each leaf in `wanted`. Reading `ctid` needs a privilege on a whole table. If the role lacks
/// that privilege on a partition, the scan reads the root table and relies on partition pruning, which does not work
/// for a hash partition's constraint.
const LEAVES: &str = "SELECT root, c.oid, c.relfilenode, pg_relation_size(c.oid) / current_setting('block_size')::int, \
    pg_relation_size(c.oid) + COALESCE(pg_relation_size(c.reltoastrelid), 0), greatest(c.reltuples, 0)::int8, \
    CASE WHEN m.amname <> 'heap' THEN NULL WHEN is_readable THEN 'true' \
      WHEN has_table_privilege(root, 'SELECT') THEN ( \
        SELECT format('tableoid = %L AND (%s)', c.oid, bounds) \
        FROM COALESCE(pg_get_partition_constraintdef(c.oid), 'true') bounds WHERE bounds !~ 'satisfies_hash_partition') END, \
    queried, queried::regclass, CASE WHEN is_readable THEN 'ONLY ' ELSE '' END \
    FROM wanted JOIN pg_class c ON c.oid = ANY (relations) AND c.relkind = 'r' JOIN pg_am m ON m.oid = c.relam, \
    LATERAL (SELECT has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(c.relnamespace, 'USAGE') \
      AND NOT row_security_active(c.oid)) r (is_readable), \
    LATERAL (SELECT CASE WHEN is_readable THEN c.oid ELSE root END) q (queried) ORDER BY 2";

/// The collation and the equality operator of each column in the key's index, if the role may use them. A plain `=`
/// would not find an extension's operator.
pub(in crate::ordered) const KEY_COLUMNS: &str = "SELECT root, a.attnum, quote_ident(a.attname), \
    format('%s OPERATOR(%s.%s)', 'COLLATE ' || l.oid::regcollation, o.oprnamespace::regnamespace, o.oprname) \
    FROM wanted JOIN pg_index i \
      ON i.indexrelid = COALESCE((SELECT conindid FROM pg_constraint WHERE oid = key AND conrelid = root), key) \
    CROSS JOIN generate_series(0, i.indnkeyatts - 1) k \
    JOIN pg_attribute a ON a.attrelid = root AND a.attnum = i.indkey[k] JOIN pg_opclass c ON c.oid = i.indclass[k] \
    JOIN pg_amop m ON (m.amopfamily, m.amoplefttype, m.amoprighttype, m.amopstrategy) \
      = (c.opcfamily, c.opcintype, c.opcintype, 3) \
    JOIN pg_operator o ON o.oid = m.amopopr LEFT JOIN pg_collation l ON l.oid = i.indcollation[k] \
    WHERE has_schema_privilege(o.oprnamespace, 'USAGE') AND has_schema_privilege(l.collnamespace, 'USAGE') IS NOT FALSE";

/// A position in a table. Sinks store its encoding.
#[derive(Clone, Copy, Default)]
pub(super) struct Cursor {
    leaf: u64,
    file: u64,
    /// The leaf's size in pages when the load reached it. The scan stops there, because later pages hold only changed
    /// rows, and the table may grow indefinitely.
    end: u64,
    /// With `item`, the first `ctid` that has not been read.
    page: u64,
    item: u64,
}

/// A partition with rows, or a table without partitions.
struct Leaf {
    start: Cursor,
    /// The leaf's size, including TOAST data.
    bytes: u64,
    rows: u64,
    /// The SQL after `FROM`, which ends in a condition.
    source: String,
}

#[derive(Clone)]
struct KeyColumn {
    id: u32,
    quoted: String,
    /// The SQL between the operands of a comparison.
    equals: String,
}

/// How to scan a table in one snapshot.
pub(super) struct ScanPlan {
    columns: String,
    condition: String,
    leaves: Vec<Leaf>,
    key: Vec<KeyColumn>,
}

impl Cursor {
    pub(super) fn encode(self) -> Bytes {
        pack(&[self], |at| [at.leaf, at.file, at.end, at.page, at.item]).into()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let cursor = |[leaf, file, end, page, item]: [u64; 5]| Self {
            leaf,
            file,
            end,
            page,
            item,
        };
        unpack(str::from_utf8(bytes).ok()?, cursor)?.pop()
    }

    /// The cursor before a row of the same leaf, whose last column is its `ctid`.
    pub(super) fn before(self, row: &Tuple) -> std::result::Result<Self, Error> {
        let ctid = row.text(row.len().saturating_sub(1)).unwrap_or_default();
        let mut numbers = ctid.split(['(', ',', ')']).filter_map(|text| text.parse().ok());
        let (page, item) = numbers
            .next()
            .zip(numbers.next())
            .ok_or_else(|| Error::transient("the server sent a row without its `ctid`"))?;
        Ok(Self { page, item, ..self })
    }
}

impl Leaf {
    /// Returns `None` if the leaf cannot be scanned.
    fn from_row(row: &Tuple) -> Option<Self> {
        let bounds = row.text(6)?;
        let name = row.text(8)?;
        let only = row.text(9)?;
        let check = name_check(name, field(row, 7));

        Some(Self {
            start: Cursor {
                leaf: field(row, 1),
                file: field(row, 2),
                end: field(row, 3),
                ..Cursor::default()
            },
            bytes: field(row, 4),
            rows: field(row, 5),
            source: format!("{only}{name} WHERE {check} AND {bounds}"),
        })
    }
}

impl ScanPlan {
    /// Returns the plans of the tables that can be scanned, by ID. Rows may be read with them only if `connection` has
    /// its snapshot and the tables' locks. `prefix` precedes each query.
    pub(super) async fn read(
        connection: &Connection,
        tables: &[&Definition],
        prefix: &str,
    ) -> Result<HashMap<u64, Self>> {
        if tables.is_empty() || connection.server_version() < MIN_VERSION {
            return Ok(HashMap::new());
        }

        let values = joined(tables.iter().map(|Definition { surveyed, .. }| {
            let relations = joined(surveyed.relations().map(|one| one.storage.oid.to_string()));
            format!(
                "({}::oid, {}::oid, '{{{relations}}}'::oid[])",
                surveyed.listed.oid, surveyed.own.key
            )
        }));
        let wanted = format!("{prefix} WITH wanted (root, key, relations) AS (VALUES {values})");
        let leaves_sql = format!("{wanted} {LEAVES}");
        let keys_sql = format!("{wanted} {KEY_COLUMNS}");
        let key_column = |row: &Tuple| KeyColumn {
            id: field(row, 1),
            quoted: field(row, 2),
            equals: field(row, 3),
        };
        let (leaves, keys) = join(
            grouped(connection, &leaves_sql, Leaf::from_row),
            grouped(connection, &keys_sql, key_column),
        )
        .await;
        let mut leaves = leaves?;
        let keys = keys?;

        let plans = tables.iter().filter_map(|definition| {
            let oid = definition.surveyed.listed.oid;
            let indexed = keys.get(&oid)?;
            let find = |&id: &u32| {
                indexed
                    .iter()
                    .find(|one| one.id == id && definition.is_verbatim(id))
                    .cloned()
            };
            let plan = Self {
                columns: definition.select_list(),
                condition: definition.condition(),
                leaves: leaves.remove(&oid)?.into_iter().collect::<Option<_>>()?,
                key: definition.table.key.iter().map(find).collect::<Option<_>>()?,
            };
            Some((definition.table.id, plan))
        });
        Ok(plans.collect())
    }

    pub(super) fn scannable(&self) -> Scannable {
        Scannable {
            bytes: self.leaves.iter().map(|leaf| leaf.bytes).sum(),
            rows: self.leaves.iter().map(|leaf| leaf.rows).sum(),
            may_repeat_keys: true,
        }
    }

    /// Decodes a request's cursor. Returns `None` if its file is gone.
    ///
    /// The other partitions need no check. A partition that gains or loses rows outside the log causes a refresh or a
    /// prune, which restarts the load. An empty one can be dropped, because no cursor is in it.
    pub(super) fn resume(&self, cursor: &[u8]) -> Option<Cursor> {
        let mut starts = self.leaves.iter().map(|leaf| leaf.start);
        if cursor.is_empty() {
            return starts.next();
        }
        Cursor::decode(cursor).filter(|at| starts.any(|start| start.leaf == at.leaf && start.file == at.file))
    }

    /// Returns the query for the next pages, and the cursor after them. Returns `None` at the end of the table.
    pub(super) fn next_range(&self, cursor: Cursor) -> Option<(String, Cursor)> {
        let mut remaining = self
            .leaves
            .iter()
            .skip_while(|leaf| leaf.start.leaf != cursor.leaf);
        let (leaf, from) = remaining.find_map(|leaf| {
            let from = if leaf.start.leaf == cursor.leaf {
                cursor
            } else {
                leaf.start
            };
            (from.page < from.end).then_some((leaf, from))
        })?;

        let page = from.end.min(from.page.saturating_add(RANGE_PAGES));
        let sql = format!(
            "SELECT {}, ctid FROM {} AND {} AND ctid >= '({},{})' AND ctid < '({page},0)'",
            self.columns, leaf.source, self.condition, from.page, from.item
        );
        Some((
            sql,
            Cursor {
                page,
                item: 0,
                ..from
            },
        ))
    }

    /// The condition for `count` keys, with one parameter for each cell.
    pub(super) fn key_condition(&self, count: usize) -> String {
        let keys = (0..count).map(|index| {
            let numbered = self.key.iter().zip(index * self.key.len() + 1..);
            numbered
                .map(|(column, number)| column.condition(number))
                .collect::<Vec<_>>()
                .join(" AND ")
        });
        keys.collect::<Vec<_>>().join(" OR ")
    }
}

impl KeyColumn {
    /// Returns the condition that compares this key column with a parameter. Each `CASE` gives its operand the column's
    /// base type, and the planner then removes it; a cast would need a privilege on the type's schema. The texts must
    /// match too, because equal values such as `1.0` and `1.00` are two keys to a sink.
    fn condition(&self, parameter: usize) -> String {
        let Self { quoted, equals, .. } = self;
        format!(
            "CASE WHEN true THEN {quoted} END {equals} CASE WHEN false THEN {quoted} ELSE ${parameter} END \
             AND concat({quoted}) COLLATE \"C\" = concat(${parameter})"
        )
    }
}
