//! Fuzzes the decoder of MySQL's and MariaDB's binlog. The input is a sequence of events without checksums, each as its
//! type, the length of its body in two bytes, and the body.
#![no_main]

use libfuzzer_sys::fuzz_target;
// Links the allocator that limits memory.
use towpath_fuzz as _;
use towpath_mysql_wire::{Body, Decoder, Error, Event, Flavor};

fn check(event: Event) {
    assert!(event.position <= event.next_position);
    let Body::Rows(mut rows) = event.body else { return };
    rows.assume_whole_seconds();
    while let Ok(Some(image)) = rows.next_image() {
        assert_eq!(image.cells().count(), rows.table().columns.len());
    }
}

fn decode(mut input: &[u8]) -> Result<(), Error> {
    let mut decoder = Decoder::new(Flavor::MariaDb, false);
    while let [kind, low, high, rest @ ..] = input {
        let body;
        (body, input) = rest.split_at(rest.len().min(u16::from_le_bytes([*low, *high]).into()));
        let size = (19 + body.len() as u32).to_le_bytes();
        let event = [&[1, 0, 0, 0, *kind, 1, 0, 0, 0][..], &size, &[0; 6], body].concat();
        decoder.decode(event.into())?.into_iter().for_each(check);
        while let Some(event) = decoder.next_nested()? {
            check(event);
        }
    }
    Ok(())
}

fuzz_target!(|input: &[u8]| {
    if let Err(error) = decode(input) {
        assert!(!error.is_transient());
    }
});
