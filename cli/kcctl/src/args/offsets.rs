//! Arguments of the commands that change offsets.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use serde_json::Value;

use super::OutputArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum ResetCommand {
    /// Removes all offsets of stopped connectors, so that they start over when resumed
    #[command(alias = "offset")]
    Offsets(ResetOffsetsArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ResetOffsetsArgs {
    /// Names of connectors
    #[arg(value_name = "CONNECTOR NAME", required = true)]
    pub(crate) names: Vec<String>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change").required(true).args(["file", "kafka_topic", "source_partition", "to_time"]))]
pub(crate) struct PatchOffsetsArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// A JSON file in the form that `kcctl get offsets` prints, or `-` for standard input; an offset of null removes it
    #[arg(short, long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// For a sink: the topic whose offset to change
    #[arg(long, value_name = "TOPIC", requires_all = ["kafka_partition", "kafka_offset"])]
    pub(crate) kafka_topic: Option<String>,
    /// For a sink: the partition of the topic
    #[arg(long, value_name = "NUMBER", requires = "kafka_topic")]
    pub(crate) kafka_partition: Option<u32>,
    /// For a sink: the offset of the next record to read
    #[arg(long, value_name = "NUMBER", requires = "kafka_topic")]
    pub(crate) kafka_offset: Option<u64>,
    /// For a sink: move every partition to its first record at or after this time, such as 2026-03-01T08:00:00Z
    /// (Towpath only)
    #[arg(long, value_name = "TIME", value_parser = epoch_millis, conflicts_with_all = ["kafka_partition", "kafka_offset", "source_offset"])]
    pub(crate) to_time: Option<i64>,
    /// For a source: the source partition, a JSON object as `kcctl get offsets` prints it
    #[arg(long, value_name = "JSON", requires = "source_offset", value_parser = object)]
    pub(crate) source_partition: Option<Value>,
    /// For a source: the new offset of the partition, a JSON object
    #[arg(long, value_name = "JSON", requires = "source_partition", value_parser = object)]
    pub(crate) source_offset: Option<Value>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("write a JSON object, for example '{{\"filename\": \"in.txt\"}}'")]
struct NoObject;

fn object(text: &str) -> Result<Value, NoObject> {
    let value = serde_json::from_str(text).ok();
    value.filter(Value::is_object).ok_or(NoObject)
}

#[derive(Debug, thiserror::Error)]
#[error(
    "write a date and time with its zone, for example `2026-03-01T08:00:00Z` or `2026-03-01T09:00:00+01:00`"
)]
struct NoTime;

fn epoch_millis(text: &str) -> Result<i64, NoTime> {
    let time = chrono::DateTime::parse_from_rfc3339(text).map_err(|_| NoTime)?;
    Ok(time.timestamp_millis())
}
