//! Configurations that both systems validate. The complete responses are compared.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::rest::Script;
use crate::systems::Request;

/// Unusual values that are substituted into configurations.
const VALUES: [&str; 12] = [
    "",
    " ",
    "0",
    "-1",
    "5",
    "abc",
    "true",
    "TRUE",
    "a,b",
    "a,,b",
    "1.5",
    "99999999999",
];

/// One line of the case table: a configuration to validate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Validation {
    /// The connector class in the request path.
    pub(crate) plugin: String,
    pub(crate) config: BTreeMap<String, Json>,
}

impl Validation {
    pub(crate) fn to_script(&self) -> Script {
        let path = format!("/connector-plugins/{}/config/validate", self.plugin);
        let config = self.config.clone().into_iter().collect();
        Script::from_request(Request::new("PUT", &path, Some(Json::Object(config))))
    }
}

/// Generates configurations by mixing those in the table with each other and with unusual values.
pub(crate) fn generated(seed: u64, count: usize, table: &[Validation]) -> Vec<Validation> {
    let mut rng = StdRng::seed_from_u64(seed);
    let make = |_| {
        let mut made = table.choose(&mut rng).expect("the table has lines").clone();
        for _change in 0..rng.random_range(1..4) {
            let other = table.choose(&mut rng).expect("the table has lines");
            let is_same = other.plugin == made.plugin;
            if is_same && rng.random_bool(0.6) {
                made.config.extend(other.config.clone());
            } else if let Some(key) = made.config.keys().cloned().collect::<Vec<_>>().choose(&mut rng)
                && key != "connector.class"
            {
                let value = VALUES.choose(&mut rng).copied().unwrap_or_default();
                made.config.insert(key.clone(), value.into());
            }
        }
        made
    };
    (0..count).map(make).collect()
}
