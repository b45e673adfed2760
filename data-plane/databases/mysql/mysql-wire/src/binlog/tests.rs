//! Tests the decoder with damaged and unusual events, which a real server does not write on request.

use std::io::Write;

use bytes::BufMut;
use flate2::write::ZlibEncoder;
use proptest::prelude::*;

use super::*;
use crate::{Error, Flavor};

const GIB: u64 = 1 << 30;
/// The row `(7, 'ab')`.
const ROW: &[u8] = b"\0\x07\0\0\0\x02ab";

/// An event without a checksum, which announces `extra` more bytes.
fn encode(kind: u8, flags: u16, end: u64, body: &[u8], extra: usize) -> Vec<u8> {
    let mut event = vec![1, 0, 0, 0, kind, 1, 0, 0, 0];
    event.put_uint_le((HEADER_BYTES + body.len() + extra) as u64, 4);
    event.put_slice(&end.to_le_bytes()[..4]);
    event.put_u16_le(flags);
    event.put_slice(body);
    event
}

fn sealed(kind: u8, flags: u16, end: u64, body: &[u8]) -> Vec<u8> {
    let mut event = encode(kind, flags, end, body, 4);
    event.put_u32_le(crc32fast::hash(&event));
    event
}

fn event(kind: u8, body: &[u8]) -> Vec<u8> {
    sealed(kind, 0, 0, body)
}

fn nested(kind: u8, body: &[u8]) -> Vec<u8> {
    encode(kind, 0, 0, body, 0)
}

fn rotate(position: u64) -> Vec<u8> {
    sealed(4, 0x20, 0, &[&position.to_le_bytes()[..], b"log.1"].concat())
}

/// The map of `db.t`, whose second column is a `VARCHAR(9)`.
fn table_map(first_type: u8) -> Vec<u8> {
    [
        &b"\x05\0\0\0\0\0\0\0\x02db\0\x01t\0\x02"[..],
        &[first_type],
        b"\x0F\x02\x09\0\x02",
    ]
    .concat()
}

fn write_rows(images: &[u8]) -> Vec<u8> {
    [b"\x05\0\0\0\0\0\x01\0\x02\xFF", images].concat()
}

fn transaction(statements: usize) -> Vec<u8> {
    let statement = [nested(19, &table_map(3)), nested(23, &write_rows(ROW))].concat();
    [statement.repeat(statements), nested(16, &[0; 8])].concat()
}

fn payload(compressed: &[u8], plain_size: usize) -> Vec<u8> {
    let mut body = vec![2, 1, 0, 3, 9, 254];
    body.put_u64_le(plain_size as u64);
    body.put_slice(&[1, 9, 254]);
    body.put_u64_le(compressed.len() as u64);
    body.put_u8(0);
    body.put_slice(compressed);
    body
}

fn zstd(plain: &[u8]) -> Vec<u8> {
    zstd::encode_all(plain, 1).unwrap()
}

