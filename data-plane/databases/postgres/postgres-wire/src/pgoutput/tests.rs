//! Property tests of the decoder, against an encoder written from the protocol's documentation.

use bytes::BufMut;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::{Cell, Received};

fn put_name(out: &mut Vec<u8>, name: &str) {
    out.put_slice(name.as_bytes());
    out.put_u8(0);
}

fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len().try_into().unwrap());
    out.put_slice(bytes);
}

fn put_tuple(out: &mut Vec<u8>, kind: u8, tuple: &Tuple) {
    out.put_u8(kind);
    out.put_u16(tuple.len().try_into().unwrap());
    for cell in tuple.cells() {
        match cell {
            Cell::Null => out.put_u8(b'n'),
            Cell::Unchanged => out.put_u8(b'u'),
            Cell::Text(text) => {
                out.put_u8(b't');
                put_sized(out, text);
            }
        }
    }
}

fn put_relation(out: &mut Vec<u8>, relation: &Relation) {
    put_header(out, b'R', relation.oid);
    put_name(out, &relation.schema);
    put_name(out, &relation.name);
    out.put_u8(relation.replica_identity);
    out.put_u16(relation.columns.len().try_into().unwrap());
    for column in &relation.columns {
        out.put_u8(column.is_identity.into());
        put_name(out, &column.name);
        out.put_u32(column.type_oid);
        out.put_i32(column.type_modifier);
    }
}

fn put_header(out: &mut Vec<u8>, kind: u8, number: u32) {
    out.put_u8(kind);
    out.put_u32(number);
}

fn put_message(out: &mut Vec<u8>, message: &Message) {
    match message {
        Message::Begin { final_lsn, time, xid } => {
            out.put_u8(b'B');
            out.put_u64(final_lsn.0);
            out.put_i64(time - POSTGRES_EPOCH_MICROS);
            out.put_u32(*xid);
        }
        Message::Commit { end_lsn, time } => {
            out.put_slice(b"C\0commit..");
            out.put_u64(end_lsn.0);
            out.put_i64(time - POSTGRES_EPOCH_MICROS);
        }
        Message::Origin { lsn, name } => {
            out.put_u8(b'O');
            out.put_u64(lsn.0);
            put_name(out, name);
        }
        Message::Relation(relation) => put_relation(out, relation),
        Message::Type { oid, schema, name } => {
            put_header(out, b'Y', *oid);
            put_name(out, schema);
            put_name(out, name);
        }
        Message::Insert { relation, new } => {
            put_header(out, b'I', *relation);
            put_tuple(out, b'N', new);
        }
        Message::Update {
            relation,
            old,
            is_old_full,
            new,
        } => {
            put_header(out, b'U', *relation);
            if let Some(old) = old {
                put_tuple(out, if *is_old_full { b'O' } else { b'K' }, old);
            }
            put_tuple(out, b'N', new);
        }
        Message::Delete { relation, old } => {
            put_header(out, b'D', *relation);
            put_tuple(out, if relation % 2 == 0 { b'O' } else { b'K' }, old);
        }
        Message::Truncate { relations } => {
            put_header(out, b'T', relations.len().try_into().unwrap());
            out.put_u8(3);
            relations.iter().for_each(|oid| out.put_u32(*oid));
        }
        Message::Logical {
            is_transactional,
            prefix,
            content,
        } => {
            out.put_slice(&[b'M', (*is_transactional).into()]);
            out.put_slice(b"position");
            put_name(out, prefix);
            put_sized(out, content);
        }
    }
}

/// Wraps a message as `XLogData` at the position 16/B374D848.
fn wal_data(message: &[u8]) -> Bytes {
    [b"w\0\0\0\x16\xB3\x74\xD8\x48", &[7; 16][..], message]
        .concat()
        .into()
}

fn encode(message: &Message) -> Bytes {
    let mut out = Vec::new();
    put_message(&mut out, message);
    wal_data(&out)
}

fn tuples() -> impl Strategy<Value = Tuple> {
    vec((0..4, vec(any::<u8>(), 0..9)), 0..5).prop_map(|values| {
        let cells = values.iter().map(|(kind, text)| match kind {
            0 => Cell::Null,
            1 => Cell::Unchanged,
            _ => Cell::Text(text),
        });
        let cells: Vec<_> = cells.collect();
        let tuple = Tuple::from_cells(&cells).unwrap();
        assert_eq!(tuple.cells().collect::<Vec<_>>(), cells);
        tuple
    })
}

