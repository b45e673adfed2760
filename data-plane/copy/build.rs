//! Compiles `proto/towpath/copy/v1` without protoc.

use std::path::PathBuf;

const ROOT: &str = "../../proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = format!("{ROOT}/towpath/copy/v1");
    println!("cargo:rerun-if-changed={folder}");
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .message_attribute(".towpath.copy.v1.Name", "#[derive(PartialOrd, Ord)]")
        .compile_fds(protox::compile(&files, [ROOT])?)?;
    Ok(())
}
