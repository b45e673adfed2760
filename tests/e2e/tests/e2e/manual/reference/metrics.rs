//! The Kafka Connect metrics that a worker serves: those recorded from a Java worker, without those that the manual
//! lists as missing. `crate::metrics` checks this list against a running worker.

use std::collections::BTreeSet;

use super::Blocks;
use super::keys::merged;
use crate::manual::markdown::{code, code_list, table};
use crate::metrics::{missing, recorded};

pub(super) fn blocks() -> Blocks {
    let recorded = [recorded("strimzi"), recorded("confluent")];
    let missing = missing(&recorded);
    let schemes = ["Strimzi's metric names", "Confluent's metric names"];
    let mut blocks = Blocks::new();
    for ((scheme, scrape), missing) in schemes.into_iter().zip(&recorded).zip(&missing) {
        let families = scrape.0.iter();
        let served =
            families.filter(|(name, _)| !missing.contains(*name) && !name.ends_with("commit_id_info"));
        let rows = served.map(|(name, family)| {
            let mut labels: BTreeSet<&str> = family.keys().into_iter().flatten().collect();
            labels.remove("commit_id");
            [code(name), family.kind.clone(), code_list(labels)]
        });
        blocks.insert(
            scheme.to_owned(),
            table(["names", "type", "labels"], merged(rows)),
        );
    }
    blocks
}
