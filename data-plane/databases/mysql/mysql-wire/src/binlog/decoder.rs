//! Checks each event, follows the position, and keeps the table maps that rows refer to.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::{Buf, Bytes};

use super::compression::Payload;
use super::rows::{Format, Rows};
use super::table_map::Layout;
use super::{Body, Event, HEADER_BYTES, events};
use crate::Flavor;
use crate::cursor::{Cursor, DecodeError, text};
use crate::error::Error;

const QUERY: u8 = 2;
const ROTATE: u8 = 4;
const FORMAT_DESCRIPTION: u8 = 15;
const XID: u8 = 16;
const EXECUTE_LOAD_QUERY: u8 = 18;
const TABLE_MAP: u8 = 19;
const INCIDENT: u8 = 26;
const HEARTBEAT: u8 = 27;
const ROWS_QUERY: u8 = 29;
const GTID: u8 = 33;
const ANONYMOUS_GTID: u8 = 34;
const XA_PREPARE: u8 = 38;
const TRANSACTION_PAYLOAD: u8 = 40;
const HEARTBEAT_V2: u8 = 41;
const TAGGED_GTID: u8 = 42;
const ANNOTATE_ROWS: u8 = 160;
const MARIADB_GTID: u8 = 162;
const START_ENCRYPTION: u8 = 164;
const COMPRESSED_QUERY: u8 = 165;
/// The event types that carry no changes: stop; the context of a statement (integer variable, random seed, user
/// variable); the file of `LOAD DATA` (append, delete, begin); ignorable; previous GTIDs; Group Replication's
/// transaction context and view change; MariaDB's checkpoint, GTID list and start of encryption.
const WITHOUT_CHANGES: [u8; 14] = [
    3,
    5,
    13,
    14,
    9,
    11,
    17,
    28,
    35,
    36,
    37,
    161,
    163,
    START_ENCRYPTION,
];

const FLAG_ARTIFICIAL: u16 = 0x20;
const FLAG_IGNORABLE: u16 = 0x80;
const CHECKSUM_BYTES: usize = 4;
/// The number of cached table maps above which the cache is cleared. Old maps accumulate, because the server gives a
/// table a new id whenever it reopens the table.
const MAX_TABLE_MAPS: usize = 16_384;

#[derive(Clone, Copy)]
struct Header {
    time: u32,
    kind: u8,
    server_id: u32,
    size: u32,
    /// The lower 32 bits of the next event's position.
    end: u32,
    flags: u16,
}

impl Header {
    #[inline]
    fn parse(event: &[u8]) -> Result<Self, DecodeError> {
        let mut cursor = Cursor(event);
        let header = Self {
            time: cursor.u32()?,
            kind: cursor.u8()?,
            server_id: cursor.u32()?,
            size: cursor.u32()?,
            end: cursor.u32()?,
            flags: cursor.u16()?,
        };
        Cursor(event).bytes(header.size.into())?;
        if event.len() > header.size as usize {
            return Err(DecodeError::TrailingBytes);
        }
        Ok(header)
    }
}

/// Decodes the events of one stream, in order. It must not be used after an error.
pub struct Decoder {
    flavor: Flavor,
    has_checksums: bool,
    wants_queries: bool,
    file: String,
    /// The end of the last event.
    position: u64,
    /// The position in the last heartbeat for this file.
    heartbeat_position: u64,
    /// While this is set, events are dropped until that position of the first file is reached.
    skip_target: Option<u64>,
    layouts: BTreeMap<u64, Arc<Layout>>,
    payload: Payload,
    payload_positions: (u64, u64),
    /// The time of the payload event, which Debezium gives to every event inside it.
    payload_time: u32,
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Decoder({}:{})", self.file, self.position)
    }
}

impl Decoder {
    /// Creates a decoder. `has_checksums` applies until the first format description.
    pub fn new(flavor: Flavor, has_checksums: bool) -> Self {
        Self {
            flavor,
            has_checksums,
            wants_queries: true,
            file: String::new(),
            position: 0,
            heartbeat_position: 0,
            skip_target: None,
            layouts: BTreeMap::new(),
            payload: Payload::default(),
            payload_positions: (0, 0),
            payload_time: 0,
        }
    }

    pub(crate) fn with_queries(mut self, wants_queries: bool) -> Self {
        self.wants_queries = wants_queries;
        self
    }

    pub(crate) fn position(&self) -> (&str, u64) {
        (
            &self.file,
            self.skip_target
                .unwrap_or(self.position.max(self.heartbeat_position)),
        )
    }

    /// Drops the events before `position`, so that a stream that starts at the beginning of a file appears to start
    /// there.
    pub(crate) fn skip_to(&mut self, position: u64) {
        self.skip_target = Some(position);
    }

