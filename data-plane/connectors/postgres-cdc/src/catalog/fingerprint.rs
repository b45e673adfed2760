//! What the offset remembers of a table. Names are hashed, so that the offset has room for thousands of tables.

use std::collections::BTreeSet;

/// The reaction that a change of a table needs, in ascending order of effort.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reaction {
    #[default]
    Nothing,
    OneRow,
    Backfill,
    /// A truncate event, and then a backfill.
    Reload,
}

const REACTIONS: [Reaction; 4] = [
    Reaction::Nothing,
    Reaction::OneRow,
    Reaction::Backfill,
    Reaction::Reload,
];
const VARCHAR: u64 = 1043;
/// The types that all settings convert alike: `bool`, the integers, `text`, `char`, `varchar` and `uuid`.
const PLAIN_TYPES: [u64; 8] = [16, 20, 21, 23, 25, 1042, VARCHAR, 2950];
/// The [`Column::treatment`] of a column that the filters exclude.
pub(crate) const EXCLUDED: u64 = 1;

/// A summary of a table's catalog rows. Each version field is the `xmin` of a catalog row, or a digest of several, and
/// so reveals even a change that was undone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) oid: u64,
    /// The version of the table's row type, which changes only with the table's name, schema or owner.
    pub(crate) name_version: u64,
    pub(crate) owner: u64,
    /// The OID of the catalog row that publishes the table, or 0.
    pub(crate) publication: u64,
    /// The OID of the key's constraint, or else of its index.
    pub(crate) key: u64,
    pub(crate) key_version: u64,
    pub(crate) columns_version: u64,
    /// A digest of the settings that decide how types are converted.
    pub(crate) modes: u64,
    /// The columns, by attribute number. A dropped column has only zeros.
    pub(crate) columns: Vec<Column>,
    /// The table itself, and its partitions if it is published through its root.
    pub(crate) storage: Vec<Storage>,
    /// The names of former columns, whose values a copy may still have.
    pub(crate) retired: Vec<u64>,
    pub(crate) evidence: Evidence,
}

