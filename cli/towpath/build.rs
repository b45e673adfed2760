//! Gives the programs their Git commit and the Java host's sources.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> io::Result<()> {
    record_commit();
    embed_java_host()
}

/// Sets `TOWPATH_COMMIT` from Git, unless the environment has it. No library depends on this package, so a new commit
/// recompiles only the programs.
fn record_commit() {
    println!("cargo::rerun-if-env-changed=TOWPATH_COMMIT");
    // A source archive may have been unpacked inside another repository.
    if std::env::var_os("TOWPATH_COMMIT").is_some() || !Path::new("../../.git").exists() {
        return;
    }

    let Some(commit) = rev_parse(&["HEAD"]) else {
        return;
    };
    println!("cargo::rustc-env=TOWPATH_COMMIT={commit}");

    // Git stores a branch in one of the two folders. Cargo would treat a missing path as always changed.
    for name in ["HEAD", "refs/heads", "reftable"] {
        if let Some(file) = rev_parse(&["--git-path", name]).filter(|file| Path::new(file).exists()) {
            println!("cargo::rerun-if-changed={file}");
        }
    }
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("rev-parse")
        .args(arguments)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// Embeds the Java host's pom and sources, so that an installed `towpath` can build the host without a checkout.
fn embed_java_host() -> io::Result<()> {
    let host = Path::new("../../data-plane/java-host").canonicalize()?;
    let mut files = Vec::new();
    for name in ["pom.xml", "src"] {
        println!("cargo::rerun-if-changed={}", host.join(name).display());
        collect(host.join(name), &mut files)?;
    }
    files.sort();
    let entries = files.iter().map(|file| {
        let name = file
            .strip_prefix(&host)
            .expect("the files are in the host's folder");
        format!("({name:?}, include_bytes!({file:?})),\n")
    });
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR"));
    std::fs::write(
        out.join("java_host.rs"),
        format!("&[{}]", entries.collect::<String>()),
    )
}

fn collect(path: PathBuf, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if path.is_dir() {
        for entry in path.read_dir()? {
            collect(entry?.path(), files)?;
        }
    } else if path
        .extension()
        .is_some_and(|extension| extension == "java" || extension == "xml")
    {
        files.push(path);
    }
    Ok(())
}
