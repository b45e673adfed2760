//! Chains of transforms with predicates.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::pick;
use super::schemas::FIELDS;
use super::texts::{HEADER_NAMES, HEADER_TEXTS};

type Config = BTreeMap<String, String>;
/// Keys of a transform, without its prefix.
type Keys = Vec<(&'static str, String)>;
type NewKeys = fn(&mut StdRng) -> Keys;

/// Kafka Connect's transforms. Those ending in `$` have `Key` and `Value` variants.
const TRANSFORMS: [(&str, NewKeys); 16] = [
    ("Cast$", cast),
    ("DropHeaders", |rng| vec![("headers", some(rng, &HEADER_NAMES))]),
    ("ExtractField$", extract_field),
    ("Filter", |_| Vec::new()),
    ("Flatten$", |rng| {
        if rng.random_bool(0.5) {
            vec![("delimiter", "_".to_owned())]
        } else {
            Vec::new()
        }
    }),
    ("HeaderFrom$", header_from),
    ("HoistField$", |rng| vec![("field", one(rng, &["all", "id"]))]),
    ("InsertField$", insert_field),
    ("InsertHeader", |rng| {
        vec![
            ("header", one(rng, &HEADER_NAMES)),
            ("value.literal", one(rng, &HEADER_TEXTS)),
        ]
    }),
    ("MaskField$", mask_field),
    ("RegexRouter", regex_router),
    ("ReplaceField$", replace_field),
    ("SetSchemaMetadata$", set_schema_metadata),
    ("TimestampConverter$", timestamp_converter),
    ("TimestampRouter", timestamp_router),
    ("ValueToKey", |rng| vec![("fields", some(rng, &FIELDS))]),
];

const TYPES: [&str; 9] = [
    "int8", "int16", "int32", "int64", "float32", "float64", "boolean", "string", "bytes",
];
const DATE_FORMATS: [&str; 5] = [
    "yyyy-MM-dd",
    "yyyy-MM-dd'T'HH:mm:ss.SSS'Z'",
    "yyyyMMddHHmmss",
    "EEE, d MMM yyyy",
    "yyyy-MM-dd hh:mm a",
];

/// Adds up to four transforms. `turn` selects the first one.
pub(super) fn add_chain(rng: &mut StdRng, config: &mut Config, turn: usize) {
    let mut names = Vec::new();
    for name in ["a", "b", "c", "d"] {
        let (class, keys) = if names.is_empty() {
            TRANSFORMS[turn % TRANSFORMS.len()]
        } else {
            pick(rng, &TRANSFORMS)
        };
        let side = match class.ends_with('$') {
            true => pick(rng, &["Value", "Value", "Value", "Key"]),
            false => "",
        };

        let mut set = |key: &str, text: String| config.insert(format!("transforms.{name}.{key}"), text);
        set(
            "type",
            format!("org.apache.kafka.connect.transforms.{class}{side}"),
        );
        for (key, text) in keys(rng) {
            set(key, text);
        }

        if class == "Filter" || rng.random_bool(0.25) {
            add_predicate(rng, config, name);
        }
        names.push(name);
        if rng.random_bool(0.5) {
            break;
        }
    }
    config.insert("transforms".to_owned(), names.join(","));
}

fn add_predicate(rng: &mut StdRng, config: &mut Config, transform: &str) {
    let name = format!("is-{transform}");
    let (class, key) = match rng.random_range(0..3) {
        0 => ("HasHeaderKey", Some(("name", one(rng, &HEADER_NAMES)))),
        1 => ("RecordIsTombstone", None),
        _ => (
            "TopicNameMatches",
            Some((
                "pattern",
                one(rng, &[".*-orders", ".*-orders", "orders", ".*[0-9]"]),
            )),
        ),
    };

    config.insert(
        format!("predicates.{name}.type"),
        format!("org.apache.kafka.connect.transforms.predicates.{class}"),
    );
    if let Some((key, text)) = key {
        config.insert(format!("predicates.{name}.{key}"), text);
    }

    config.insert(format!("transforms.{transform}.predicate"), name.clone());
    if rng.random_bool(0.5) {
        config.insert(format!("transforms.{transform}.negate"), "true".to_owned());
    }

    let names = config.entry("predicates".to_owned()).or_default();
    *names = if names.is_empty() {
        name
    } else {
        format!("{names},{name}")
    };
}

fn one(rng: &mut StdRng, from: &[&str]) -> String {
    pick(rng, from).to_owned()
}

/// Picks one to three items and joins them with commas.
fn some(rng: &mut StdRng, from: &[&str]) -> String {
    let count = rng.random_range(1..4);
    let picked: Vec<&str> = from.sample(rng, count).copied().collect();
    picked.join(",")
}

/// Occasionally adds `replace.null.with.default=false`, which many transforms support.
fn with_defaults_kept(rng: &mut StdRng, mut keys: Keys) -> Keys {
    if rng.random_bool(0.2) {
        keys.push(("replace.null.with.default", "false".to_owned()));
    }
    keys
}

fn cast(rng: &mut StdRng) -> Keys {
    let spec = if rng.random_bool(0.2) {
        one(rng, &TYPES[..8])
    } else {
        let fields = some(rng, &FIELDS);
        let casts: Vec<String> = fields
            .split(',')
            .map(|field| format!("{field}:{}", pick(rng, &TYPES[..8])))
            .collect();
        casts.join(",")
    };
    with_defaults_kept(rng, vec![("spec", spec)])
}

fn extract_field(rng: &mut StdRng) -> Keys {
    let keys = if rng.random_bool(0.3) {
        vec![
            ("field.syntax.version", "V2".to_owned()),
            (
                "field",
                one(rng, &["inner.x", "inner.y", "`a.b`", "id", "name.x"]),
            ),
        ]
    } else {
        vec![("field", one(rng, &FIELDS))]
    };
    with_defaults_kept(rng, keys)
}

fn header_from(rng: &mut StdRng) -> Keys {
    let fields = some(rng, &FIELDS);
    let headers: Vec<String> = fields.split(',').map(|field| format!("from-{field}")).collect();
    let operation = one(rng, &["move", "copy"]);
    with_defaults_kept(
        rng,
        vec![
            ("fields", fields),
            ("headers", headers.join(",")),
            ("operation", operation),
        ],
    )
}

fn insert_field(rng: &mut StdRng) -> Keys {
    let mut keys = Keys::new();
    for key in [
        "topic.field",
        "partition.field",
        "offset.field",
        "timestamp.field",
    ] {
        if rng.random_bool(0.3) {
            keys.push((key, one(rng, &["new", "id", "new2!", "new3?"])));
        }
    }
    if keys.is_empty() || rng.random_bool(0.3) {
        keys.push(("static.field", one(rng, &["origin", "name", "origin!"])));
        keys.push(("static.value", one(rng, &["shop", "", "5"])));
    }
    with_defaults_kept(rng, keys)
}

fn mask_field(rng: &mut StdRng) -> Keys {
    let mut keys = vec![("fields", some(rng, &FIELDS))];
    if rng.random_bool(0.5) {
        keys.push(("replacement", one(rng, &["***", "0", "300", "4.7", "-1"])));
    }
    with_defaults_kept(rng, keys)
}

/// Generates a `RegexRouter`'s keys. Every replacement must keep the topic's prefix, which identifies the connector
/// that wrote the record.
fn regex_router(rng: &mut StdRng) -> Keys {
    let (regex, replacement) = pick(
        rng,
        &[
            ("(.*)-orders", "$1-routed"),
            ("(?<all>.+)", "${all}-x"),
            ("(.{11}).*", "$1-\\x"),
            ("orders", "never"),
            ("(.*)-(or)(ders)", "$1-$3$2"),
        ],
    );
    vec![
        ("regex", regex.to_owned()),
        ("replacement", replacement.to_owned()),
    ]
}

fn replace_field(rng: &mut StdRng) -> Keys {
    let keys = match rng.random_range(0..4) {
        0 => vec![("exclude", some(rng, &FIELDS))],
        1 => vec![("include", some(rng, &FIELDS))],
        2 => vec![(
            "renames",
            one(rng, &["id:key", "name:id,id:name", "ts:when,flag:on"]),
        )],
        _ => vec![
            ("exclude", some(rng, &FIELDS)),
            ("renames", "id:number".to_owned()),
        ],
    };
    with_defaults_kept(rng, keys)
}

fn set_schema_metadata(rng: &mut StdRng) -> Keys {
    let keys = match rng.random_range(0..3) {
        0 => vec![("schema.name", "com.acme.New".to_owned())],
        1 => vec![("schema.version", "7".to_owned())],
        _ => vec![
            ("schema.name", "New".to_owned()),
            ("schema.version", "2".to_owned()),
        ],
    };
    with_defaults_kept(rng, keys)
}

fn timestamp_converter(rng: &mut StdRng) -> Keys {
    let mut keys = vec![(
        "target.type",
        one(rng, &["string", "unix", "Date", "Time", "Timestamp"]),
    )];
    if rng.random_bool(0.9) {
        keys.push(("field", one(rng, &["ts", "ts", "ts", "ts", "day", "time", "id"])));
    }
    if rng.random_bool(0.9) {
        keys.push(("format", one(rng, &DATE_FORMATS)));
    }
    if rng.random_bool(0.3) {
        keys.push((
            "unix.precision",
            one(rng, &["seconds", "microseconds", "nanoseconds"]),
        ));
    }
    with_defaults_kept(rng, keys)
}

fn timestamp_router(rng: &mut StdRng) -> Keys {
    let mut keys = Keys::new();
    if rng.random_bool(0.5) {
        keys.push(("topic.format", one(rng, &["${topic}_${timestamp}", "${topic}"])));
    }
    if rng.random_bool(0.5) {
        keys.push(("timestamp.format", one(rng, &["yyyy", "yyyyMM", "yyyy-'w'ww"])));
    }
    keys
}
