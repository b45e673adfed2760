//! The keys of the worker configuration and of Kafka's clients.

use std::collections::BTreeMap;

use towpath_config::worker_config::WorkerKind;
use towpath_config::worker_config::keys::{JAVA_ONLY_KEYS, REMOVED, definition};
use towpath_connect::config_def::ConfigType;
use towpath_connect::{ConfigKey, ConfigMap};
use towpath_kafka::config::{Layer, translate, translate_transactional};
use towpath_kafka_api::Client;

use super::Blocks;
use super::keys::{key_table, merged};
use crate::manual::markdown::{code, code_list, table, text};

const CLIENTS: [(Client, &str); 3] = [
    (Client::Producer, "producer"),
    (Client::Consumer, "consumer"),
    (Client::Admin, "admin"),
];

pub(super) fn blocks() -> Blocks {
    let (distributed, standalone) = (
        definition(WorkerKind::Distributed),
        definition(WorkerKind::Standalone),
    );
    let mut keys: Vec<&ConfigKey> = distributed.keys().iter().chain(standalone.keys()).collect();
    keys.sort_by_key(|key| key.name.clone());
    keys.dedup_by_key(|key| key.name.clone());
    for key in &keys {
        assert!(
            !key.documentation.is_empty(),
            "the worker key `{}` has no description",
            key.name
        );
    }
    let in_modes = |modes: (bool, bool)| {
        let keys = keys.iter().copied();
        key_table(keys.filter(|key| modes == (distributed.knows(&key.name), standalone.knows(&key.name))))
    };
    let mut ignored = JAVA_ONLY_KEYS.to_vec();
    ignored.sort_unstable();
    let blocks = [
        ("worker keys", in_modes((true, true))),
        ("distributed worker keys", in_modes((true, false))),
        ("standalone worker keys", in_modes((false, true))),
        ("ignored worker keys", code_list(ignored)),
        ("removed worker keys", code_list(REMOVED)),
    ];
    let blocks = blocks.into_iter().chain(client_blocks());
    blocks.map(|(name, block)| (name.to_owned(), block)).collect()
}

fn client_blocks() -> [(&'static str, String); 2] {
    let mut settings: BTreeMap<(&str, Option<String>), Vec<&str>> = BTreeMap::new();
    for (client, name) in CLIENTS {
        for key in client.keys().keys() {
            let setting = (key.name.as_str(), reason_to_ignore(client, key));
            settings.entry(setting).or_default().push(name);
        }
    }
    let mut supported: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut ignored = Vec::new();
    for ((key, reason), clients) in settings {
        let clients = if clients.len() == CLIENTS.len() {
            "all".to_owned()
        } else {
            clients.join(", ")
        };
        match reason {
            Some(reason) => ignored.push([code(key), clients, text(&reason)]),
            None => supported.entry(clients).or_default().push(key),
        }
    }
    let supported = supported
        .into_iter()
        .map(|(clients, keys)| [clients, code_list(keys)]);
    [
        ("client settings", table(["clients", "settings"], supported)),
        (
            "ignored client settings",
            table(["setting", "clients", "explanation"], merged(ignored)),
        ),
    ]
}

/// Translates one setting for librdkafka, and returns the explanation if it is reported to have no effect.
fn reason_to_ignore(client: Client, key: &ConfigKey) -> Option<String> {
    let value = if key.kind == ConfigType::Boolean {
        "true"
    } else {
        "1"
    };
    let settings: ConfigMap = [(key.name.as_str(), value)].into_iter().collect();
    let layers = [Layer {
        prefix: "",
        settings: &settings,
    }];
    let defaults = [("bootstrap.servers", "broker.invalid:9092")];
    let translated = match client {
        Client::Producer => translate_transactional("reference", &defaults, &layers),
        Client::Consumer | Client::Admin => translate(client, &defaults, &layers),
    };
    let mut warnings = translated.ok()?.warnings.into_iter();
    let warning = warnings.find(|warning| warning.key == key.name)?;
    let (effect, reason) = warning.what_happens.split_once(": ")?;
    matches!(effect, "does nothing" | "does nothing here").then(|| reason.to_owned())
}