fn messages() -> impl Strategy<Value = Message> {
    const NAME: &str = "[a-c é\"]{1,5}";
    let column =
        (NAME, any::<(u32, i32, bool)>()).prop_map(|(name, (type_oid, type_modifier, is_identity))| {
            RelationColumn {
                name,
                type_oid,
                type_modifier,
                is_identity,
            }
        });

    let scalars = (any::<(u64, u32, bool)>(), 0..i64::MAX / 2, NAME);
    let parts = (0..11, scalars, tuples(), tuples(), vec(column, 0..4));

    parts.prop_map(
        |(kind, ((lsn, oid, flag), time, name), old, new, columns)| match kind {
            0 => Message::Begin {
                final_lsn: Lsn(lsn),
                time,
                xid: oid,
            },
            1 => Message::Commit {
                end_lsn: Lsn(lsn),
                time,
            },
            2 => Message::Origin { lsn: Lsn(lsn), name },
            3 => Message::Relation(Relation {
                oid,
                schema: format!("s{name}"),
                name,
                replica_identity: b'd',
                columns,
            }),
            4 => Message::Type {
                oid,
                schema: String::new(),
                name: format!("type{oid}"),
            },
            5 => Message::Insert { relation: oid, new },
            6 => Message::Update {
                relation: oid,
                old: None,
                is_old_full: false,
                new,
            },
            7 => Message::Update {
                relation: oid,
                old: Some(old),
                is_old_full: flag,
                new,
            },
            8 => Message::Delete { relation: oid, old },
            9 => Message::Truncate {
                relations: columns.iter().map(|column| column.type_oid).collect(),
            },
            _ => Message::Logical {
                is_transactional: flag,
                prefix: name,
                content: new.buffer().clone(),
            },
        },
    )
}

/// Decodes `bytes`, and checks that the result is consistent and no larger than its input allows.
fn check_bounded(bytes: &Bytes) {
    let check = |tuple: &Tuple| {
        assert_eq!(tuple.cells().count(), tuple.len());
        assert!(tuple.byte_len() < bytes.len());
    };
    match Received::decode(bytes.clone()) {
        Err(error) => assert!(!error.is_transient(), "{error}"),
        Ok(Received::Keepalive { .. }) => {}
        Ok(Received::Data { message, .. }) => match &message {
            Message::Insert { new: tuple, .. } | Message::Delete { old: tuple, .. } => check(tuple),
            Message::Update { old, new, .. } => old.iter().chain([new]).for_each(check),
            Message::Relation(relation) => assert!(relation.columns.capacity() <= bytes.len()),
            Message::Truncate { relations } => assert!(relations.capacity() <= bytes.len()),
            _ => {}
        },
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn message_round_trips_and_is_rejected_if_truncated_or_extended(message in messages()) {
        let bytes = encode(&message);
        let lsn = Lsn(0x16_B374_D848);
        prop_assert_eq!(Received::decode(bytes.clone()).unwrap(), Received::Data { lsn, message });
        for length in 0..bytes.len() {
            prop_assert!(Received::decode(bytes.slice(..length)).is_err(), "{length}");
        }
        prop_assert!(Received::decode([&bytes[..], b"n"].concat().into()).is_err());
    }

    #[test]
    fn decoder_never_panics_on_a_corrupt_byte(message in messages(), byte in any::<u8>()) {
        let bytes = encode(&message);
        for (index, replacement) in (0..bytes.len()).flat_map(|index| [(index, byte), (index, 0xFF)]) {
            let mut corrupt = bytes.to_vec();
            corrupt[index] = replacement;
            check_bounded(&corrupt.into());
        }
    }

    #[test]
    fn decoder_never_panics_on_arbitrary_bytes(bytes in vec(any::<u8>(), 0..40)) {
        for kind in b"BCORYIUDTM" {
            check_bounded(&wal_data(&[&[*kind], &bytes[..]].concat()));
        }
        if let Ok(row) = Tuple::from_data_row(bytes.clone().into()) {
            prop_assert_eq!(row.cells().count(), row.len());
        }
        check_bounded(&bytes.into());
    }
}

#[test]
fn unknown_type_byte_is_a_permanent_error_naming_the_byte_and_lsn() {
    for (message, expected) in [
        (
            &b"S\0\0\0\x01\x01"[..],
            "unknown pgoutput message type 'S' (0x53)",
        ),
        (b"I\0\0\0\x01K\0\0", "unknown tuple kind 'K' (0x4B)"),
        (b"U\0\0\0\x01K\0\0O\0\0", "unknown tuple kind 'O' (0x4F)"),
        (b"I\0\0\0\x01N\0\x01b\0\0\0\0", "unknown column kind 'b' (0x62)"),
        (b"T\xFF\xFF\xFF\xFF\0", "is truncated"),
    ] {
        let error = Received::decode(wal_data(message)).unwrap_err();
        let text = error.to_string();
        assert!(text.contains(expected) && text.contains("16/B374D848"), "{text}");
        assert!(!error.is_transient());
    }
}