    /// Decodes a whole event, from its header to its checksum. Returns `None` for an omitted event and for a compressed
    /// transaction, whose events the caller must take with [`Self::next_nested`] before it decodes another.
    #[inline]
    pub fn decode(&mut self, event: Bytes) -> Result<Option<Event>, Error> {
        let previous = self.position;
        match self.open(event) {
            Ok((header, body)) if self.skip_target.is_some() => self.skip(header, body),
            Ok((header, body)) => {
                let positions = self.advance(header);
                self.decode_outer(header, body, positions)
                    .map_err(|error| self.failure(positions.0, error))
            }
            Err(error) => Err(self.failure(previous, error)),
        }
    }

    /// Returns the next event of the current compressed transaction, if any.
    #[inline]
    pub fn next_nested(&mut self) -> Result<Option<Event>, Error> {
        if self.payload.is_finished() {
            return Ok(None);
        }
        let event = self.decode_nested().map(Some);
        event.map_err(|error| self.failure(self.payload_positions.0, error))
    }

    fn decode_nested(&mut self) -> Result<Event, DecodeError> {
        let mut event = self.payload.next_event()?;
        let header = Header::parse(&event)?;
        event.advance(HEADER_BYTES);
        let body = self.decode_body(header, event)?;
        Ok(Event {
            is_nested: true,
            time: self.payload_time,
            ..assemble(header, self.payload_positions, body)
        })
    }

    #[cold]
    fn failure(&self, position: u64, error: DecodeError) -> Error {
        let advice = match error {
            DecodeError::Unknown(..) => "turn off the server's feature that writes it, or upgrade Towpath",
            DecodeError::UnmappedTable(_) => "the stream must start at the beginning of a transaction",
            _ => "check the file with `mysqlbinlog`, and take a new snapshot if it is damaged",
        };
        Error::permanent(format!(
            "the binlog event at {}:{position} {error}; {advice}",
            self.file
        ))
    }

    /// Verifies the size and the checksum, and returns the bytes between the header and the checksum.
    #[inline]
    fn open(&mut self, mut event: Bytes) -> Result<(Header, Bytes), DecodeError> {
        let header = Header::parse(&event)?;
        if header.kind == FORMAT_DESCRIPTION {
            self.has_checksums = events::announces_checksums(&event[HEADER_BYTES..])?;
        }
        if self.has_checksums {
            let parts = event.split_last_chunk::<CHECKSUM_BYTES>();
            let (content, checksum) = parts
                .filter(|parts| parts.0.len() >= HEADER_BYTES)
                .ok_or(DecodeError::Truncated)?;
            if crc32fast::hash(content) != u32::from_le_bytes(*checksum) {
                return Err(DecodeError::Checksum);
            }
            event.truncate(event.len() - CHECKSUM_BYTES);
        }
        event.advance(HEADER_BYTES);
        Ok((header, event))
    }

    /// Returns the positions of an event and of the next one.
    #[inline]
    fn advance(&mut self, header: Header) -> (u64, u64) {
        let size = u64::from(header.size);
        let adjacent = self.position.saturating_add(size);
        let end = match header.kind {
            _ if header.flags & FLAG_ARTIFICIAL != 0 => return (0, 0),
            HEARTBEAT | HEARTBEAT_V2 => return (0, 0),
            // The server repeats the first events of a file when a stream starts further on.
            FORMAT_DESCRIPTION | START_ENCRYPTION if u64::from(header.end) < adjacent => return (0, 0),
            ROTATE if header.end == 0 && header.time == 0 => return (0, 0),
            // MariaDB 11.4 and later do not fill in the position of the events inside a transaction.
            _ if header.end == 0 => adjacent,
            // Use the first position at or after `adjacent` whose lower 32 bits match the header. There can be a gap,
            // because the server omits events, for example by GTID.
            _ => adjacent.saturating_add(u64::from(header.end).wrapping_sub(adjacent) & u64::from(u32::MAX)),
        };
        self.position = end;
        (end - size, end)
    }

    /// Handles an event before the position that [`Self::skip_to`] has set.
    #[cold]
    fn skip(&mut self, header: Header, body: Bytes) -> Result<Option<Event>, Error> {
        let target = self.skip_target.unwrap_or_default();
        if header.kind == ROTATE && self.file.is_empty() {
            let (file, position) = events::rotate(&body).map_err(|error| self.failure(0, error))?;
            self.file = file.clone();
            self.position = position;
            return Ok(Some(assemble(
                header,
                (0, 0),
                Body::Rotate {
                    file,
                    position: target,
                },
            )));
        }

        let positions = self.advance(header);
        if self.position > target || matches!(header.kind, ROTATE | HEARTBEAT | HEARTBEAT_V2) {
            if self.position != target {
                return Err(Error::permanent(format!(
                    "no event starts at position {target} of the binlog `{}`; if this is a different server, take a \
                     new snapshot",
                    self.file
                )));
            }
            self.skip_target = None;
            return self
                .decode_outer(header, body, positions)
                .map_err(|error| self.failure(target, error));
        }

        self.skip_target.take_if(|_| self.position == target);
        // Return a heartbeat in place of the skipped event, to show the caller that the stream is alive.
        Ok(Some(assemble(header, (0, 0), Body::Heartbeat)))
    }

