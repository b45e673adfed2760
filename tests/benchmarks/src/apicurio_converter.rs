//! Builds Apicurio's Avro converter plugin for the Java runtime from its jars and the sources in `java/`.

use std::path::{Path, PathBuf};
use std::process::Command;

use towpath_testkit::repository_root;

use crate::Outcome;
use crate::java_process::CommandLine;

/// Installs the converter on the runtime's plugin path, which is only scanned at startup.
pub(crate) fn install(java: &CommandLine) -> Outcome<()> {
    let folder = java.plugin_path()?.join("apicurio");
    let sources = repository_root().join("tests/benchmarks/java");
    let mut maven = Command::new("mvn");
    maven
        .args(["-q", "-B", "dependency:copy", "-f"])
        .arg(sources.join("pom.xml"))
        .arg(format!("-DoutputDirectory={}", folder.display()));
    run(maven)?;

    let classes = tempfile::tempdir()?;
    let mut compiler = java.tool("javac")?;
    compiler
        .args(["-nowarn", "--release", "17", "-cp"])
        .arg(format!("{}:{}/*", java.class_path()?, folder.display()))
        .arg("-d")
        .arg(classes.path())
        .args(java_files(&sources)?);
    run(compiler)?;

    let mut archive = java.tool("jar")?;
    archive
        .args(["--create", "--file"])
        .arg(folder.join("benchmarks.jar"))
        .arg("-C")
        .arg(classes.path())
        .arg(".");
    run(archive)
}

fn java_files(folder: &Path) -> Outcome<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(java_files(&path)?);
        } else if path.extension().is_some_and(|extension| extension == "java") {
            files.push(path);
        }
    }
    Ok(files)
}

fn run(mut command: Command) -> Outcome<()> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }

    let out = String::from_utf8_lossy(&output.stdout);
    let error = String::from_utf8_lossy(&output.stderr);
    Err(format!("{command:?} did not succeed:\n{out}{error}").into())
}
