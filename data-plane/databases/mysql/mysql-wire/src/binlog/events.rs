//! Parses the bodies of the events other than table maps and rows.

use std::borrow::Cow;

use super::compression::inflate;
use super::{Body, HEADER_BYTES};
use crate::charset::Charset;
use crate::cursor::{Cursor, DecodeError, text};
use crate::gtid::{Gtid, Identifier, Last, MAX_NUMBER, Origin, Uuid, parse_tag};

/// Returns whether a format description event declares checksums for itself and the following events.
pub(super) fn announces_checksums(body: &[u8]) -> Result<bool, DecodeError> {
    let mut cursor = Cursor(body);
    let version = cursor.u16()?;
    let _server_version_and_creation_time = cursor.array::<54>()?;
    if version != 4 || usize::from(cursor.u8()?) != HEADER_BYTES {
        return Err(DecodeError::Unknown("binlog version", version.into()));
    }
    // A format description always has room for a checksum, even if checksums are disabled.
    match cursor.0 {
        [.., 0, _, _, _, _] => Ok(false),
        [.., 1, _, _, _, _] => Ok(true),
        [.., algorithm, _, _, _, _] => Err(DecodeError::Unknown("checksum algorithm", (*algorithm).into())),
        _ => Err(DecodeError::Truncated),
    }
}

pub(super) fn rotate(body: &[u8]) -> Result<(String, u64), DecodeError> {
    let mut cursor = Cursor(body);
    let position = cursor.u64()?;
    Ok((text(cursor.0), position))
}

/// Returns the file and the position in a heartbeat of version 2.
pub(super) fn heartbeat(body: &[u8]) -> Result<(&[u8], u64), DecodeError> {
    let mut cursor = Cursor(body);
    let mut file = &[][..];
    let mut position = 0;
    while !cursor.0.is_empty() {
        match cursor.packed()? {
            0 => break,
            1 => file = cursor.packed_bytes()?,
            2 => position = Cursor(cursor.packed_bytes()?).packed()?,
            _ => {
                cursor.packed_bytes()?;
            }
        }
    }
    Ok((file, position))
}

pub(super) fn incident(body: &[u8]) -> Result<Body, DecodeError> {
    let mut cursor = Cursor(body);
    let number = cursor.u16()?;
    Ok(Body::Incident(match cursor.prefixed(1) {
        Ok(message) if !message.is_empty() => text(message),
        _ if number == 1 => "events were lost".to_owned(),
        _ => format!("incident {number}"),
    }))
}

/// The status variables of a statement.
#[derive(Default)]
struct Status {
    sql_mode: u64,
    client_collation: Option<u16>,
    server_collation: Option<u16>,
    is_atomic_ddl: Option<bool>,
}

impl Status {
    /// Parses the status variables. They have no lengths, so reading ends at the first unknown one.
    fn parse(mut cursor: Cursor<'_>) -> Result<Self, DecodeError> {
        const DDL_XID: u8 = 17;
        /// A variable that MySQL 8 logs with every statement, after `DDL_XID`.
        const DEFAULT_COLLATION: u8 = 18;
        /// The count that stands for too many databases to list.
        const UNLISTED: u8 = 254;

        let mut status = Self::default();
        while let Ok(variable) = cursor.u8() {
            let skipped = match variable {
                1 => {
                    status.sql_mode = cursor.u64()?;
                    0
                }
                4 => {
                    let client = cursor.u16()?;
                    let _connection = cursor.u16()?;
                    let server = cursor.u16()?;
                    status.client_collation = Some(client);
                    status.server_collation = Some(server);
                    0
                }
                // Flags, and the settings of `AUTO_INCREMENT`.
                0 | 3 => 4,
                // The time zone and the catalog.
                5 | 6 => cursor.uint(1)?,
                // The locale and the database's collation.
                7 | 8 => 2,
                // The names of the changed databases, each with a terminator.
                12 => {
                    let count = Some(cursor.u8()?).filter(|count| *count != UNLISTED);
                    let names = cursor
                        .0
                        .split(|byte| *byte == 0)
                        .take(count.map_or(0, usize::from));
                    names.map(|name| name.len() as u64 + 1).sum()
                }
                // Microseconds.
                13 => 3,
                // `explicit_defaults_for_timestamp`.
                16 => 1,
                DDL_XID | DEFAULT_COLLATION => {
                    status.is_atomic_ddl = Some(variable == DDL_XID);
                    break;
                }
                _ => break,
            };
            cursor.bytes(skipped)?;
        }
        Ok(status)
    }
}

