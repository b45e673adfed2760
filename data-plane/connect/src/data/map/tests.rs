//! Tests for `Map`.

use proptest::prelude::*;

use super::*;

#[test]
fn reinserted_key_keeps_its_position() {
    let mut map = Map::new();
    assert_eq!(map.insert("a".into(), Value::Int8(1)), None);
    map.insert("b".into(), Value::Int8(2));
    assert_eq!(map.insert("a".into(), Value::Int8(3)), Some(Value::Int8(1)));
    let entries: Vec<_> = map.iter().map(|(k, v)| (k.clone(), v.clone())).collect();
    assert_eq!(
        entries,
        [("a".into(), Value::Int8(3)), ("b".into(), Value::Int8(2))]
    );
    assert_eq!(map.remove("a"), Some(Value::Int8(3)));
    assert_eq!((map.get("a"), map.len()), (None, 1));
}

/// Regression test: deduplication used to take quadratic time for keys other than strings and integers.
#[test]
fn large_map_deduplicates_keys_of_every_type() {
    let kinds: [fn(i32) -> Value; 7] = [
        |n| Value::Float64(f64::from(n) / 2.0),
        |n| Value::Bytes(n.to_be_bytes().to_vec().into()),
        |n| Value::Decimal(crate::Decimal::new(n, 2)),
        |n| Value::Instant(n.into()),
        |n| Value::Array(vec![Value::Int32(n), Value::Float32(f32::NAN)]),
        |n| {
            Value::Map(
                [("k".into(), Value::Int32(n)), ("l".into(), Value::Null)]
                    .into_iter()
                    .collect(),
            )
        },
        |n| Value::from(n.to_string().as_str()),
    ];

    for kind in kinds {
        let map: Map = (0..200_000)
            .map(|n| (kind(n % 100_000), Value::Int32(n)))
            .collect();
        assert_eq!(map.len(), 100_000);
        // Each key keeps its first position and has its second value.
        for (n, entry) in (0..).zip(map) {
            // Compared as text, because NaN does not equal itself.
            assert_eq!(format!("{:?}", entry.0), format!("{:?}", kind(n)));
            assert_eq!(entry.1, Value::Int32(n + 100_000));
        }
    }

    let zeros = [0.0, -0.0, f64::NAN, f64::NAN].map(|n| (Value::Float64(n), Value::Null));
    assert_eq!(zeros.into_iter().collect::<Map>().len(), 2);
}

proptest! {
    #[test]
    fn collected_map_equals_a_map_built_by_insertion(keys in prop::collection::vec((0..60_i64, any::<bool>()), 0..200)) {
        let entry = |index: usize, key: i64, is_text: bool| {
            let key = if is_text { Value::from(key.to_string().as_str()) } else { Value::Int64(key) };
            (key, Value::Int64(i64::try_from(index).unwrap()))
        };
        let entries: Vec<_> = keys.iter().enumerate().map(|(index, (key, text))| entry(index, *key, *text)).collect();
        let collected: Map = entries.clone().into_iter().collect();
        let mut inserted = Map::new();
        for (key, value) in entries {
            inserted.insert(key, value);
        }
        let list = |map: &Map| map.iter().map(|(k, v)| (k.clone(), v.clone())).collect::<Vec<_>>();
        prop_assert_eq!(list(&collected), list(&inserted));
    }

    #[test]
    fn the_order_of_a_map_does_not_matter_for_equality(mut keys in prop::collection::hash_set(any::<i32>(), 0..40)) {
        let forward: Vec<i32> = keys.drain().collect();
        let map = |keys: &mut dyn Iterator<Item = &i32>| keys.map(|k| (Value::Int32(*k), Value::Null)).collect::<Map>();
        let a = map(&mut forward.iter());
        let b = map(&mut forward.iter().rev());
        prop_assert_eq!(&a, &b);
        if let Some(key) = forward.first() {
            let mut other = a.clone();
            other.insert(Value::Int32(*key), Value::Boolean(true));
            prop_assert_ne!(a, other);
        }
    }
}
