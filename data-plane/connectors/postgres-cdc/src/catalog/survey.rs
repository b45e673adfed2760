//! Reads the catalog rows of the tables that are copied. No query locks a table.

use std::collections::{BTreeSet, HashMap};
use std::iter::once;

use futures::{TryFutureExt, try_join};
use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_postgres_types::{ListedTable, TypeOptions, UnknownTypes};
use towpath_postgres_wire::{Connection, Tuple, quote_literal};

use super::fingerprint::{Column, EXCLUDED, Fingerprint, Storage, digest, hash};
use super::generated::{CHECKS_GENERATED, DISCARD_GENERATED, creates_with_generated};
use super::lineage::Lineage;
use super::partitions::Partitions;
use super::unpublished::unpublished_columns;
use crate::server::database::{is_true, joined, parsed};
use crate::settings::Settings;

/// The lowest OID of a type that is not built in.
pub(crate) const FIRST_USER_OID: u32 = 16384;

/// The query for tables and partitions. It chooses the key's index in the same way as for record keys. `ATTACH
/// PARTITION` updates the catalog rows of all columns, so a table with a column that is as old as its system columns
/// was never attached.
const RELATIONS: &str = "SELECT c.oid, c.oid::regclass, c.relfilenode, c.xmin, t.xmin, c.relowner, \
    (SELECT h.xmin FROM pg_catalog.pg_inherits h WHERE h.inhrelid = c.oid AND c.relispartition), \
    NOT EXISTS (SELECT FROM pg_catalog.pg_attribute a JOIN pg_catalog.pg_attribute s ON s.attrelid = a.attrelid \
      AND s.attnum = -1 WHERE a.attrelid = c.oid AND a.attnum > 0 AND a.xmin = s.xmin AND a.cmin = s.cmin), \
    c.relkind = 'p', c.relpersistence = 'p', c.relreplident = 'f', \
    (SELECT pg_catalog.array_to_string((i.indkey::int2[])[0:i.indnkeyatts - 1], ' ') FROM pg_catalog.pg_index i \
      WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate \
      AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident) LIMIT 1), \
    k.oid, k.columns, k.is_partial, pg_catalog.has_schema_privilege(c.relnamespace, 'USAGE'), \
    pg_catalog.row_security_active(c.oid) \
    FROM pg_catalog.pg_class c JOIN pg_catalog.pg_type t ON t.oid = c.reltype \
    LEFT JOIN LATERAL (SELECT COALESCE((SELECT o.oid FROM pg_catalog.pg_constraint o WHERE o.conrelid = c.oid \
        AND o.conindid = x.oid AND o.contype IN ('p', 'u')), x.oid) AS oid, i.indpred IS NOT NULL AS is_partial, \
      pg_catalog.array_to_string((i.indkey::int2[])[0:CASE WHEN i.indisprimary OR i.indisreplident THEN i.indnkeyatts \
        ELSE i.indnatts END - 1], ' ') AS columns \
      FROM pg_catalog.pg_index i JOIN pg_catalog.pg_class x ON x.oid = i.indexrelid \
      WHERE i.indrelid = c.oid AND i.indisunique AND i.indexprs IS NULL \
      ORDER BY i.indisprimary DESC, i.indisreplident DESC, i.indisclustered DESC, x.relname LIMIT 1) k ON true";

const ATTRIBUTES: &str = "SELECT a.attrelid, a.attname, a.atttypid, a.atttypmod, a.xmin, \
    a.attnotnull AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint n WHERE n.conrelid = a.attrelid \
      AND n.contype = 'n' AND NOT n.convalidated AND n.conkey = ARRAY[a.attnum]), a.atthasmissing, \
    CASE WHEN a.attgenerated <> '' THEN (SELECT d.oid FROM pg_catalog.pg_attrdef d WHERE d.adrelid = a.attrelid \
      AND d.adnum = a.attnum) END, pg_catalog.has_column_privilege(a.attrelid, a.attnum, 'SELECT'), \
    a.attgenerated = 'v' FROM pg_catalog.pg_attribute a WHERE a.attnum > 0";

/// The result of a survey: the catalog at one moment, provided that it is read in a `REPEATABLE READ` transaction.
pub(crate) struct CatalogSnapshot {
    /// The captured tables, without signal tables and without partitions that are copied through their root.
    pub(crate) tables: Vec<Surveyed>,
    pub(crate) publication: Publication,
    pub(crate) lineage: Lineage,
    /// Whether the server requires the generated columns of a replica identity to be published.
    pub(crate) checks_generated_identity: bool,
    /// The connector's role, quoted for SQL.
    pub(crate) role: String,
}

