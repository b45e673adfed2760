//! The reader, given damaged, repeated and missing records.

use bytes::Bytes;
use prost::Message as _;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use towpath_copy::cells::{self, Cells};
use towpath_copy::messages::entry::Kind;
use towpath_copy::messages::{Batch, Change, Entry, LoadRows, Prune, Record, Table};
use towpath_copy::record::{self, Cursor, DecodeError, Read, Reader};
use towpath_copy::render;

use super::sample;

/// The first record of a run, with a right checksum.
fn first_record(payload: Vec<u8>) -> Bytes {
    let mut record = Record {
        format: 1,
        run: 1,
        payload: payload.into(),
        ..Record::default()
    };
    record.checksum = record::checksum(&record);
    record.encode_to_vec().into()
}

fn insert(batch: &mut Batch) -> &mut Change {
    let Some(Kind::Transaction(transaction)) = &mut batch.entries[2].kind else {
        unreachable!()
    };
    &mut transaction.changes[0]
}

fn table(batch: &mut Batch) -> &mut Table {
    let Some(Kind::Catalog(catalog)) = &mut batch.entries[1].kind else {
        unreachable!()
    };
    &mut catalog.tables[0]
}

fn load_rows(batch: &mut Batch) -> &mut LoadRows {
    let Some(Kind::LoadRows(rows)) = &mut batch.entries[5].kind else {
        unreachable!()
    };
    rows
}

#[test]
fn reader_rejects_every_flipped_bit_and_every_truncation() {
    let value = record::encode(300, 0, &sample::batch(), 200).nth(1).unwrap();
    let mut reader = Reader::default();
    for index in 0..value.len() {
        assert!(reader.read(value.slice(..index)).is_err(), "{index} bytes");
        for bit in 0..8 {
            let mut damaged = value.to_vec();
            damaged[index] ^= 1 << bit;
            // Protobuf reads any nonzero number as true, so a flip in `continues` can leave the same record.
            if Record::decode(&damaged[..]) != Record::decode(value.clone()) {
                assert!(reader.read(damaged.into()).is_err(), "byte {index}, bit {bit}");
            }
        }
    }
    assert_eq!(reader.cursor(), Cursor::default());
}

#[test]
fn reader_names_a_later_format_whatever_follows_it() {
    let read = Reader::default().read(Bytes::from_static(b"\x08\x02\xff\xff"));
    assert_eq!(read, Err(DecodeError::UnknownFormat(2)));
}

