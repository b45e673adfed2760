//! Reproduces the iteration order of a Java `HashMap` with string keys. Kafka Connect uses that order in parts of its
//! responses, and in messages that print a whole configuration.

const SMALLEST_GROWN: usize = 16;

/// Sorts the items into the iteration order of a map with `buckets` buckets. `key` returns an item's key.
pub(super) fn in_map_order<T>(mut items: Vec<T>, buckets: usize, key: impl Fn(&T) -> &str) -> Vec<T> {
    // The sort is stable, so keys in the same bucket stay in insertion order.
    items.sort_by_key(|item| bucket(key(item), buckets - 1));
    items
}

/// Returns the bucket count of a map that was filled key by key, with a load factor of 0.75.
pub(super) fn buckets_when_grown(count: usize) -> usize {
    (count * 4).div_ceil(3).next_power_of_two().max(SMALLEST_GROWN)
}

/// Returns the bucket count of a map that was created as a copy of another.
pub(super) fn buckets_when_copied(count: usize) -> usize {
    (count * 4 / 3 + 1).next_power_of_two()
}

fn bucket(key: &str, mask: usize) -> usize {
    let hash = key.encode_utf16().fold(0_u32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(u32::from(unit))
    });
    usize::try_from(hash ^ (hash >> 16)).map_or(0, |spread| spread & mask)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ordered(keys: &[&'static str], buckets: usize) -> Vec<&'static str> {
        in_map_order(keys.to_vec(), buckets, |key| key)
    }

    #[test]
    fn keys_of_the_json_converter_are_in_the_order_of_kafka_connect() {
        let defined = [
            "converter.type",
            "schemas.enable",
            "schemas.cache.size",
            "schema.content",
            "decimal.format",
            "replace.null.with.default",
        ];
        let listed = [
            "decimal.format",
            "converter.type",
            "schemas.cache.size",
            "replace.null.with.default",
            "schemas.enable",
            "schema.content",
        ];
        assert_eq!(ordered(&defined, buckets_when_grown(6)), listed);
    }

    #[test]
    fn client_overrides_are_in_the_order_of_kafka_connect() {
        let submitted = [
            "fetch.min.bytes",
            "sasl.jaas.config",
            "ssl.key.password",
            "partition.assignment.strategy",
            "key.deserializer",
        ];
        let listed = [
            "key.deserializer",
            "ssl.key.password",
            "sasl.jaas.config",
            "partition.assignment.strategy",
            "fetch.min.bytes",
        ];
        assert_eq!(ordered(&submitted, buckets_when_grown(5)), listed);
    }

    #[test]
    fn unknown_keys_follow_the_order_of_a_grown_java_hash_map() {
        assert_eq!(
            ordered(&["a.x", "b.y", "c", "zz"], buckets_when_grown(28)),
            ["zz", "c", "a.x", "b.y"]
        );
    }

    #[test]
    fn printed_config_follows_the_order_of_a_copied_java_hash_map() {
        assert_eq!(
            ordered(&["file", "name"], buckets_when_copied(2)),
            ["name", "file"]
        );
        assert_eq!(
            ordered(&["name", "connector.class", "topic"], buckets_when_copied(3)),
            ["name", "connector.class", "topic"]
        );
    }
}