/// Parses a query event. `extra_bytes` further bytes follow its fixed fields.
pub(super) fn query(body: &[u8], extra_bytes: u64, is_compressed: bool) -> Result<Body, DecodeError> {
    let mut cursor = Cursor(body);
    let thread = cursor.u32()?;
    let _duration = cursor.u32()?;
    let database_bytes = cursor.u8()?;
    let _error_code = cursor.u16()?;
    let status_bytes = cursor.u16()?;
    cursor.bytes(extra_bytes)?;
    let status = Status::parse(Cursor(cursor.bytes(status_bytes.into())?))?;
    let database = text(cursor.bytes(database_bytes.into())?);
    let _terminator = cursor.u8()?;

    let bytes = if is_compressed {
        Cow::Owned(inflate(cursor.0, true)?)
    } else {
        Cow::Borrowed(cursor.0)
    };
    // Skip decoding for `BEGIN`, which occurs in every MySQL transaction.
    let charset = status
        .client_collation
        .filter(|_| *bytes != *b"BEGIN")
        .and_then(Charset::from_collation);
    let decoded = charset.and_then(|charset| charset.decode(&bytes).ok());

    Ok(Body::Query {
        thread,
        database,
        sql: decoded.map_or_else(|| text(&bytes), Cow::into_owned),
        sql_mode: status.sql_mode,
        server_collation: status.server_collation,
        is_atomic_ddl: status.is_atomic_ddl,
    })
}

pub(super) fn gtid(body: &[u8], is_anonymous: bool) -> Result<Body, DecodeError> {
    const HAS_ORIGINAL_TIME: u64 = 1 << 55;
    let mut cursor = Cursor(body);
    let _flags = cursor.u8()?;
    let uuid = Uuid(cursor.array()?);
    let number = cursor.u64()?;

    // Skip the logical clock and read the commit time. Both may be absent: the clock was added in 5.7, and the times in
    // 8.0.
    let time = match cursor.bytes(17).and_then(|_| cursor.uint(7)) {
        Ok(immediate) if immediate & HAS_ORIGINAL_TIME != 0 => cursor.uint(7)?,
        immediate => immediate.unwrap_or_default(),
    };
    let origin = Origin {
        uuid,
        tag: String::new(),
    };
    mysql_gtid((!is_anonymous).then_some(origin), number, time)
}

/// Parses a sequence of field numbers and values, in the serialization format of MySQL 8.3.
pub(super) fn tagged_gtid(body: &[u8]) -> Result<Body, DecodeError> {
    let mut cursor = Cursor(body);
    let version = cursor.varint()?;
    let _size = cursor.varint()?;
    let _last_required_field = cursor.varint()?;
    if version != 1 {
        return Err(DecodeError::Unknown("serialization format", version));
    }

    let mut uuid = None;
    let mut tag = String::new();
    let mut number = 0;
    let mut time = 0;
    while !cursor.0.is_empty() {
        match cursor.varint()? {
            0 | 4 | 5 => {
                let _flags_or_logical_clock = cursor.varint()?;
            }
            1 => {
                for byte in &mut uuid.insert(Uuid([0; 16])).0 {
                    *byte = u8::try_from(cursor.varint()?).map_err(|_| DecodeError::Invalid("GTID"))?;
                }
            }
            // The lowest bit is the sign. Rotate it to the top, so that a negative value becomes an invalid transaction
            // number.
            2 => number = cursor.varint()?.rotate_right(1),
            3 => {
                let length = cursor.varint()?;
                tag = parse_tag(&text(cursor.bytes(length)?)).ok_or(DecodeError::Invalid("GTID"))?;
            }
            // The immediate commit time, and then the original one if it differs.
            6 | 7 => time = cursor.varint()?,
            _ => break,
        }
    }

    let uuid = uuid.ok_or(DecodeError::Invalid("GTID"))?;
    mysql_gtid(Some(Origin { uuid, tag }), number, time)
}

fn mysql_gtid(origin: Option<Origin>, number: u64, time: u64) -> Result<Body, DecodeError> {
    if origin.is_some() && !(1..=MAX_NUMBER).contains(&number) {
        return Err(DecodeError::Invalid("GTID"));
    }
    Ok(Body::Gtid {
        gtid: origin.map(|origin| Gtid(Identifier::MySql { origin, number })),
        commit_time_us: i64::try_from(time).ok().filter(|time| *time != 0),
        opens_transaction: false,
        is_void: false,
        opens_xa: false,
    })
}

pub(super) fn mariadb_gtid(body: &[u8], server: u32) -> Result<Body, DecodeError> {
    const STANDALONE: u8 = 1;
    const HAS_COMMIT_ID: u8 = 2;
    const PREPARED_XA: u8 = 64;
    const START_ALTER: u8 = 2;
    const ROLLBACK_ALTER: u8 = 8;

    let mut cursor = Cursor(body);
    let sequence = cursor.u64()?;
    let domain = cursor.u32()?;
    let flags = cursor.u8()?;
    // The extra flags follow the optional commit id. An XA id comes before them too, but never with an `ALTER TABLE`.
    const IS_XA: u8 = PREPARED_XA | 128;
    let extra_flags = cursor.0.get(if flags & HAS_COMMIT_ID == 0 { 0 } else { 8 });
    let extra_flags = extra_flags
        .filter(|_| flags & IS_XA == 0)
        .copied()
        .unwrap_or_default();

    let last = Last { server, sequence };
    Ok(Body::Gtid {
        gtid: Some(Gtid(Identifier::MariaDb { domain, last })),
        commit_time_us: None,
        opens_transaction: flags & STANDALONE == 0,
        is_void: extra_flags & (START_ALTER | ROLLBACK_ALTER) != 0,
        opens_xa: flags & PREPARED_XA != 0,
    })
}