#[derive(Default)]
pub(crate) struct Publication {
    pub(crate) exists: bool,
    pub(crate) is_via_root: bool,
    pub(crate) has_all_operations: bool,
    /// Whether the publication has stored generated columns and the comment [`DISCARD_GENERATED`].
    pub(crate) discards_generated: bool,
    /// The last transaction that changed the publication's options, name or owner.
    version: u64,
    /// The publication's OID if it is for all tables.
    for_all_tables: Option<u64>,
    /// For each table, the OID of the row that names it or its schema.
    entries: HashMap<u32, u64>,
}

pub(crate) struct Surveyed {
    pub(crate) listed: ListedTable,
    /// The qualified name without quotes.
    pub(crate) name: String,
    pub(crate) own: Relation,
    /// The partitions at all levels whose changes are sent under this table's name.
    pub(crate) partitions: Vec<Relation>,
    /// See [`Fingerprint::publication`].
    pub(crate) publication: Option<u64>,
    /// Whether the changes are sent under the name of a parent that is not captured.
    pub(crate) is_sent_as_parent: bool,
    /// Whether the changes of any partition are sent under another name than this table's.
    pub(crate) is_sent_as_partitions: bool,
    /// See [`Fingerprint::modes`].
    modes: u64,
}

/// A table or a partition.
pub(crate) struct Relation {
    pub(crate) quoted: String,
    pub(crate) storage: Storage,
    /// The last transaction that changed the row in `pg_class`.
    pub(crate) version: u64,
    name_version: u64,
    owner: u64,
    /// False for a table that was created as a partition, and so had no rows before it was one.
    pub(crate) may_be_attached: bool,
    pub(crate) is_partitioned: bool,
    pub(crate) is_logged: bool,
    pub(crate) has_full_identity: bool,
    /// The attribute numbers of the replica identity's index.
    pub(crate) identity: Vec<usize>,
    /// 0 if there is no key, or if `message.key.columns` replaces it.
    pub(crate) key: u64,
    key_columns: Vec<usize>,
    pub(crate) has_partial_key: bool,
    pub(crate) has_schema_usage: bool,
    pub(crate) has_row_security: bool,
    /// By attribute number, including dropped columns.
    pub(crate) attributes: Vec<Attribute>,
}

pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) column: Column,
    pub(crate) version: u64,
    pub(crate) is_required: bool,
    /// Whether the rows that are older than the column have a value that is stored only in the catalog.
    pub(crate) has_missing_value: bool,
    pub(crate) is_generated: bool,
    pub(crate) is_virtual: bool,
    pub(crate) is_readable: bool,
    pub(crate) is_published: bool,
    /// See [`Column::parts`].
    pub(crate) parts: Vec<u64>,
    /// Whether the parts are the labels of the column's own type.
    pub(crate) is_enum: bool,
}

impl CatalogSnapshot {
    pub(crate) async fn read(connection: &Connection, settings: &Settings) -> Result<Self> {
        let (mut listed, publication, partitions, lineage, role) = try_join!(
            towpath_postgres_types::list_tables(connection).err_into(),
            Publication::read(connection, settings),
            Partitions::read(connection),
            Lineage::read(connection, settings),
            connection
                .pipelined("SELECT pg_catalog.quote_ident(current_user)")
                .err_into(),
        )?;
        listed.retain(|table| settings.captures(&table.id) && !settings.common.signals.is_table(&table.id));
        let excluded = lineage.excluded_partitions(&settings.common.filters);
        listed.retain(|table| !excluded.contains_key(&table.oid));

        let captured: BTreeSet<u32> = listed.iter().map(|table| table.oid).collect();
        let is_via_root = publication.is_via_root;
        listed.retain(|table| {
            !is_via_root || !partitions.ancestors(table.oid).any(|oid| captured.contains(&oid))
        });

        let members = |table: &ListedTable| {
            if is_via_root && table.is_partitioned {
                partitions.tree(table.oid).collect()
            } else if table.is_partitioned && settings.renames_partitions() {
                let nearest = |oid| {
                    once(oid)
                        .chain(partitions.ancestors(oid))
                        .find(|oid| captured.contains(oid))
                };
                let tree = partitions.tree(table.oid);
                tree.filter(|oid| nearest(*oid) == Some(table.oid)).collect()
            } else {
                vec![table.oid]
            }
        };
        let members: Vec<Vec<u32>> = listed.iter().map(members).collect();
        let mut relations = read_relations(connection, settings, &members.concat()).await?;

        let mut tables = Vec::new();
        let modes = modes_digest(&settings.types);
        for (listed, members) in listed.into_iter().zip(members) {
            let Some(mut own) = relations.remove(&listed.oid) else {
                continue;
            };
            own.mark_key(&listed.id, settings);
            own.mark_treatments(&listed.id, settings);
            let inherited = partitions
                .ancestors(listed.oid)
                .find_map(|oid| publication.entry(oid));
            let is_sent_as_partitions = own.is_partitioned
                && !is_via_root
                && (!settings.renames_partitions() || members.len() < partitions.tree(listed.oid).count());
            tables.push(Surveyed {
                name: listed.id.to_string(),
                partitions: members.iter().filter_map(|oid| relations.remove(oid)).collect(),
                publication: publication.entry(listed.oid).or(inherited),
                is_sent_as_parent: is_via_root && inherited.is_some(),
                is_sent_as_partitions,
                modes,
                own,
                listed,
            });
        }

        Ok(Self {
            role: role.first().and_then(|row| parsed(row, 0)).unwrap_or_default(),
            tables,
            publication,
            lineage,
            checks_generated_identity: connection.server_version() >= CHECKS_GENERATED,
        })
    }
}

