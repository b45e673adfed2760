//! Values, changes and lookups.

use bytes::Bytes;
use serde_json::json;
use towpath_copy::cells::{self, Cell};
use towpath_copy::messages::{Column, Reference, TypeKind as Kind};
use towpath_copy::sink::{FaultKind, Move, Place, Target, TargetError};
use towpath_copy::verify::{Reader, RowConsumer};

use super::{Copier, alter, changed, config, deletion, find, row, rows, run, table, with_reference, write};
use crate::harness::{CONFLUENT, Search, connector, on_both_engines};

on_both_engines! {
    values_are_searchable_and_read_back_exactly,
    unsigned_ids_match_exactly,
}

struct Scanned(Vec<Bytes>);

impl RowConsumer for Scanned {
    fn take(&mut self, cells: &[Option<&[u8]>]) {
        self.0.push(cells::encode(cells.iter().copied().map(Cell::from)));
    }
}

/// Compares what a verification reads.
async fn assert_rows(search: &Search, place: &Place, mut expected: Vec<Bytes>) {
    let connector = connector(CONFLUENT);
    let reader = Reader::open(connector.copy(), &config(search)).await.unwrap();
    let mut reader = reader.and_then(Reader::into_target).unwrap();
    let found = reader.inspect(&[&place.definition]).await.unwrap();
    assert!(found[&0].mismatches.is_empty(), "{found:?}");
    let mut scanned = Scanned(Vec::new());
    reader.open(&place.definition).await.unwrap();
    while reader.read(2, &mut scanned).await.unwrap() == 2 {}
    reader.close().await;
    scanned.0.sort();
    expected.sort();
    assert_eq!(scanned.0, expected);
}

