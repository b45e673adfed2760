//! Reads the columns of tables, and the types that they contain.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use futures::try_join;
use towpath_connect::Result;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_copy::conditions::{Collation, OperandType};
use towpath_copy::messages::user_type::Kind;
use towpath_copy::messages::{Column, Composite, Enumeration, Label, Name, Type, TypeKind, UserType};
use towpath_postgres_wire::{Connection, Tuple, quote_literal};

use super::{field, group, grouped, name_at, numbers, referenced_columns};
use crate::catalog::survey::{FIRST_USER_OID, Surveyed, oid_array};
use crate::server::database::{is_true, parsed};

const INTERVAL: u32 = 1186;

/// SQL that selects the fields, base type or subtype of a type `t`.
const MEMBERS: &str = "SELECT attnum, attname::text, atttypid, atttypmod, attcollation FROM pg_attribute \
    WHERE attrelid = t.typrelid AND attnum > 0 AND NOT attisdropped \
    UNION ALL SELECT 0, '', t.typbasetype, t.typtypmod, t.typcollation WHERE t.typtype = 'd' \
    UNION ALL SELECT 0, '', rngsubtype, -1, rngcollation FROM pg_range WHERE rngtypid = t.oid";
/// SQL for the element type of an array `t`, or the range type of a multirange `t`.
const ELEMENT: &str = "CASE WHEN t.typtype = 'm' THEN (SELECT rngtypid FROM pg_range r WHERE to_jsonb(r) ->> 'rngmultitypid' = t.oid::text) \
    ELSE (SELECT e.oid FROM pg_type e WHERE e.oid = t.typelem AND e.typarray = t.oid) END";
/// The values of a [`Member`] `a`, and the joins that they need.
const MEMBER: &str = "a.attnum, a.attname, a.atttypid, a.atttypmod, \
    CASE WHEN a.atttypmod >= 0 THEN format_type(a.atttypid, a.atttypmod) END, n.nspname, c.collname, \
    c.collisdeterministic";
const COLLATION: &str = "LEFT JOIN pg_type y ON y.oid = a.atttypid \
    LEFT JOIN pg_collation c ON c.oid = NULLIF(a.attcollation, y.typcollation) LEFT JOIN pg_namespace n ON n.oid = c.collnamespace";

#[derive(Default)]
pub(crate) struct Types {
    types: HashMap<u32, TypeRow>,
    members: HashMap<u32, Vec<Member>>,
    labels: HashMap<u32, Vec<Label>>,
    /// The enums with a label that was added or renamed in the part of the log that the slot retains.
    relabeled: BTreeSet<u64>,
}

struct TypeRow {
    name: Name,
    /// The value of `pg_type.typtype`.
    class: char,
    element: Option<u32>,
    extension: String,
    length: i16,
}

/// A column of a table, or a part of a type.
pub(super) struct Member {
    pub(super) id: u32,
    pub(super) name: String,
    pub(super) type_oid: u32,
    modifiers: Vec<String>,
    collation: Option<Name>,
    /// Whether `collation` treats only identical texts as equal.
    is_deterministic: bool,
    /// The size of the type, which the catalog keeps even for a dropped column.
    pub(super) length: i16,
    pub(super) fill: Option<Bytes>,
    /// For a generated column, the OID of its expression and the columns that it uses.
    pub(super) generator: Option<(u32, Vec<u32>)>,
}

/// Reads all columns of the tables, including dropped ones, and those of their partitions that have a `fill`.
pub(super) async fn read_columns(
    connection: &Connection,
    tables: &[Surveyed],
) -> Result<HashMap<u32, Vec<Member>>> {
    let sql = format!(
        "SELECT a.attrelid, {MEMBER}, a.attlen, CASE WHEN a.atthasmissing THEN array_to_string(a.attmissingval, '') END, \
         d.oid, CASE WHEN d.oid > 0 THEN {} END FROM pg_attribute a {COLLATION} \
         LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum AND a.attgenerated <> '' \
         WHERE {} ORDER BY 1, 2",
        referenced_columns("d.adbin::text"),
        is_column_of(tables)
    );
    grouped(connection, &sql, Member::from_row).await
}

/// Returns the condition that [`read_columns`] reads the row `a` of `pg_attribute`.
fn is_column_of(tables: &[Surveyed]) -> String {
    let partitions = tables.iter().flat_map(|table| &table.partitions);
    format!(
        "a.attnum > 0 AND (a.attrelid = ANY ({}) OR a.atthasmissing AND a.attrelid = ANY ({}))",
        oid_array(tables.iter().map(|table| table.listed.oid)),
        oid_array(partitions.map(super::oid_of))
    )
}

impl Member {
    fn from_row(row: &Tuple) -> Self {
        Self {
            id: field(row, 1),
            name: field(row, 2),
            type_oid: field(row, 3),
            modifiers: modifiers(field(row, 3), field(row, 4), row.text(5)),
            collation: name_at(row, 6),
            is_deterministic: is_true(row, 8),
            length: field(row, 9),
            fill: parsed::<String>(row, 10).map(Bytes::from),
            generator: parsed(row, 11).map(|oid| (oid, numbers(row, 12))),
        }
    }
}

