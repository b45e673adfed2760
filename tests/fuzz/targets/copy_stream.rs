//! Fuzzes the reader of an ordered copy's stream, and its rendering for `kcctl tap`. The input is record values, each
//! followed by `SEPARATOR`. Their checksums are corrected, so that mutations reach the batches.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use prost::Message as _;
use towpath_copy::cells::Cells;
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{Batch, Operation, Record};
use towpath_copy::record::{self, Read, Reader};
use towpath_copy::render;
// Links the allocator that limits memory.
use towpath_fuzz as _;

const SEPARATOR: &[u8] = b"\n--\n";

fn with_right_checksum(value: &[u8]) -> Bytes {
    let Ok(mut record) = Record::decode(value) else {
        return Bytes::copy_from_slice(value);
    };
    record.checksum = record::checksum(&record);
    record.encode_to_vec().into()
}

/// Relies on what a sink relies on.
fn check(batch: &Batch) {
    for entry in &batch.entries {
        let changes = match entry.kind.as_ref().expect("a valid entry has a kind") {
            Kind::Transaction(transaction) => &transaction.changes,
            Kind::LoadChanges(load) => &load.changes,
            _ => continue,
        };
        for change in changes {
            let has_new = matches!(change.operation(), Operation::Insert | Operation::Update);
            for row in change.old.iter().chain(has_new.then_some(&change.new)) {
                let width = batch.layouts[change.layout as usize].columns.len();
                // A cascade has only the cells of its foreign key.
                assert!(change.operation() == Operation::Cascade || Cells::new(row).count() == width);
                assert_eq!(towpath_copy::cells::encode(Cells::new(row)), row);
            }
        }
    }
}

fuzz_target!(|input: &[u8]| {
    let (mut reader, mut rest) = (Reader::default(), input);
    while let Some(end) = rest.windows(SEPARATOR.len()).position(|bytes| bytes == SEPARATOR) {
        let value = with_right_checksum(&rest[..end]);
        rest = &rest[end + SEPARATOR.len()..];
        render::to_json(&value);
        let before = reader.cursor();
        if let Ok(Read::Batch(batch)) = reader.read(value) {
            check(&batch);
            assert!((reader.cursor().run, reader.cursor().sequence) > (before.run, before.sequence));
        }
    }
});
