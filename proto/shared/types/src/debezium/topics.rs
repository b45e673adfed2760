//! The topic names of CDC sources, which `kcctl replicate` and verifications need too.

/// The source's key that enables [`unique_name`], and the key for its `namespaces`.
pub const UNIQUE: &str = "topic.naming.unique";
pub const NAMESPACES: &str = "topic.naming.namespaces";

/// The key that makes a source's validation ask Kafka about a comma-separated list of topics.
pub const CHECK: &str = "towpath.check.topics";
/// The key of that check's warnings about topics that Kafka would refuse.
pub const CHECK_REFUSED: &str = "towpath.check.refused";
/// The key of that check's warnings about client overrides that replace a worker setting. Each warning's message is the
/// override's key.
pub const CHECK_OVERRIDES: &str = "towpath.check.overrides";

/// Kafka's limit for a topic name.
pub const MAX_LENGTH: usize = 249;
const HASH_DIGITS: usize = 16;

pub fn is_valid(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-')
}

/// Replaces each UTF-16 code unit that Kafka does not allow with `_`, as Debezium does.
pub fn sanitize(name: &str) -> String {
    let valid = |unit| {
        char::from_u32(u32::from(unit))
            .filter(|one| is_valid(*one))
            .unwrap_or('_')
    };
    name.encode_utf16().take(MAX_LENGTH).map(valid).collect()
}

/// Returns a topic that collides with no other table's, whichever tables exist. It is Debezium's name if that is
/// unambiguous, and otherwise ends with a hash. The result must not change between releases.
///
/// Kafka does not distinguish `.` from `_`, so only one of `a.b_c` and `a_b.c` can keep its name: the table in the
/// longest of the `namespaces`, or else the table whose namespace has no `_`.
pub fn unique_name(prefix: &str, [namespace, table]: [&str; 2], namespaces: &[impl AsRef<str>]) -> String {
    let plain = format!("{prefix}.{namespace}.{table}");
    let joined = format!("{namespace}_{table}");
    let owner = namespaces
        .iter()
        .map(AsRef::as_ref)
        .chain(joined.split('_').next())
        .filter(|name| {
            joined
                .strip_prefix(name)
                .is_some_and(|rest| rest.starts_with('_'))
        })
        .max_by_key(|name| name.len());

    let mut topic = sanitize(&plain);
    if topic == plain && owner == Some(namespace) && !joined.contains('.') {
        return topic;
    }

    // FNV-1a.
    let bytes = namespace.bytes().chain([0]).chain(table.bytes());
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });
    topic.truncate(MAX_LENGTH - HASH_DIGITS - 1);
    format!("{topic}_{hash:0HASH_DIGITS$x}")
}

/// Removes what looks like the hash of [`unique_name`].
pub fn without_hash(topic: &str) -> &str {
    let is_hash = |end: &str| end.len() == HASH_DIGITS && end.bytes().all(|byte| byte.is_ascii_hexdigit());
    topic
        .rsplit_once('_')
        .filter(|(_, end)| is_hash(end))
        .map_or(topic, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn unique_names_are_valid_and_never_collide_in_kafka() {
        let long = "x".repeat(250);
        let longer = "x".repeat(251);
        let parts = [
            "a", "a_", "_a", "a_a", "a.a", "a a", "a_a_a", "_", "__", "订单", "客户", "😀", &long, &longer,
        ];

        for namespaces in [&[][..], &["a_a"], &["a_", "_a", "a_a", "a_a_a"]] {
            let mut seen = BTreeSet::new();
            for table in parts
                .into_iter()
                .flat_map(|namespace| parts.map(|name| [namespace, name]))
            {
                let topic = unique_name("p", table, namespaces);
                assert_eq!(sanitize(&topic), topic);
                assert!(
                    seen.insert(topic.replace('.', "_")),
                    "{table:?} with {namespaces:?}"
                );
            }
        }
    }

    #[test]
    fn unique_names_of_ordinary_tables_have_no_hash() {
        for (table, expected) in [
            (["sales", "Order_items-2"], "p.sales.Order_items-2"),
            (["sales_eu", "orders"], "p.sales_eu.orders"),
            (["sales", "eu_orders"], "p.sales.eu_orders_b965a09d0278fa11"),
            (["sales", "订单"], "p.sales.___684765bfd603fd30"),
        ] {
            assert_eq!(unique_name("p", table, &["sales_eu"]), expected);
        }
    }
}