/// The arguments that give the type this modifier. An interval's fields are a bit mask.
fn modifiers(type_oid: u32, modifier: i32, spelling: Option<&str>) -> Vec<String> {
    const ANY_PRECISION: i32 = 0xffff;
    let Some(spelling) = spelling else {
        return Vec::new();
    };
    // `INTERVAL + 1` is the OID of the array type `interval[]`.
    if [INTERVAL, INTERVAL + 1].contains(&type_oid) {
        let parts = [modifier >> 16, modifier & ANY_PRECISION].into_iter();
        return parts
            .filter(|part| *part != ANY_PRECISION)
            .map(|part| part.to_string())
            .collect();
    }
    let list = spelling
        .rsplit_once('(')
        .and_then(|(_, rest)| rest.split_once(')'));
    list.iter()
        .flat_map(|(list, _)| list.split(','))
        .map(|word| word.trim().to_owned())
        .collect()
}

impl Types {
    /// Reads the types that the tables' columns are or contain.
    pub(super) async fn read(connection: &Connection, tables: &[Surveyed], slot: &str) -> Result<Self> {
        // Each query finds the types itself, so that none has to wait for another.
        let oids = format!(
            "ARRAY(WITH RECURSIVE used (oid) AS (SELECT atttypid FROM pg_attribute a WHERE {} \
               UNION SELECT x.oid FROM used JOIN pg_type t USING (oid), \
               LATERAL (SELECT atttypid FROM ({MEMBERS}) m UNION ALL SELECT {ELEMENT}) x (oid)) TABLE used)",
            is_column_of(tables)
        );
        let types = format!(
            "SELECT t.oid, n.nspname, t.typname, t.typtype, {ELEMENT}, (SELECT x.extname FROM pg_depend d \
               JOIN pg_extension x ON x.oid = d.refobjid WHERE d.classid = 'pg_type'::regclass AND d.objid = t.oid \
               AND d.deptype = 'e'), t.typlen \
             FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE t.oid = ANY ({oids})"
        );
        let members = format!(
            "SELECT t.oid, {MEMBER} FROM pg_type t CROSS JOIN LATERAL ({MEMBERS}) a {COLLATION} \
             WHERE t.oid = ANY ({oids}) ORDER BY 1, 2"
        );
        let labels = format!(
            "SELECT enumtypid, oid, enumlabel FROM pg_enum WHERE enumtypid = ANY ({oids}) ORDER BY enumsortorder"
        );
        let relabeled = format!(
            "SELECT t.oid FROM pg_enum e JOIN pg_type t ON t.oid = e.enumtypid, pg_replication_slots s \
             WHERE s.slot_name = {} AND NOT e.xmin = t.xmin AND age(e.xmin) BETWEEN 0 AND age(s.catalog_xmin)",
            quote_literal(slot)
        );
        let (types, members, labels, relabeled) = try_join!(
            connection.pipelined(&types),
            connection.pipelined(&members),
            connection.pipelined(&labels),
            connection.pipelined(&relabeled),
        )?;

        let type_row = |row: &Tuple| TypeRow {
            name: name_at(row, 1).unwrap_or_default(),
            class: field(row, 3),
            element: parsed(row, 4),
            extension: field(row, 5),
            length: field(row, 6),
        };
        let label = |row: &Tuple| Label {
            id: field(row, 1),
            text: field(row, 2),
        };
        Ok(Self {
            types: types.iter().map(|row| (field(row, 0), type_row(row))).collect(),
            members: group(&members, Member::from_row),
            labels: group(&labels, label),
            relabeled: relabeled.iter().map(|row| field(row, 0)).collect(),
        })
    }

    /// Whether this type's labels were changed so recently that a label in a logged change may have meant another
    /// value.
    pub(crate) fn may_be_relabeled(&self, oid: u64) -> bool {
        let mut contained = Vec::new();
        self.collect(oid.try_into().unwrap_or_default(), &mut contained);
        contained.iter().any(|one| self.relabeled.contains(&one.id))
    }

    /// The value of `pg_type.typlen`, if a copied table has the type.
    pub(crate) fn length(&self, oid: u32) -> Option<i16> {
        Some(self.types.get(&oid)?.length)
    }

    /// The labels of an enum, or of the enum in an array or domain.
    pub(crate) fn labels(&self, oid: u32) -> Option<&[Label]> {
        let row = self.types.get(&oid)?;
        match row.class {
            'e' => Some(self.labels.get(&oid).map_or(&[], Vec::as_slice)),
            'd' => self.labels(self.members(oid).first()?.type_oid),
            _ => self.labels(row.element?),
        }
    }