impl Publication {
    /// Reads the publication. If it does not exist yet, it is described as the task would create it, but without
    /// tables.
    pub(crate) async fn read(connection: &Connection, settings: &Settings) -> Result<Self> {
        let name = quote_literal(&settings.publication.name);
        let sql = format!(
            "SELECT oid, puballtables, (pg_catalog.to_jsonb(p) ->> 'pubviaroot')::bool, \
             pubinsert AND pubupdate AND pubdelete AND pubtruncate, p.xmin, pg_catalog.to_jsonb(p) ->> 'pubgencols' = 's' \
             AND pg_catalog.obj_description(oid, 'pg_publication') = '{DISCARD_GENERATED}' \
             FROM pg_catalog.pg_publication p WHERE pubname = {name}"
        );

        let oid = format!("(SELECT oid FROM pg_catalog.pg_publication WHERE pubname = {name})");
        let mut entries =
            format!("SELECT prrelid, oid FROM pg_catalog.pg_publication_rel WHERE prpubid = {oid}");
        if connection.server_version() >= 150_000 {
            entries = format!(
                "SELECT c.oid, s.oid FROM pg_catalog.pg_publication_namespace s JOIN pg_catalog.pg_class c \
                 ON c.relnamespace = s.pnnspid WHERE s.pnpubid = {oid} AND c.relkind IN ('r', 'p'); {entries}"
            );
        }

        let (mut rows, entries) = try_join!(connection.pipelined(&sql), connection.pipelined(&entries))?;
        let Some(row) = rows.pop() else {
            return Ok(Self {
                is_via_root: settings.publication.is_via_root,
                has_all_operations: true,
                discards_generated: creates_with_generated(connection.server_version()),
                ..Self::default()
            });
        };

        Ok(Self {
            exists: true,
            is_via_root: is_true(&row, 2),
            has_all_operations: is_true(&row, 3),
            discards_generated: is_true(&row, 5),
            version: number(&row, 4),
            for_all_tables: is_true(&row, 1).then(|| number(&row, 0)),
            entries: entries
                .iter()
                .filter_map(|row| parsed(row, 0).zip(parsed(row, 1)))
                .collect(),
        })
    }

    /// Returns a digest that changes whenever the publication may have omitted changes of the table, even if the cause
    /// was undone since. For a table that the publication does not name, the digest includes its name version, because
    /// it may have left the published schema.
    pub(crate) fn coverage(&self, table: &Surveyed, is_named: bool) -> u64 {
        let schema = (!is_named && self.for_all_tables.is_none()).then_some(table.own.name_version);
        // Include the comment separately, because a comment does not change the publication's version.
        let comment = self.discards_generated.then_some(1);
        digest(
            [table.publication, Some(self.version), schema, comment]
                .into_iter()
                .flatten(),
        )
    }

    /// Whether the publication has the table or any of its partitions.
    pub(crate) fn has(&self, table: &Surveyed) -> bool {
        let has_entry =
            |one: &Relation| u32::try_from(one.storage.oid).is_ok_and(|oid| self.entry(oid).is_some());
        table.own.is_logged && (table.publication.is_some() || table.partitions.iter().any(has_entry))
    }

    fn entry(&self, table: u32) -> Option<u64> {
        self.for_all_tables.or(self.entries.get(&table).copied())
    }
}

