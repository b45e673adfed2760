//! `patch offsets`, `reset offsets` and `delete offsets`.

use serde_json::json;
use towpath_wire::v1::FindOffsetsRequest;

use super::Session;
use super::selection::deduplicated;
use crate::api::{Offset, Offsets};
use crate::apply;
use crate::args::{PatchOffsetsArgs, ResetOffsetsArgs};
use crate::failure::CommandError;
use crate::output::Outcomes;
use crate::version::{Feature, Version, require};

const PATCHING_OFFSETS: Feature = Feature::new("Patching connector offsets", Version::new(3, 6));
const DELETING_OFFSETS: Feature = Feature::new("Deleting connector offsets", Version::new(3, 6));

pub(super) async fn patch(session: &Session<'_>, args: &PatchOffsetsArgs) -> Result<(), CommandError> {
    let offsets = match args.to_time {
        Some(time_ms) => {
            let connector = args.name.clone();
            session
                .cluster
                .find_offsets(FindOffsetsRequest { connector, time_ms })
                .await?
        }
        None => new_offsets(args)?,
    };
    require(session.cluster.as_ref(), PATCHING_OFFSETS).await?;
    let name = &args.name;
    let names = std::slice::from_ref(name);
    let altered = session.cluster.alter_offsets(name, &offsets).await;
    let message = altered.map_err(|error| CommandError::not_done(names, 0, "altered", error.into()))?;
    let mut outcomes = Outcomes::new(session.printer, args.output.output.unwrap_or_default());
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
        let offsets: Offsets = apply::read_json(file)?;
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
    require(session.cluster.as_ref(), DELETING_OFFSETS).await?;
    let names = deduplicated(&args.names);
    let mut outcomes = Outcomes::new(session.printer, args.output.output.unwrap_or_default());
    for (index, name) in names.iter().enumerate() {
        match session.cluster.reset_offsets(name).await {
            Ok(message) => outcomes.add(
                &sentence(name, &message),
                json!({"name": name, "action": "reset", "message": message}),
            ),
            Err(error) => {
                outcomes.finish();
                return Err(CommandError::not_done(&names, index, "reset", error.into()));
            }
        }
    }
    outcomes.finish();
    Ok(())
}