    pub(super) fn column(&self, member: &Member) -> Column {
        let own = self.types.get(&member.type_oid);
        let element = own.filter(|row| row.class != 'm').and_then(|row| row.element);
        let oid = element.unwrap_or(member.type_oid);
        let row = self.types.get(&oid);
        Column {
            id: member.id,
            name: member.name.clone(),
            r#type: Some(Type {
                kind: self.kind(oid).unwrap_or_default().into(),
                name: row.map(|row| row.name.clone()),
                modifiers: member.modifiers.clone(),
                is_array: element.is_some(),
                extension: row.map(|row| row.extension.clone()).unwrap_or_default(),
                labels: Vec::new(),
            }),
            collation: member.collation.clone(),
            is_nullable: true,
            ..Column::default()
        }
    }

    /// Adds the user-defined types that the type is or contains, each after those that it uses.
    pub(super) fn collect(&self, oid: u32, found: &mut Vec<UserType>) {
        let is_new = oid >= FIRST_USER_OID && found.iter().all(|known| known.id != u64::from(oid));
        let Some(row) = self
            .types
            .get(&oid)
            .filter(|row| is_new && row.extension.is_empty())
        else {
            return;
        };

        for used in self
            .members(oid)
            .iter()
            .map(|member| member.type_oid)
            .chain(row.element)
        {
            self.collect(used, found);
        }

        let mut fields: Vec<_> = self
            .members(oid)
            .iter()
            .map(|member| self.column(member))
            .collect();
        let kind = match row.class {
            'e' => self.labels(oid).map(|labels| {
                Kind::Enumeration(Enumeration {
                    labels: labels.to_vec(),
                })
            }),
            'd' => fields.pop().map(Kind::Domain),
            'r' => fields.pop().map(Kind::Range),
            'c' => Some(Kind::Composite(Composite { fields })),
            _ => None,
        };

        if kind.is_some() {
            found.push(UserType {
                id: oid.into(),
                name: Some(row.name.clone()),
                kind,
            });
        }
    }

    /// Returns `None` if a row condition cannot compare the type's values.
    pub(super) fn operand_type(&self, oid: u32) -> Option<OperandType> {
        let row = self.types.get(&oid)?;
        Some(match (row.class, row.name.name.as_str()) {
            ('d', _) => self.operand_type(self.members(oid).first()?.type_oid)?,
            ('e', _) => {
                OperandType::Labels(self.labels(oid)?.iter().map(|label| label.text.clone()).collect())
            }
            ('b', "text" | "varchar" | "name" | "citext") => OperandType::Text,
            ('b', "numeric") => OperandType::Decimal,
            ('b', "date") => OperandType::Date,
            ('b', "timestamp") => OperandType::Timestamp,
            ('b', "timestamptz") => OperandType::Instant,
            ('b', "bpchar") => OperandType::PaddedText,
            ('b', "bool") => OperandType::Boolean,
            ('b', "int2" | "int4" | "int8") => OperandType::Integer,
            ('b', "uuid") => OperandType::Uuid,
            _ => return None,
        })
    }

    /// Returns how a row condition compares a column's text, or `None` if only identical texts are equal.
    pub(super) fn collation(&self, column: &Member) -> Option<Collation> {
        let domains = std::iter::successors(Some(column), |member| {
            let is_domain = self.types.get(&member.type_oid)?.class == 'd';
            self.members(member.type_oid).first().filter(|_| is_domain)
        });

        // Do what the operators of `citext` do, because the session's search path hides them.
        let base = self.types.get(&domains.clone().last()?.type_oid)?;
        if base.name.name == "citext" {
            let sql = [
                "pg_catalog.lower(",
                "::pg_catalog.text COLLATE pg_catalog.\"default\")",
            ];
            return Some(Collation {
                sql: sql.map(str::to_owned),
                distinguishes_ascii: true,
            });
        }

        let member = domains.into_iter().find(|member| member.collation.is_some())?;
        let name = member.collation.as_ref().filter(|_| !member.is_deterministic)?;
        let [schema, name] = [&name.schema, &name.name].map(|part| quote_identifier(part));
        Some(Collation {
            sql: [
                String::new(),
                format!("::pg_catalog.text COLLATE {schema}.{name}"),
            ],
            distinguishes_ascii: false,
        })
    }

    fn members(&self, oid: u32) -> &[Member] {
        self.members.get(&oid).map_or(&[], Vec::as_slice)
    }

    fn kind(&self, oid: u32) -> Option<TypeKind> {
        let row = self.types.get(&oid)?;
        Some(match (row.class, row.name.name.as_str()) {
            ('d', _) => self.kind(self.members(oid).first()?.type_oid)?,
            ('e', _) | ('b', "text" | "varchar" | "bpchar" | "name" | "citext" | "xml") => TypeKind::Text,
            ('b', "bool") => TypeKind::Boolean,
            ('b', "int2") => TypeKind::Int16,
            ('b', "int4") => TypeKind::Int32,
            ('b', "int8") => TypeKind::Int64,
            ('b', "float4") => TypeKind::Float32,
            ('b', "float8") => TypeKind::Float64,
            ('b', "numeric") => TypeKind::Decimal,
            ('b', "bytea") => TypeKind::Binary,
            ('b', "date") => TypeKind::Date,
            ('b', "time") => TypeKind::Time,
            ('b', "timestamp") => TypeKind::Timestamp,
            ('b', "timestamptz") => TypeKind::Instant,
            ('b', "json" | "jsonb") => TypeKind::Json,
            ('b', "uuid") => TypeKind::Uuid,
            _ => return None,
        })
    }
}
