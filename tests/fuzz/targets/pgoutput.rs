//! Fuzzes the decoder of PostgreSQL's logical replication messages. The input is the body of a `CopyData` message.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
// Links the allocator that limits memory.
use towpath_fuzz as _;
use towpath_postgres_wire::{Message, Received, Tuple};

fn check(tuple: &Tuple) {
    let cells: Vec<_> = tuple.cells().collect();
    assert_eq!(cells.len(), tuple.len());
    let copy = Tuple::from_cells(&cells).expect("cells that came from a message");
    assert_eq!(copy.buffer(), tuple.buffer());
}

fuzz_target!(|input: &[u8]| {
    match Received::decode(Bytes::copy_from_slice(input)) {
        Ok(Received::Data { message, .. }) => match &message {
            Message::Insert { new: tuple, .. } | Message::Delete { old: tuple, .. } => check(tuple),
            Message::Update { old, new, .. } => old.iter().chain([new]).for_each(check),
            _ => {}
        },
        Ok(Received::Keepalive { .. }) => {}
        Err(error) => assert!(!error.is_transient()),
    }
});