/// A table with all kinds of columns, one ordinary row, and three with extreme values.
fn all_kinds(search: &Search) -> (Place, Vec<Bytes>) {
    let (long, digits) = ("é".repeat(40_000), "9".repeat(2000));
    let digit_array = format!("[1,{digits}]");
    let columns = [
        ("_id", Kind::Text, ["a", "", &long, "\0\n\""]),
        ("live", Kind::Boolean, ["t", "f", "-", "-"]),
        (
            "live.n",
            Kind::Int64,
            ["9223372036854775807", "-9223372036854775808", "0", "-"],
        ),
        (
            "price",
            Kind::Decimal,
            ["1.000000000000000000000001", "NaN", &digits, &"9".repeat(400)],
        ),
        ("ratio", Kind::Float64, ["1e-7", "-Infinity", "5e-324", "NaN"]),
        (
            "at",
            Kind::Instant,
            [
                "2024-01-02 03:04:05.123456+00",
                "infinity",
                "0044-03-15 12:00:00+00 BC",
                "294276-12-31 23:59:59+00",
            ],
        ),
        (
            "time",
            Kind::Duration,
            ["01:02:03.5", "-838:59:59", "24:00:00", "-"],
        ),
        (
            "tags",
            Kind::Json,
            [
                r#"["locks", 1.10, true, null]"#,
                r#"{"a":"keys","a":[{}]}"#,
                "null",
                r#""[1]""#,
            ],
        ),
        (
            "_towpath",
            Kind::Binary,
            ["\\x6120776f7264", "\\xff00", "\\x5c786666", "\\x"],
        ),
        (
            "sizes[]",
            Kind::Decimal,
            ["[[1,20],[null,3]]", "[]", r#"["NaN"]"#, &digit_array],
        ),
        (
            "days[]",
            Kind::Timestamp,
            [r#"["2024-01-02 03:04:05"]"#, r#"["-infinity",null]"#, "-", "-"],
        ),
        ("flags[]", Kind::Boolean, ["[true,null]", "[false]", "-", "-"]),
    ];
    let place = table(search, &columns.map(|(name, kind, _)| (name, kind)));
    let expected = Vec::from_iter((0..4).map(|at| row(&columns.map(|(.., values)| values[at]).join("|"))));
    (place, expected)
}

async fn values_are_searchable_and_read_back_exactly(search: Search) {
    let (place, expected) = all_kinds(&search);
    let mut copier = Copier::open(&search).await;
    copier.load(&place, expected.clone()).await;

    assert_rows(&search, &place, expected).await;
    let query = "live:true live_n:>9 price:[1 TO 2] at:[2024-01-02 TO 2024-01-03] tags:locks tags.keyword:locks \
                 _towpath_:word sizes:>10 days:>2024-01-01 flags:true";
    let hits = search
        .hits(json!({ "query_string": { "query": query, "default_operator": "AND" } }))
        .await;
    assert_eq!(Vec::from_iter(hits.iter().map(|(id, _)| id)), ["a"]);
    assert_eq!(hits[0].1["at"], "2024-01-02T03:04:05.123456Z");
    assert_eq!(search.hits(json!({ "match": { "tags": "keys" } })).await.len(), 1);
    copier.remove().await;
}

#[tokio::test]
async fn keyed_changes_survive_a_replay_and_a_stale_task() {
    let search = Search::shared("ordered-keyed").await;
    let place = table(
        &search,
        &[("id", Kind::Int32), ("parent", Kind::Int64), ("body", Kind::Text)],
    );
    let place = changed(&place, |table| {
        table.references.push(Reference {
            columns: vec![2],
            ..Reference::default()
        });
    });
    let mut stale = Copier::open(&search).await;
    stale.load(&place, rows(&["1|7|one", "2|7|two"])).await;
    let lost = write(&place, |set| {
        (set.deletes, set.inserts) = (deletion("2", 1), rows(&["3|7|three"]));
    });
    stale.begin(vec![lost]).await.unwrap();

    let mut copier = Copier::open(&search).await;
    assert_eq!(
        (copier.stored.tables.len(), &copier.stored.foldings[..]),
        (19, &b"foldings"[..])
    );
    assert_eq!(copier.target.marks(), []);
    let replay = write(&place, |set| {
        (set.updates, set.transients) = (rows(&["1|8|=", "2|8|="]), rows(&["3"]));
        set.moves = [("1", "4|=|="), ("4", "5|=|=")]
            .map(|(key, new)| Move {
                key: row(key),
                row: row(new),
            })
            .into();
    });
    copier.begin(vec![replay]).await.unwrap();
    assert_eq!(find(&mut copier, &place, "8").await, rows(&["5"]));
    let late = stale
        .commit(vec![write(&place, |set| {
            set.inserts = rows(&["3|7|three", "5|0|old"]);
        })])
        .await;
    assert!(matches!(late, Err(TargetError::Fenced)), "{late:?}");

    assert_rows(&search, &place, rows(&["5|8|one"])).await;
    assert_eq!(Copier::open(&search).await.target.marks(), [place.mark()]);
    copier.remove().await;
}

#[tokio::test]
async fn keyless_duplicates_are_found_after_schema_changes() {
    let search = Search::shared("ordered-keyless").await;
    let old = table(
        &search,
        &[("a", Kind::Int32), ("mail", Kind::Text), ("ssn", Kind::Text)],
    );
    let old = changed(&old, |table| table.key.clear());
    let rewritten = changed(&old, |table| {
        table.columns[1].name = "email".to_owned();
        let added = &mut table.columns[2];
        (added.id, added.name, added.fill) = (4, "plan".to_owned(), Some("free".into()));
        table.references.push(Reference {
            columns: vec![2],
            foldings: vec!["ci".to_owned()],
            ..Reference::default()
        });
    });
    let new = changed(&rewritten, |table| {
        table.columns.push(Column {
            id: 5,
            name: "note".to_owned(),
            ..Column::default()
        });
    });
    let mut copier = Copier::open(&search).await;
    copier
        .load(&old, [vec![row("1|Ann@x |s"); 15], rows(&["2|bob@x|-"])].concat())
        .await;

    let small_pages = json!({ "max_result_window": 12 });
    run(&search, &format!("PUT /{}/_settings {small_pages}", search.index)).await;
    copier.commit(alter(&old, &rewritten)).await.unwrap();
    let index = copier.indexes("").await;
    copier.commit(alter(&rewritten, &new)).await.unwrap();
    assert_eq!(
        copier.indexes("").await,
        index,
        "a column without a default is added in place"
    );
    assert_eq!(find(&mut copier, &new, "ann@x").await, vec![row("1"); 15]);
    let delete = |count| {
        vec![write(&new, |set| {
            set.deletes = deletion("1|Ann@x |free|-", count);
        })]
    };
    copier.commit(delete(14)).await.unwrap();

    assert_rows(&search, &new, rows(&["1|Ann@x |free|-", "2|bob@x|free|-"])).await;
    assert_eq!(copier.values("", "ssn").await, json!([null, null]));
    assert_eq!(copier.target.marks(), []);
    assert_eq!(copier.fault(delete(2)).await.kind, FaultKind::Diverged);
    assert_eq!(copier.target.marks(), [new.mark()]);
    copier.remove().await;
}

async fn unsigned_ids_match_exactly(search: Search) {
    let mut copier = Copier::open(&search).await;
    let columns = [
        ("id", Kind::Int32),
        ("owner", Kind::Decimal),
        ("price", Kind::Decimal),
    ];
    let [decimal, unsigned] = ["postgresql", "mariadb"].map(|engine| {
        changed(&with_reference(&table(&search, &columns)), |table| {
            table.columns[2].r#type.as_mut().unwrap().modifiers = vec!["5".to_owned(), "2".to_owned()];
            copier.target.dialect().adapt(table, engine).unwrap();
        })
    });
    let notes = rows(&[
        "1|1800000000000000001|0.5",
        "2|1800000000000000002|0.5",
        "3|18446744073709551615|0.25",
    ]);
    let count = async |field: &str, value: &str| search.hits(json!({ "term": { field: value } })).await.len();

    // An upgrade changes the definition, but keeps the index.
    copier.load(&decimal, notes.clone()).await;
    let index = copier.indexes("").await;
    copier.commit(alter(&decimal, &unsigned)).await.unwrap();
    assert_eq!(copier.indexes("").await, index);
    assert_eq!(
        find(&mut copier, &unsigned, "1800000000000000002").await,
        rows(&["2"])
    );

    copier.load(&unsigned, notes.clone()).await;
    assert_eq!(count("owner", "1800000000000000001").await, 1);
    assert_eq!(count("price", "0.5").await, 2);
    assert_eq!(
        find(&mut copier, &unsigned, "18446744073709551615").await,
        rows(&["3"])
    );
    assert_rows(&search, &unsigned, notes).await;

    copier.commit(alter(&unsigned, &decimal)).await.unwrap();
    copier
        .commit(vec![write(&decimal, |set| set.inserts = rows(&["4|-0.5|-"]))])
        .await
        .unwrap();
    assert_eq!(count("owner", "-0.5").await, 1);
    copier.remove().await;
}