impl Surveyed {
    /// The table, followed by its partitions.
    pub(crate) fn relations(&self) -> impl Iterator<Item = &Relation> {
        once(&self.own).chain(&self.partitions)
    }

    pub(crate) fn key(&self) -> impl Iterator<Item = &Attribute> {
        self.own
            .attributes
            .iter()
            .filter(|attribute| attribute.column.is_key)
    }

    pub(crate) fn fingerprint(&self) -> Fingerprint {
        let own = &self.own;
        Fingerprint {
            oid: own.storage.oid,
            name_version: own.name_version,
            owner: own.owner,
            publication: self.publication.unwrap_or_default(),
            key: own.key,
            key_version: digest(self.key().map(|attribute| attribute.version)),
            columns_version: digest(own.attributes.iter().map(|attribute| attribute.version)),
            modes: self.modes,
            columns: own.attributes.iter().map(|attribute| attribute.column).collect(),
            storage: self.relations().map(|relation| relation.storage).collect(),
            ..Fingerprint::default()
        }
    }
}

impl Relation {
    pub(crate) fn identity_columns(&self) -> impl Iterator<Item = &Attribute> {
        let numbered = (1..).zip(&self.attributes);
        let identity =
            numbered.filter(|(number, _)| self.has_full_identity || self.identity.contains(number));
        identity.map(|(_, attribute)| attribute)
    }

    fn from_row(row: &Tuple) -> Self {
        let numbers = |index| {
            let words = row.text(index).unwrap_or_default().split(' ');
            words.filter_map(|word| word.parse().ok()).collect()
        };

        Self {
            quoted: parsed(row, 1).unwrap_or_default(),
            storage: Storage {
                oid: number(row, 0),
                file: number(row, 2),
                link_version: number(row, 6),
                is_empty: false,
            },
            version: number(row, 3),
            name_version: number(row, 4),
            owner: number(row, 5),
            may_be_attached: is_true(row, 7),
            is_partitioned: is_true(row, 8),
            is_logged: is_true(row, 9),
            has_full_identity: is_true(row, 10),
            identity: numbers(11),
            key: number(row, 12),
            key_columns: numbers(13),
            has_partial_key: is_true(row, 14),
            has_schema_usage: is_true(row, 15),
            has_row_security: is_true(row, 16),
            attributes: Vec::new(),
        }
    }

    fn mark_treatments(&mut self, id: &TableId, settings: &Settings) {
        for Attribute { name, column, .. } in
            self.attributes.iter_mut().filter(|one| !one.column.is_dropped())
        {
            column.treatment = if settings.common.filters.admits_column(id, name) {
                digest(
                    settings
                        .common
                        .mask_signature(id, name)
                        .map(|mask| hash(mask.bytes())),
                )
            } else {
                EXCLUDED
            };
        }
    }

    /// Marks the columns of the record key.
    fn mark_key(&mut self, id: &TableId, settings: &Settings) {
        let is_configured = |(_, attribute): &(usize, &Attribute)| {
            !attribute.column.is_dropped() && settings.common.filters.has_key_column(id, &attribute.name)
        };
        let configured = (1..).zip(&self.attributes).filter(is_configured);
        let configured: Vec<_> = configured.map(|(number, _)| number).collect();
        if !configured.is_empty() {
            self.key = 0;
            self.key_columns = configured;
            self.has_partial_key = false;
        }
        for (number, attribute) in (1..).zip(&mut self.attributes) {
            attribute.column.is_key = self.key_columns.contains(&number);
        }
    }
}

impl Attribute {
    fn from_row(row: &Tuple, types: &HashMap<u32, (Vec<u64>, bool)>) -> Self {
        let name: String = parsed(row, 1).unwrap_or_default();
        let type_oid = parsed(row, 2).unwrap_or_default();
        let expression = parsed::<u64>(row, 7);
        let (mut parts, is_enum) = types.get(&type_oid).cloned().unwrap_or_default();
        parts.extend(expression);
        let column = Column {
            parts: (parts.len() as u64, digest(parts.iter().copied())),
            ..Column::new(&name, type_oid, parsed(row, 3).unwrap_or(-1))
        };

        Self {
            column: if column.is_dropped() {
                Column::default()
            } else {
                column
            },
            version: number(row, 4),
            is_required: is_true(row, 5),
            has_missing_value: is_true(row, 6),
            is_generated: expression.is_some(),
            is_virtual: is_true(row, 9),
            is_readable: row.text(8) != Some("f"),
            is_published: true,
            is_enum: is_enum && expression.is_none(),
            name,
            parts,
        }
    }
}

