//! Decodes the messages of the `pgoutput` plugin, protocol version 1 in text format.

use bytes::{Buf, Bytes};

use crate::cursor::{Cursor, DecodeError};
use crate::lsn::Lsn;
use crate::tuple::Tuple;

/// PostgreSQL's epoch, 2000-01-01, in microseconds since 1970.
pub(crate) const POSTGRES_EPOCH_MICROS: i64 = 946_684_800_000_000;

/// A logical replication message. Times are commit times, in microseconds since 1970.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// `final_lsn` is the position of the transaction's commit record.
    Begin {
        final_lsn: Lsn,
        time: i64,
        xid: u32,
    },
    /// `end_lsn` is the position after the commit record.
    Commit {
        end_lsn: Lsn,
        time: i64,
    },
    /// The transaction was replicated from another server, where it committed at `lsn`.
    Origin {
        lsn: Lsn,
        name: String,
    },
    /// Precedes a table's first change in a session, and its first change after its definition may have changed.
    Relation(Relation),
    /// Precedes a relation that has a column of this user-defined type. For a domain, the names are those of its base
    /// type. The schema `pg_catalog` is sent as an empty string.
    Type {
        oid: u32,
        schema: String,
        name: String,
    },
    Insert {
        relation: u32,
        new: Tuple,
    },
    /// If `is_old_full`, `old` has all values. Otherwise it has the replica identity's values, and nulls for the other
    /// columns.
    Update {
        relation: u32,
        old: Option<Tuple>,
        is_old_full: bool,
        new: Tuple,
    },
    Delete {
        relation: u32,
        old: Tuple,
    },
    Truncate {
        relations: Vec<u32>,
    },
    /// A message written by `pg_logical_emit_message`.
    Logical {
        is_transactional: bool,
        prefix: String,
        content: Bytes,
    },
}

/// A table's definition at the time of the changes that follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relation {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    /// As in `pg_class.relreplident`: `d` (default), `n` (nothing), `f` (full) or `i` (index).
    pub replica_identity: u8,
    pub columns: Vec<RelationColumn>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelationColumn {
    pub name: String,
    pub type_oid: u32,
    pub type_modifier: i32,
    /// Whether the column is part of the replica identity.
    pub is_identity: bool,
}

#[inline]
pub(crate) fn decode(mut bytes: Bytes) -> Result<Message, DecodeError> {
    let mut cursor = Cursor(&bytes);
    let kind = cursor.u8()?;
    if matches!(kind, b'I' | b'U' | b'D') {
        let relation = cursor.u32()?;
        let tuple_kind = cursor.u8()?;
        let header = bytes.len() - cursor.0.len();
        bytes.advance(header);
        return change(kind, relation, tuple_kind, bytes);
    }

    let message = match kind {
        b'B' => Message::Begin {
            final_lsn: Lsn(cursor.u64()?),
            time: time(&mut cursor)?,
            xid: cursor.u32()?,
        },
        b'C' => {
            let _flags = cursor.u8()?;
            let _commit_lsn = cursor.u64()?;
            Message::Commit {
                end_lsn: Lsn(cursor.u64()?),
                time: time(&mut cursor)?,
            }
        }
        _ => infrequent(kind, &mut cursor, &bytes)?,
    };

    cursor.finish()?;
    Ok(message)
}

#[inline]
fn time(cursor: &mut Cursor<'_>) -> Result<i64, DecodeError> {
    Ok(cursor.u64()?.cast_signed().saturating_add(POSTGRES_EPOCH_MICROS))
}

/// Decodes an insert, update or delete. `rest` starts at the first tuple, which is new (`N`), a key (`K`) or old (`O`).
#[inline]
fn change(kind: u8, relation: u32, tuple_kind: u8, mut rest: Bytes) -> Result<Message, DecodeError> {
    let unknown = |byte| DecodeError::Unknown("tuple kind", byte);
    Ok(match (kind, tuple_kind) {
        (b'I', b'N') => Message::Insert {
            relation,
            new: Tuple::from_pgoutput(rest)?,
        },
        (b'U', b'N') => Message::Update {
            relation,
            old: None,
            is_old_full: false,
            new: Tuple::from_pgoutput(rest)?,
        },
        (b'U', b'K' | b'O') => {
            let old = Some(Tuple::split_from(&mut rest)?);
            match Cursor(&rest).u8()? {
                b'N' => rest.advance(1),
                other => return Err(unknown(other)),
            }
            Message::Update {
                relation,
                old,
                is_old_full: tuple_kind == b'O',
                new: Tuple::from_pgoutput(rest)?,
            }
        }
        (b'D', b'K' | b'O') => Message::Delete {
            relation,
            old: Tuple::from_pgoutput(rest)?,
        },
        _ => return Err(unknown(tuple_kind)),
    })
}

/// Decodes the messages other than inserts, updates and deletes. Lists grow as their items are read, so a corrupt count
/// allocates nothing.
fn infrequent(kind: u8, cursor: &mut Cursor<'_>, buffer: &Bytes) -> Result<Message, DecodeError> {
    Ok(match kind {
        b'O' => Message::Origin {
            lsn: Lsn(cursor.u64()?),
            name: cursor.str()?.to_owned(),
        },
        b'R' => Message::Relation(relation(cursor)?),
        b'Y' => Message::Type {
            oid: cursor.u32()?,
            schema: String::from_utf8_lossy(cursor.terminated()?).into_owned(),
            name: String::from_utf8_lossy(cursor.terminated()?).into_owned(),
        },
        b'T' => {
            let count = cursor.u32()?;
            let _options = cursor.u8()?;
            let mut relations = Vec::new();
            for _ in 0..count {
                relations.push(cursor.u32()?);
            }
            Message::Truncate { relations }
        }
        b'M' => {
            let flags = cursor.u8()?;
            let _lsn = cursor.u64()?;
            let prefix = String::from_utf8_lossy(cursor.terminated()?).into_owned();
            let length = cursor.u32()?;
            Message::Logical {
                is_transactional: flags & 1 != 0,
                prefix,
                content: buffer.slice_ref(cursor.bytes(length)?),
            }
        }
        other => return Err(DecodeError::Unknown("pgoutput message type", other)),
    })
}

fn relation(cursor: &mut Cursor<'_>) -> Result<Relation, DecodeError> {
    let mut relation = Relation {
        oid: cursor.u32()?,
        schema: match cursor.str()? {
            "" => "pg_catalog".to_owned(),
            schema => schema.to_owned(),
        },
        name: cursor.str()?.to_owned(),
        replica_identity: cursor.u8()?,
        columns: Vec::new(),
    };
    for _ in 0..cursor.u16()? {
        relation.columns.push(RelationColumn {
            is_identity: cursor.u8()? & 1 != 0,
            name: cursor.str()?.to_owned(),
            type_oid: cursor.u32()?,
            type_modifier: cursor.u32()?.cast_signed(),
        });
    }
    Ok(relation)
}

#[cfg(test)]
mod tests;