fn zlib(plain: &[u8], announced: u8) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(vec![0x81, announced], flate2::Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Returns the events before the first error, and that error.
fn run(mut decoder: Decoder, input: &[Vec<u8>]) -> (Vec<Event>, Option<Error>) {
    let mut events = Vec::new();
    let result = input.iter().try_for_each(|event| {
        events.extend(decoder.decode(event.clone().into())?);
        while let Some(event) = decoder.next_nested()? {
            events.push(event);
        }
        Ok(())
    });
    (events, result.err())
}

fn decode(input: &[Vec<u8>]) -> (Vec<Event>, Option<Error>) {
    run(Decoder::new(Flavor::MariaDb, true), input)
}

fn failure(input: &[Vec<u8>]) -> String {
    let (events, error) = decode(input);
    assert!(
        !events.iter().any(|event| matches!(event.body, Body::Xid)),
        "a commit was returned"
    );
    let error = error.unwrap();
    assert!(!error.is_transient());
    error.to_string()
}

fn last_rows(input: &[Vec<u8>]) -> Rows {
    match decode(input) {
        (mut events, None) => match events.pop().unwrap().body {
            Body::Rows(rows) => rows,
            other => panic!("{other:?}"),
        },
        (_, Some(error)) => panic!("{error}"),
    }
}

#[test]
fn corruption_of_any_event_byte_is_detected() {
    let intact = event(16, &[0; 8]);
    for index in 0..intact.len() {
        let mut damaged = intact.clone();
        damaged[index] ^= 4;
        assert!(failure(&[rotate(900), damaged]).contains("log.1:900"));
    }
}

#[test]
fn a_compressed_transaction_is_returned_event_by_event() {
    let plain = transaction(4000);
    let outer = event(40, &payload(&zstd(&plain), plain.len()));
    let end = 4 + outer.len() as u64;
    let (events, error) = decode(&[rotate(4), outer.clone(), outer]);

    assert!(error.is_none(), "{error:?}");
    assert_eq!(events.len(), 1 + 2 * 8001);
    assert!(
        events[1..8002]
            .iter()
            .all(|e| e.is_nested && (e.position, e.next_position) == (4, end))
    );
    let (Body::TableMap(first), Body::TableMap(last)) = (&events[1].body, &events[16_000].body) else {
        panic!("expected table maps");
    };
    assert!(Arc::ptr_eq(first, last));
}

#[test]
fn events_in_a_compressed_transaction_inherit_its_timestamp() {
    let plain = transaction(1);
    let mut outer = encode(40, 0, 0, &payload(&zstd(&plain), plain.len()), 4);
    outer[0] = 9;
    outer.put_u32_le(crc32fast::hash(&outer));
    let (events, _) = decode(&[rotate(4), outer]);
    assert_eq!(
        events[1..].iter().map(|event| event.time).collect::<Vec<_>>(),
        [9; 3]
    );
}

#[test]
fn corrupt_compressed_transaction_fails_before_its_commit_event() {
    let plain = transaction(2);
    let compressed = zstd(&plain);
    let size = plain.len();
    let longer = [&plain[..], b"xyz"].concat();

    for (body, expected) in [
        (payload(b"this is not zstd", size), "cannot be decompressed"),
        (payload(&compressed[..compressed.len() - 9], size), "is truncated"),
        (payload(&compressed, size + 40), "is truncated"),
        (payload(&compressed, 0), "is truncated"),
        (payload(&zstd(&plain[..size - 1]), size - 1), "is truncated"),
        (payload(&[&compressed[..], b"x"].concat(), size), "is longer"),
        (payload(&zstd(&longer), size), "is longer"),
        (payload(&zstd(&longer), size + 3), "is longer"),
        ([payload(&compressed, size), vec![0]].concat(), "is longer"),
    ] {
        let message = failure(&[event(40, &body)]);
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn a_compressed_event_must_have_its_announced_size() {
    let input = |images: &[u8]| [event(19, &table_map(3)), event(166, &write_rows(images))];
    let intact = zlib(ROW, 8);
    let image = last_rows(&input(&intact)).next_image().unwrap().unwrap();
    assert_eq!(
        image.cells().collect::<Vec<_>>(),
        [Cell::Value(&[7, 0, 0, 0]), Cell::Value(b"ab")]
    );
    for length in 0..intact.len() {
        failure(&input(&intact[..length]));
    }
    assert!(failure(&input(&zlib(ROW, 9))).contains("is truncated"));
    assert!(failure(&input(&zlib(ROW, 7))).contains("is longer"));
    assert!(failure(&input(&[&intact[..], b"x"].concat())).contains("is longer"));
    assert!(failure(&input(b"\x81\x08not zlib")).contains("cannot be decompressed"));
}

#[test]
fn an_unknown_event_fails_unless_it_is_ignorable() {
    assert!(failure(&[event(99, b"")]).contains("unknown type 99"));
    assert!(failure(&[event(23, &write_rows(ROW))]).contains("table id 5"));
    let (events, error) = decode(&[sealed(99, 0x80, 0, b""), event(164, b""), event(37, b"")]);
    assert!(error.is_none() && events.iter().all(|event| matches!(event.body, Body::Other)));
}

#[test]
fn an_unreadable_table_fails_only_when_its_rows_are_requested() {
    let rows = |kind| last_rows(&[event(19, &table_map(kind)), event(23, &write_rows(ROW))]);
    let message = rows(200).next_image().unwrap_err().to_string();
    assert!(
        message.contains("`db`.`t`: column 1 has the unknown binlog type 200"),
        "{message}"
    );
    let mut old = rows(column_type::TIMESTAMP);
    assert!(old.next_image().unwrap_err().to_string().contains("ALTER TABLE"));
    old.assume_whole_seconds();
    assert_eq!(old.next_image().unwrap().unwrap().byte_len(), ROW.len());
}

#[test]
fn an_update_without_its_after_image_fails() {
    let update = write_rows(&[b"\xFF", ROW].concat());
    let mut rows = last_rows(&[event(19, &table_map(3)), event(24, &update)]);
    assert!(rows.next_image().unwrap().is_some());
    assert!(
        rows.next_image()
            .unwrap_err()
            .to_string()
            .contains("is truncated")
    );
}

#[test]
fn positions_are_exact_beyond_4_gib_and_a_stream_can_start_there() {
    let ends = [3 * GIB, 4 * GIB - 31, 4 * GIB, 4 * GIB + 31, 7 * GIB, 9 * GIB];
    let mut input = vec![rotate(4)];
    input.extend(ends.map(|end| sealed(16, 0, end, &[0; 8])));
    let commits = |events: Vec<Event>| -> Vec<(u64, u64)> {
        let commits = events.iter().filter(|event| matches!(event.body, Body::Xid));
        commits
            .map(|event| (event.position, event.next_position))
            .collect()
    };
    let expected = ends.map(|end| (end - 31, end));
    assert_eq!(commits(decode(&input).0), expected);

    let from = |position| {
        let mut decoder = Decoder::new(Flavor::MySql, true);
        decoder.skip_to(position);
        run(decoder, &input)
    };
    let (events, _) = from(4 * GIB + 31);
    assert!(matches!(events[0].body, Body::Rotate { position, .. } if position == 4 * GIB + 31));
    assert_eq!(commits(events), expected[4..]);
    assert!(
        from(4 * GIB + 30)
            .1
            .unwrap()
            .to_string()
            .contains("no event starts")
    );
}

/// Valid events of many types, as a start for mutations.
fn samples() -> Vec<(u8, Vec<u8>)> {
    let plain = transaction(1);
    vec![
        (19, table_map(3)),
        (19, table_map(column_type::JSON)),
        (23, write_rows(ROW)),
        (24, write_rows(&[b"\xFF", ROW, ROW].concat())),
        (
            39,
            [&b"\x05\0\0\0\0\0\x01\0\x02\0\x02\xFF\xFF"[..], ROW, b"\x01", ROW].concat(),
        ),
        (166, write_rows(&zlib(ROW, 8))),
        (40, payload(&zstd(&plain), plain.len())),
        (
            2,
            b"\x01\0\0\0\0\0\0\0\x01\0\0\x07\0\x04\x08\0\x08\0\x08\0d\0DROP \xE9".to_vec(),
        ),
        (33, vec![1; 56]),
        (
            42,
            [&b"\x02\x40\0\0\0\x02"[..], &[8; 16], b"\x04\x04\x06\x02t\x0C\x08"].concat(),
        ),
    ]
}

fn exhaust(input: &[Vec<u8>]) {
    for event in decode(input).0 {
        let Body::Rows(mut rows) = event.body else {
            continue;
        };
        while let Ok(Some(image)) = rows.next_image() {
            assert_eq!(image.cells().count(), rows.table().columns.len());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn decoder_never_panics_on_arbitrary_bytes(
        kind in prop_oneof![0..44_u8, 159..173_u8],
        end in any::<u32>(),
        body in prop::collection::vec(prop_oneof![any::<u8>(), 0..6_u8], 0..90),
    ) {
        let start = rotate(u64::MAX - u64::from(end % 99));
        exhaust(&[start, event(19, &table_map(3)), sealed(kind, 0, end.into(), &body), body.clone()]);
        drop(decompress_column(&body));
        drop(crate::TextRow::new(body.clone().into(), usize::from(kind % 4)));
        if let Some(charset) = crate::Charset::from_collation(kind.into()) {
            drop(charset.decode(&body));
        }
    }

    #[test]
    fn mutated_events_never_panic(
        sample in prop::sample::select(samples()),
        changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 0..4),
        cut in prop_oneof![Just(0), 0..9_usize],
    ) {
        let (kind, mut body) = sample;
        for (index, byte) in changes {
            *index.get_mut(&mut body) = byte;
        }
        body.truncate(body.len() - cut);
        exhaust(&[event(19, &table_map(3)), event(kind, &body), event(23, &write_rows(ROW))]);
    }
}