/// What the stream has shown since the fingerprint was taken.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Evidence {
    pub(crate) reaction: Reaction,
    /// The columns that streamed changes had in addition to the known columns.
    pub(crate) columns: Vec<Column>,
    /// The unknown partitions that had changes.
    pub(crate) partitions: Vec<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: u64,
    pub(crate) type_oid: u64,
    /// The type modifier plus one, so that 0 means no modifier.
    pub(crate) modifier: u64,
    pub(crate) is_key: bool,
    /// [`EXCLUDED`], a digest of the column's mask, or 0.
    pub(crate) treatment: u64,
    /// The number and the digest of the other catalog rows that decide the column's text, such as enum labels.
    pub(crate) parts: (u64, u64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Storage {
    pub(crate) oid: u64,
    pub(crate) file: u64,
    /// The version of the row that makes the table a partition.
    pub(crate) link_version: u64,
    /// Whether the partition was empty at a check and has had no changes since, so that no copy has a row of it.
    pub(crate) is_empty: bool,
}

/// Hashes bytes with FNV-1a. The result is stored, so the function must never change.
pub(crate) fn hash(bytes: impl IntoIterator<Item = u8>) -> u64 {
    bytes.into_iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns a 32-bit hash of the numbers, or 0 if there are none.
pub(crate) fn digest(numbers: impl IntoIterator<Item = u64>) -> u64 {
    let mut bytes = numbers.into_iter().flat_map(u64::to_le_bytes).peekable();
    if bytes.peek().is_none() {
        return 0;
    }
    let hash = hash(bytes);
    (hash >> 32) ^ (hash & u64::from(u32::MAX))
}

/// Hashes a name. The low 32 bits hash its lower-case form. The high 32 bits hash the exact name, and are 0 if it is
/// already in lower case.
pub(crate) fn name_digest(name: &str) -> u64 {
    let lower = name.to_lowercase();
    let short = |name: &str| digest([hash(name.bytes())]);
    short(&lower) | if lower == name { 0 } else { short(name) << 32 }
}

/// Compares two name digests as a sink that ignores case would compare the names.
pub(crate) fn is_same_name(one: u64, other: u64) -> bool {
    one << 32 == other << 32
}

impl Storage {
    /// Whether both are the same partition, which has stayed attached.
    pub(crate) fn is_same_partition(&self, other: &Self) -> bool {
        (self.oid, self.link_version) == (other.oid, other.link_version)
    }

    pub(crate) fn is_unchanged(&self, other: &Self) -> bool {
        self.is_same_partition(other) && self.file == other.file
    }
}

impl Column {
    pub(crate) fn new(name: &str, type_oid: u32, modifier: i32) -> Self {
        Self {
            name: name_digest(name),
            type_oid: type_oid.into(),
            modifier: modifier.wrapping_add(1).cast_unsigned().into(),
            ..Self::default()
        }
    }

    pub(crate) fn is_dropped(&self) -> bool {
        self.type_oid == 0
    }

    pub(crate) fn depends_on_modes(&self) -> bool {
        !PLAIN_TYPES.contains(&self.type_oid)
    }

    /// Whether `later` has this name and type, or is a longer `varchar`.
    pub(crate) fn is_continued_by(&self, later: &Self) -> bool {
        let is_longer = later.modifier == 0 || (1..later.modifier).contains(&self.modifier);
        (self.name, self.type_oid) == (later.name, later.type_oid)
            && (self.modifier == later.modifier || self.type_oid == VARCHAR && is_longer)
    }

    fn to_numbers(self) -> [u64; 7] {
        let is_key = self.is_key.into();
        let (count, digest) = self.parts;
        [
            self.name,
            self.type_oid,
            self.modifier,
            is_key,
            self.treatment,
            count,
            digest,
        ]
    }

    fn from_numbers([name, type_oid, modifier, is_key, treatment, count, digest]: [u64; 7]) -> Self {
        Self {
            name,
            type_oid,
            modifier,
            is_key: is_key != 0,
            treatment,
            parts: (count, digest),
        }
    }
}

impl Fingerprint {
    /// Whether the table with this OID and these columns has the fingerprint's record key. `key` names its columns.
    pub(crate) fn has_key(&self, oid: u32, columns: &[Column], key: &[&str]) -> bool {
        let key: BTreeSet<u64> = key.iter().map(|name| name_digest(name)).collect();
        let known_key = || self.columns.iter().filter(|column| column.is_key);
        self.oid == u64::from(oid)
            && key == known_key().map(|column| column.name).collect()
            && known_key().all(|known| columns.iter().any(|column| known.is_continued_by(column)))
    }

    /// The stored form: lists separated by `|`, of tuples separated by `,`, of hexadecimal numbers separated by `.`.
    pub(crate) fn encode(&self, table: u64) -> String {
        let header = [
            table,
            self.oid,
            self.name_version,
            self.owner,
            self.publication,
            self.key,
            self.key_version,
            self.columns_version,
            self.modes,
            self.evidence.reaction as u64,
        ];

        let lists = [
            pack(&[header], |header| header),
            pack(&self.columns, Column::to_numbers),
            pack(&self.storage, |one| {
                [one.oid, one.file, one.link_version, one.is_empty.into()]
            }),
            pack(&self.retired, |name| [name]),
            pack(&self.evidence.columns, Column::to_numbers),
            pack(&self.evidence.partitions, |oid| [oid]),
        ];
        lists.join("|")
    }

    pub(crate) fn decode(text: &str) -> Option<(u64, Self)> {
        let mut lists = text.split('|');
        let [
            table,
            oid,
            name_version,
            owner,
            publication,
            key,
            key_version,
            columns_version,
            modes,
            reaction,
        ] = unpack(lists.next()?, |header| header)?.pop()?;

        let fingerprint = Self {
            oid,
            name_version,
            owner,
            publication,
            key,
            key_version,
            columns_version,
            modes,
            columns: unpack(lists.next()?, Column::from_numbers)?,
            storage: unpack(lists.next()?, |[oid, file, link_version, is_empty]| Storage {
                oid,
                file,
                link_version,
                is_empty: is_empty != 0,
            })?,
            retired: unpack(lists.next()?, |[name]| name)?,
            evidence: Evidence {
                reaction: *REACTIONS.get(usize::try_from(reaction).ok()?)?,
                columns: unpack(lists.next()?, Column::from_numbers)?,
                partitions: unpack(lists.next()?, |[oid]| oid)?,
            },
        };
        Some((table, fingerprint))
    }
}

/// Encodes items as tuples of numbers, omitting the trailing zeros of each tuple.
pub(crate) fn pack<T: Copy, const N: usize>(items: &[T], numbers: impl Fn(T) -> [u64; N]) -> String {
    let tuple = |item: &T| {
        let text = numbers(*item).map(|number| format!("{number:x}")).join(".");
        text.trim_end_matches(".0").to_owned()
    };
    items.iter().map(tuple).collect::<Vec<_>>().join(",")
}

pub(crate) fn unpack<T, const N: usize>(text: &str, item: impl Fn([u64; N]) -> T) -> Option<Vec<T>> {
    let tuple = |text: &str| {
        let mut numbers = [0; N];
        for (number, digits) in numbers.iter_mut().zip(text.split('.')) {
            *number = u64::from_str_radix(digits, 16).ok()?;
        }
        Some(item(numbers))
    };
    text.split_terminator(',').map(tuple).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_fingerprint_keeps_its_form() {
        let text = "a.4000.2f0.a.4010.4005.1.2.d0.3|b1.17.0.1,0,b2.413.f.0.1.2.c0|4000.4020,4001.4001.2f1.1|b3|b4.19|4002";
        let (table, fingerprint) = Fingerprint::decode(text).unwrap();
        assert_eq!(fingerprint.evidence.reaction, Reaction::Reload);
        assert!(fingerprint.columns[0].is_key && fingerprint.columns[1].is_dropped());
        assert_eq!(fingerprint.encode(table), text);
        assert_eq!(hash(*b"a"), 0xaf63_dc4c_8601_ec8c);
    }
}
