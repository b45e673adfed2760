//! `patch offsets`, `reset offsets` and `delete offsets`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use towpath_wire::v1::FindOffsetsRequest;

use super::lifecycle::one_by_one;
use super::selection::deduplicated;
use crate::api::{Offset, Offsets};
use crate::args::OutputArgs;
use crate::documents;
use crate::failure::CommandError;
use crate::output::Outcomes;
use crate::session::Session;
use crate::version::{Feature, Version, require};

const PATCHING_OFFSETS: Feature = Feature::new("Patching connector offsets", Version::new(3, 6));
const DELETING_OFFSETS: Feature = Feature::new("Deleting connector offsets", Version::new(3, 6));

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

pub(super) async fn patch(session: &Session<'_>, args: &PatchOffsetsArgs) -> Result<(), CommandError> {
    let offsets = match args.to_time {
        Some(time_ms) => {
            let connector = args.name.clone();
            session
                .cluster
                .find_offsets(FindOffsetsRequest {
                    connector,
                    time_ms,
                    typed: false,
                })
                .await?
        }
        None => new_offsets(args)?,
    };

    require(&session.cluster, PATCHING_OFFSETS).await?;
    let name = &args.name;
    let names = std::slice::from_ref(name);
    let altered = session.cluster.alter_offsets(name, &offsets).await;
    let message = altered.map_err(|error| CommandError::not_done(names, 0, "altered", error.into()))?;

    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    outcomes.add(
        &message,
        json!({"name": name, "action": "altered", "message": message}),
    );
    outcomes.finish();
    Ok(())
}

/// Builds the offsets from the arguments: a file, the complete set of sink options, or the complete set of source
/// options.
fn new_offsets(args: &PatchOffsetsArgs) -> Result<Offsets, CommandError> {
    if let Some(file) = &args.file {
        let offsets: Offsets = documents::read_json(file)?;
        return if offsets.offsets.is_empty() {
            Err(CommandError::NoOffsets { file: file.clone() })
        } else {
            Ok(offsets)
        };
    }
    let offset = match &args.kafka_topic {
        Some(topic) => Offset {
            partition: json!({"kafka_topic": topic, "kafka_partition": args.kafka_partition}),
            offset: json!({"kafka_offset": args.kafka_offset}),
        },
        None => Offset {
            partition: json!(args.source_partition),
            offset: json!(args.source_offset),
        },
    };
    Ok(Offsets {
        offsets: vec![offset],
    })
}

pub(super) async fn reset(session: &Session<'_>, args: &ResetOffsetsArgs) -> Result<(), CommandError> {
    remove(session, args, |name, message| format!("{name}: {message}")).await
}

/// Like `reset`, but prints only the server's message, as the Java kcctl does.
pub(super) async fn delete(session: &Session<'_>, args: &ResetOffsetsArgs) -> Result<(), CommandError> {
    remove(session, args, |_, message| message.to_owned()).await
}

async fn remove(
    session: &Session<'_>,
    args: &ResetOffsetsArgs,
    sentence: impl Fn(&str, &str) -> String,
) -> Result<(), CommandError> {
    require(&session.cluster, DELETING_OFFSETS).await?;
    let names = deduplicated(&args.names);
    one_by_one(session, &names, "reset", args.output, async |name| {
        let message = session.cluster.reset_offsets(name).await?;
        let outcome = json!({"name": name, "action": "reset", "message": message});
        Ok((sentence(name, &message), outcome))
    })
    .await
}