    #[inline]
    fn decode_outer(
        &mut self,
        header: Header,
        body: Bytes,
        positions: (u64, u64),
    ) -> Result<Option<Event>, DecodeError> {
        let body = match header.kind {
            ROTATE => {
                let (file, position) = events::rotate(&body)?;
                self.file = file.clone();
                self.position = position;
                self.heartbeat_position = 0;
                Body::Rotate { file, position }
            }
            FORMAT_DESCRIPTION => Body::Other,
            HEARTBEAT => {
                if *body == *self.file.as_bytes() {
                    self.heartbeat_position = header.end.into();
                }
                Body::Heartbeat
            }
            HEARTBEAT_V2 => {
                // Take the position from this heartbeat, because it has all 64 bits and so is correct however many
                // events the server has omitted.
                let (file, position) = events::heartbeat(&body)?;
                if file == self.file.as_bytes() {
                    self.position = self.position.max(position);
                }
                Body::Heartbeat
            }
            TRANSACTION_PAYLOAD => {
                self.payload.start(&body)?;
                self.payload_positions = positions;
                self.payload_time = header.time;
                return Ok(None);
            }
            ANNOTATE_ROWS if !self.wants_queries => return Ok(None),
            _ => self.decode_body(header, body)?,
        };
        Ok(Some(assemble(header, positions, body)))
    }

    /// Decodes the events that can also be inside a compressed transaction.
    #[inline]
    fn decode_body(&mut self, header: Header, body: Bytes) -> Result<Body, DecodeError> {
        if let Some(format) = Format::from_event_type(header.kind) {
            let id = Cursor(&body).uint(6)?;
            return match self.layouts.get(&id) {
                Some(layout) => Rows::parse(format, layout, body).map(Body::Rows),
                // The server can end a statement with an empty event for a table id whose lower 24 bits are all set.
                None if id & 0xFF_FFFF == 0xFF_FFFF && Rows::has_no_columns(format, &body) => Ok(Body::Other),
                None => Err(DecodeError::UnmappedTable(id)),
            };
        }

        Ok(match header.kind {
            TABLE_MAP => self.map_table(&body)?,
            XID => {
                if self.layouts.len() > MAX_TABLE_MAPS {
                    self.layouts.clear();
                }
                Body::Xid
            }
            QUERY => events::query(&body, 0, false)?,
            EXECUTE_LOAD_QUERY => events::query(&body, 13, false)?,
            COMPRESSED_QUERY => events::query(&body, 0, true)?,
            GTID | ANONYMOUS_GTID | TAGGED_GTID | MARIADB_GTID => {
                // Limit the cache at the start of a transaction too, because non-transactional tables produce no XID
                // event.
                if self.layouts.len() > MAX_TABLE_MAPS {
                    self.layouts.clear();
                }
                match header.kind {
                    MARIADB_GTID => events::mariadb_gtid(&body, header.server_id)?,
                    TAGGED_GTID => events::tagged_gtid(&body)?,
                    kind => events::gtid(&body, kind == ANONYMOUS_GTID)?,
                }
            }
            ROWS_QUERY | ANNOTATE_ROWS if !self.wants_queries => Body::Other,
            // Skip the first byte, which is a length that is wrong for a long statement.
            ROWS_QUERY => Body::RowsQuery(text(body.get(1..).ok_or(DecodeError::Truncated)?)),
            ANNOTATE_ROWS => Body::RowsQuery(text(&body)),
            XA_PREPARE if body.first() == Some(&1) => Body::Xid,
            XA_PREPARE => Body::XaPrepare,
            INCIDENT => events::incident(&body)?,
            kind if WITHOUT_CHANGES.contains(&kind) || header.flags & FLAG_IGNORABLE != 0 => Body::Other,
            kind => return Err(DecodeError::Unknown("type", kind.into())),
        })
    }

    #[inline]
    fn map_table(&mut self, body: &[u8]) -> Result<Body, DecodeError> {
        let mut cursor = Cursor(body);
        let id = cursor.uint(6)?;
        let _flags = cursor.u16()?;
        if let Some(layout) = self
            .layouts
            .get(&id)
            .filter(|layout| *layout.encoded == *cursor.0)
        {
            return Ok(Body::TableMap(Arc::clone(&layout.map)));
        }
        let layout = Layout::parse(self.flavor, id, cursor.0)?;
        let map = Arc::clone(&layout.map);
        self.layouts.insert(id, Arc::new(layout));
        Ok(Body::TableMap(map))
    }
}

#[inline]
fn assemble(header: Header, (position, next_position): (u64, u64), body: Body) -> Event {
    Event {
        time: header.time,
        server_id: header.server_id,
        position,
        next_position,
        is_nested: false,
        body,
    }
}
