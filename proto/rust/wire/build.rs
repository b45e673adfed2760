//! Compiles every file of `proto/` without protoc.

use std::path::{Path, PathBuf};

use prost::Message as _;

/// The sentence that marks a `.proto` file whose messages get serde and JSON Schema implementations.
const JSON_MARKER: &str = "These messages are also the JSON of the REST API.";
/// In a file marked with `JSON_MARKER`, the messages that only workers use start at the first with this name suffix.
const WORKER_SUFFIX: &str = "Question";
/// Request bodies, in which unknown fields are errors.
const JSON_BODIES: [&str; 3] = ["ReplayRequest", "Replacement", "ResyncRequest"];
/// Request bodies whose fields are all optional, and whose `name` is in the path.
const PIPELINE_BODIES: [&str; 3] = [
    "CreatePipelineRequest",
    "ChangePipelineRequest",
    "ResyncPipelineRequest",
];
/// Fields that JSON from release 0.1.7 lacks.
const NEWER_FIELDS: [&str; 7] = [
    "DeadLetters.topic_id",
    "DeadLetterCause.replayed",
    "DeadLetter.topic_id",
    "DeadLetter.is_replayed",
    "Replayed.skipped",
    "Replayed.cursor",
    "Replayed.remaining",
];
/// The optional fields of `ReplayRequest`. They are omitted unless set, because release 0.1.7 rejects unknown fields.
const REPLAY_OPTIONS: [&str; 7] = ["letters", "all", "cause", "again", "cursor", "before", "limit"];
const JSON_DERIVES: &str = "#[derive(serde::Serialize, serde::Deserialize, schemars::JsonSchema)]";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("../..");
    let mut files: Vec<PathBuf> = std::fs::read_dir(root.join("towpath/v1"))?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    println!("cargo:rerun-if-changed=../../towpath/v1");
    let descriptors = protox::compile(&files, [root])?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    std::fs::write(out.join("towpath.bin"), descriptors.encode_to_vec())?;
    // In the REST API the connector name is in the path, not the body.
    let mut builder = tonic_prost_build::configure()
        .btree_map(".towpath.v1.CreatePipelineRequest")
        // Unboxed, these rare fields would enlarge every message of a session.
        .boxed(".towpath.v1.ValidateConfig.check_target")
        .boxed(".towpath.v1.ValidationAnswer.prepared_source")
        .boxed(".towpath.v1.ValidationAnswer.checked_target")
        .boxed(".towpath.v1.ShadowQuestion.start")
        .boxed(".towpath.v1.WorkerAnswer.answer.shadow")
        .btree_map(".towpath.v1.StartShadowRequest")
        .field_attribute(".towpath.v1.StartShadowRequest.connector", "#[serde(skip)]")
        .field_attribute(".towpath.v1.ReplayRequest.connector", "#[serde(skip)]")
        .field_attribute(".towpath.v1.ResyncRequest.connector", "#[serde(skip)]")
        .field_attribute(
            ".towpath.v1.ListPipelinesResponse.supports_shaping",
            "#[serde(skip)]",
        )
        .field_attribute(
            ".towpath.v1.ListPipelinesResponse.supports_column_rules",
            "#[serde(skip)]",
        )
        .field_attribute(".towpath.v1.ListPipelinesResponse.protocol", "#[serde(default)]")
        .field_attribute(".towpath.v1.PipelineFinding.field", "#[serde(default)]")
        .field_attribute(".towpath.v1.ResyncRequest.tables", "#[serde(default)]")
        .field_attribute(".towpath.v1.CopyTable.changed_values", "#[serde(default)]")
        .type_attribute(
            ".towpath.v1.Caller",
            format!("{JSON_DERIVES} #[schemars(inline)]"),
        );
    for field in NEWER_FIELDS {
        builder = builder.field_attribute(format!(".towpath.v1.{field}"), "#[serde(default)]");
    }
    for field in REPLAY_OPTIONS {
        builder = builder.field_attribute(
            format!(".towpath.v1.ReplayRequest.{field}"),
            r#"#[serde(default, skip_serializing_if = "crate::dead_letters::is_default")]"#,
        );
    }
    for file in &descriptors.file {
        if !std::fs::read_to_string(root.join(file.name())).is_ok_and(|text| text.contains(JSON_MARKER)) {
            continue;
        }
        let names = file
            .message_type
            .iter()
            .map(|message| message.name.clone().unwrap_or_default());
        for name in names.take_while(|name| !name.ends_with(WORKER_SUFFIX)) {
            let mut attributes = JSON_DERIVES.to_owned();
            if JSON_BODIES.contains(&name.as_str()) {
                attributes.push_str(" #[serde(deny_unknown_fields)]");
            }
            if PIPELINE_BODIES.contains(&name.as_str()) {
                attributes.push_str(" #[serde(default, deny_unknown_fields)]");
                builder = builder.field_attribute(format!(".towpath.v1.{name}.name"), "#[serde(skip)]");
            }
            if name == "UpdateRules" || name == "StartShadowRequest" {
                attributes.push_str(" #[serde(default, deny_unknown_fields)]");
            }
            // Responses contain this body too. Its schema is inline because only they have all of its fields, and it
            // accepts unknown fields so that a client can read a newer server's response.
            if name == "StartVerificationRequest" {
                attributes.push_str(" #[serde(default)] #[schemars(inline)]");
            }
            builder = builder.type_attribute(format!(".towpath.v1.{name}"), attributes);
        }
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