/// Returns a digest of the type conversion settings. It is stored, so reordering these values or their variants would
/// make tasks read tables again.
fn modes_digest(options: &TypeOptions) -> u64 {
    let modes = &options.modes;
    digest([
        (0..u8::MAX)
            .filter(|minor| modes.release.is_at_least(3, *minor))
            .count() as u64,
        modes.decimal as u64,
        modes.time as u64,
        modes.binary as u64,
        modes.keeps_lossy_as_text.into(),
        options.hstore_as_map.into(),
        options.interval_as_string.into(),
        (options.unknown_types == UnknownTypes::Binary).into(),
        options.money_scale.cast_unsigned().into(),
    ])
}

pub(crate) async fn read_relations(
    connection: &Connection,
    settings: &Settings,
    oids: &[u32],
) -> Result<HashMap<u32, Relation>> {
    let array = oid_array(oids.iter().copied());
    let sql = format!("{RELATIONS} WHERE c.oid = ANY ({array})");
    let attributes = async {
        let sql = format!("{ATTRIBUTES} AND a.attrelid = ANY ({array}) ORDER BY a.attrelid, a.attnum");
        let rows = connection.pipelined(&sql).await?;
        let types = rows.iter().filter_map(|row| parsed(row, 2));
        let types = type_parts(connection, types.filter(|oid| *oid >= FIRST_USER_OID).collect()).await?;
        Ok((rows, types))
    };
    let (rows, (attributes, types), unpublished) = try_join!(
        connection.pipelined(&sql).err_into(),
        attributes,
        unpublished_columns(connection, settings, oids),
    )?;

    let relations = rows
        .iter()
        .filter_map(|row| Some((parsed(row, 0)?, Relation::from_row(row))));
    let mut relations: HashMap<u32, Relation> = relations.collect();
    for row in &attributes {
        if let Some(relation) = parsed(row, 0).and_then(|oid| relations.get_mut(&oid)) {
            relation.attributes.push(Attribute::from_row(row, &types));
        }
    }

    for unpublished in unpublished {
        let relation = relations.get_mut(&unpublished.table).into_iter();
        for attribute in relation.flat_map(|relation| &mut relation.attributes) {
            attribute.is_published &= attribute.name != unpublished.column;
        }
    }
    Ok(relations)
}

/// For each type, the versions of the enum labels and composite fields that it contains, and whether it is an enum.
async fn type_parts(connection: &Connection, types: BTreeSet<u32>) -> Result<HashMap<u32, (Vec<u64>, bool)>> {
    let mut parts: HashMap<u32, (Vec<u64>, bool)> = HashMap::new();
    if types.is_empty() {
        return Ok(parts);
    }

    let sql = format!(
        "WITH RECURSIVE contained (root, member) AS (SELECT t, t FROM pg_catalog.unnest({}) t UNION \
           SELECT root, x.member FROM contained c JOIN pg_catalog.pg_type t ON t.oid = c.member CROSS JOIN LATERAL ( \
             SELECT t.typbasetype UNION ALL SELECT t.typelem \
             UNION ALL SELECT rngsubtype FROM pg_catalog.pg_range WHERE rngtypid = t.oid \
             UNION ALL SELECT atttypid FROM pg_catalog.pg_attribute WHERE attrelid = t.typrelid) x (member) \
           WHERE x.member >= {FIRST_USER_OID}) \
         SELECT root, e.xmin::text, root = member, e.oid, 0 FROM contained JOIN pg_catalog.pg_enum e ON e.enumtypid = member \
         UNION ALL SELECT root, a.xmin::text, false, member, a.attnum FROM contained JOIN pg_catalog.pg_type t ON t.oid = member \
           JOIN pg_catalog.pg_attribute a ON a.attrelid = t.typrelid AND a.attnum > 0 ORDER BY 4, 5",
        oid_array(types.into_iter())
    );

    for row in connection.pipelined(&sql).await? {
        let entry = parts.entry(parsed(&row, 0).unwrap_or_default()).or_default();
        entry.0.push(number(&row, 1));
        entry.1 = is_true(&row, 2);
    }
    Ok(parts)
}

pub(crate) fn oid_array(oids: impl Iterator<Item = u32>) -> String {
    format!("'{{{}}}'::oid[]", joined(oids.map(|oid| oid.to_string())))
}

fn number(row: &Tuple, index: usize) -> u64 {
    parsed(row, index).unwrap_or_default()
}
