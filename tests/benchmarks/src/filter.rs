//! One filter on two fields of the structured records: as `Compute` in Towpath, and in Groovy in Kafka Connect.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;

use serde_json::{Value, json};
use towpath_testkit::Services;

use crate::java_process::CommandLine;
use crate::structured::Order;
use crate::systems::System;
use crate::{Outcome, java_plugins};

const PLUGIN: &str = "debezium-scripting";
/// Valid in both languages. It keeps half of the records, and nearly always reads both fields.
const CONDITION: &str = "value.price < 910 && value.quantity >= 50";

/// Puts Debezium's scripted transforms among Kafka Connect's plugins. The filter finds Groovy through the connector's
/// class loader, so Groovy joins the file sink on the class path.
pub(crate) async fn install(services: &Services, java: &CommandLine) -> Outcome<()> {
    let plugins = java.plugin_path()?;
    java_plugins::link(services, PLUGIN, &plugins).await?;

    let class_path = plugins.with_file_name("lib");
    std::fs::create_dir(&class_path)?;
    for jar in std::fs::read_dir(plugins.join(PLUGIN))? {
        let jar = jar?;
        if jar.file_name().to_string_lossy().starts_with("groovy-") {
            symlink(jar.path(), class_path.join(jar.file_name()))?;
        }
    }
    Ok(())
}

pub(crate) fn config(system: System) -> Value {
    if system == System::KafkaConnect {
        return json!({
            "transforms": "filter",
            "transforms.filter.type": "io.debezium.transforms.Filter",
            "transforms.filter.language": "jsr223.groovy",
            "transforms.filter.condition": CONDITION,
        });
    }
    json!({
        "transforms": "filter",
        "transforms.filter.type": "io.towpath.connect.transforms.Compute",
        "transforms.filter.keep.if": CONDITION,
    })
}

/// Returns the IDs that [`CONDITION`] keeps among the first `records` records.
pub(crate) fn kept_ids(records: u64) -> impl Iterator<Item = u64> {
    let orders = (0..records).map(Order::new);
    let kept = orders.filter(|order| order.price < 910.0 && order.quantity >= 50);
    kept.map(|order| order.id)
}

/// Checks that a sink's file has exactly the records that the filter keeps, in their order.
pub(crate) fn check_output(system: System, output: &Path, records: u64) -> Outcome<()> {
    let mut lines = BufReader::new(File::open(output)?).lines();
    for id in kept_ids(records) {
        let line = lines.next().transpose()?.unwrap_or_default();
        if !line.starts_with(&format!("Struct{{id={id},")) {
            return Err(format!("{system} wrote `{line}` instead of the record {id}").into());
        }
    }
    match lines.next().transpose()? {
        Some(line) => {
            Err(format!("{system} wrote `{line}` after the last record that the filter keeps").into())
        }
        None => Ok(()),
    }
}
