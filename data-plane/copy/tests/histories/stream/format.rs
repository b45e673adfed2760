//! The bytes of format 1, and how `kcctl tap` shows them.

use bytes::Bytes;
use serde_json::json;
use towpath_copy::cells::{self, Cell, Cells};
use towpath_copy::record::{self, Read, Reader};
use towpath_copy::render;

use super::sample;
use super::source::Source;

/// One record per line, encoded by protoc and zlib. Topics hold such bytes, so this file never changes.
const GOLDEN: &str = include_str!("format-1.hex");

fn golden() -> Vec<Bytes> {
    let byte = |digits| u8::from_str_radix(str::from_utf8(digits).unwrap(), 16).unwrap();
    GOLDEN
        .lines()
        .map(|line| line.as_bytes().chunks(2).map(byte).collect())
        .collect()
}

#[test]
fn format_1_is_written_and_read_byte_for_byte() {
    assert_eq!(
        Vec::from_iter(record::encode(300, 0, &sample::batch(), 440)),
        golden()
    );
    let mut reader = Reader::default();
    let reads = Vec::from_iter(golden().into_iter().map(|value| reader.read(value).unwrap()));
    assert_eq!(reads, [Read::Fragment, Read::Batch(sample::batch())]);
}

#[test]
fn cells_keep_their_values_at_each_length_of_their_header() {
    for length in [0, 125, 126, 16_381, 16_382] {
        let value = vec![0x80; length];
        let cells = [Cell::Null, Cell::Value(&value), Cell::Unchanged];
        assert!(Cells::new(&cells::encode(cells)).eq(cells), "{length}");
    }
}

#[test]
fn rendering_names_the_tables_and_columns_of_a_single_record() {
    let value = record::encode(300, 0, &sample::batch_with_cascade(), 10_000)
        .next()
        .unwrap();
    let entries = &render::to_json(&value).unwrap()["entries"];
    assert_eq!(
        entries[1]["catalog"]["tables"][0]["columns"]["prices"],
        "numeric(10,2)[]"
    );
    assert_eq!(
        entries[2]["transaction"]["changes"][1],
        json!({"operation": "update", "table": "public.t1", "old": {"id": "1", "note": null}, "new": {"id": "2"}})
    );
    assert_eq!(
        entries[1]["catalog"]["tables"][0]["references"][0]["on_update"],
        "set null"
    );
    assert_eq!(
        entries[2]["transaction"]["changes"][3],
        json!({"operation": "cascade", "table": "public.t1", "reference": 5, "old": ["a"], "new": ["b"]})
    );
    assert_eq!(
        entries[5]["load_rows"],
        json!({"table": "public.t1", "rows": [{"id": "3", "note": ""}, {"id": "4", "note": "d"}]})
    );
}

#[test]
fn rendering_shortens_many_rows_and_long_values() {
    let mut source = Source::new(500_000);
    source.transaction(1, &["€".repeat(200).as_str(); 50]);
    source.poll();
    let shown = render::to_json(&source.last_value).unwrap();
    let changes = &shown["entries"][0]["transaction"]["changes"];
    assert_eq!(
        changes[0]["new"]["note"],
        format!("{}… (600 bytes)", "€".repeat(85))
    );
    assert_eq!(changes[20], "… 30 more");
}

#[test]
fn rendering_recognizes_fragments_but_not_other_values() {
    for value in golden() {
        assert!(render::to_json(&value).unwrap()["fragment"].is_object());
    }
    for value in [&b""[..], b"{\"id\":1}", b"\x08\x01"] {
        assert_eq!(render::to_json(value), None);
    }
}