#[test]
fn reader_rejects_a_whole_batch_for_one_flaw() {
    type Flaw = fn(&mut Batch);
    let flaws: [(&str, Flaw); 23] = [
        ("one start", |batch| batch.entries.clear()),
        ("one start", |batch| batch.entries.swap(0, 1)),
        ("one start", |batch| {
            batch.entries.push(Kind::Start(sample::start()).into());
        }),
        ("unknown kind", |batch| batch.entries.push(Entry::default())),
        ("out of order", |batch| {
            batch.commit.as_mut().unwrap().position = 101;
        }),
        ("repeats a column", |batch| batch.layouts[1].columns = vec![1, 1]),
        ("another table", |batch| batch.layouts.swap(0, 1)),
        ("no layout", |batch| insert(batch).layout = 2),
        ("unknown operation", |batch| insert(batch).operation = 9),
        ("do not match", |batch| insert(batch).new = sample::row(&["1"])),
        ("do not match", |batch| {
            insert(batch).old = Some(sample::row(&["1", "a"]));
        }),
        ("lacks a value", |batch| insert(batch).new = vec![0, 1].into()),
        ("malformed cell", |batch| {
            insert(batch).new = vec![0, 4, b'a'].into();
        }),
        ("malformed cell", |batch| {
            insert(batch).new = vec![0, 0x83, 0, b'a'].into();
        }),
        ("do not match", |batch| insert(batch).operation = 5),
        ("number of columns", |batch| {
            table(batch).references[0].parent_columns = vec![1, 2];
        }),
        ("unknown column", |batch| {
            table(batch).withheld = None;
            table(batch).references[0].columns = vec![9];
        }),
        ("unknown reaction", |batch| {
            table(batch).references[0].on_delete = 9;
        }),
        ("their count", |batch| load_rows(batch).count = 4),
        ("no name", |batch| table(batch).name = None),
        ("no type", |batch| table(batch).columns[0].r#type = None),
        ("unknown column", |batch| table(batch).key = vec![9]),
        ("unknown column", |batch| {
            table(batch).indexes[0].included = vec![9];
        }),
    ];
    for (expected, flaw) in flaws {
        let mut batch = sample::batch_with_cascade();
        flaw(&mut batch);
        let mut reader = Reader::default();
        let error = reader
            .read(first_record(batch.encode_to_vec()))
            .expect_err(expected);
        assert!(error.to_string().contains(expected), "{expected}: {error}");
        let next = record::encode(1, 1, &Batch::default(), 100).next().unwrap();
        assert_eq!(reader.read(next), Ok(Read::Gap), "skipping the record is noticed");
    }
}

#[test]
fn mutated_batch_is_rejected_or_safe_to_use() {
    let original = sample::batch().encode_to_vec();
    let mut accepted = 0;
    for seed in 0..3000 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut payload = original.clone();
        for _ in 0..random.random_range(1..4) {
            payload[random.random_range(0..original.len())] =
                random.random::<u8>() >> random.random_range(0..8);
        }
        let value = first_record(payload);
        assert!(render::to_json(&value).is_some(), "seed {seed}");
        let Ok(Read::Batch(batch)) = Reader::default().read(value) else {
            continue;
        };
        accepted += 1;
        for entry in batch.entries {
            let Kind::Transaction(transaction) = entry.kind.unwrap() else {
                continue;
            };
            for change in transaction.changes {
                let width = batch.layouts[change.layout as usize].columns.len();
                for row in change.old.iter().chain([&change.new]) {
                    assert_eq!(cells::encode(Cells::new(row).take(width)), row, "seed {seed}");
                }
            }
        }
    }
    assert!((100..2900).contains(&accepted), "{accepted} accepted");
}

/// The records of a run, each with the batch that it completes.
fn random_run(run: u64, random: &mut SmallRng) -> Vec<(Bytes, Option<Batch>)> {
    let mut records = Vec::new();
    for position in 0..5 {
        let predicate = "p".repeat(random.random_range(0..80));
        let mut batch = Batch::default();
        batch
            .entries
            .extend((position == 0).then(|| Kind::Start(sample::start()).into()));
        batch.entries.push(
            Kind::Prune(Prune {
                table: run,
                position,
                predicate,
            })
            .into(),
        );
        let values = record::encode(run, records.len() as u64, &batch, 80);
        records.extend(values.map(|value| (value, None)));
        records.last_mut().unwrap().1 = Some(batch);
    }
    records
}

#[test]
fn reader_returns_each_run_once_up_to_its_first_missing_record() {
    for seed in 0..300 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut reader = Reader::default();
        // Repeats, and the records that a stale writer sends late.
        let mut late: Vec<Bytes> = Vec::new();
        for run in 1..5 {
            let mut records = random_run(run, &mut random);
            let unsent = records.split_off(random.random_range(2..=records.len()));
            let lost = random.random_range(0..2 * records.len());
            for (index, (value, batch)) in records
                .into_iter()
                .enumerate()
                .filter(|(index, _)| *index != lost)
            {
                let expected = match index.checked_sub(lost) {
                    None => batch.map_or(Read::Fragment, Read::Batch),
                    Some(1) => Read::Gap,
                    Some(_) => Read::Ignored,
                };
                assert_eq!(reader.read(value.clone()).unwrap(), expected, "seed {seed}");
                assert_eq!(reader.cursor().wants_start, index > lost, "seed {seed}");
                if expected != Read::Fragment && random.random() {
                    reader = Reader::new(reader.cursor());
                }
                late.push(value);
                let repeat = late[random.random_range(0..late.len())].clone();
                assert_eq!(reader.read(repeat), Ok(Read::Ignored), "seed {seed}");
            }
            late.extend(unsent.into_iter().map(|(value, _)| value));
        }
    }
}
