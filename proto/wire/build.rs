//! Compiles every file of `proto/` without protoc.

use std::path::{Path, PathBuf};

use prost::Message as _;

/// Messages that are also the JSON of the REST API.
const JSON_ANSWERS: [&str; 9] = [
    "TappedRecords",
    "ShownRecord",
    "ShownHeader",
    "Content",
    "DeadLetters",
    "DeadLetterCause",
    "DeadLetter",
    "Replayed",
    "SentLetter",
];
const JSON_BODIES: [&str; 2] = ["ReplayRequest", "Replacement"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new("..");
    let mut files: Vec<PathBuf> = std::fs::read_dir(root.join("towpath/v1"))?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    println!("cargo:rerun-if-changed=../towpath/v1");
    let descriptors = protox::compile(&files, [root])?;
    let out = PathBuf::from(std::env::var_os("OUT_DIR").ok_or("cargo sets OUT_DIR")?);
    std::fs::write(out.join("towpath.bin"), descriptors.encode_to_vec())?;
    // In the REST API the connector name is in the path, not the body.
    let mut builder = tonic_prost_build::configure()
        .field_attribute(".towpath.v1.ReplayRequest.connector", "#[serde(skip)]");
    let derive = "#[derive(serde::Serialize, serde::Deserialize)]";
    for name in JSON_ANSWERS {
        builder = builder.type_attribute(format!(".towpath.v1.{name}"), derive);
    }
    for name in JSON_BODIES {
        builder = builder.type_attribute(
            format!(".towpath.v1.{name}"),
            format!("{derive} #[serde(deny_unknown_fields)]"),
        );
    }
    builder.compile_fds(descriptors)?;
    Ok(())
}
