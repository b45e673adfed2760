//! Makes the wall clock of one process adjustable, using preloaded libraries.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The path of libfaketime on Debian, relative to the architecture's library directory.
const FAKE_CLOCK: &str = "faketime/libfaketimeMT.so.1";
const LIBRARIES: &str = "/usr/lib";
/// The source of a shim for the wait calls that libfaketime does not cover, and the clocks that it must not see.
const WAITS: &str = include_str!("waits.c");

#[derive(Debug, thiserror::Error)]
pub enum ClockError {
    #[error("could not find {FAKE_CLOCK} below {LIBRARIES}: install the Debian package libfaketime")]
    NoLibrary,
    #[error("could not write or compile `{file}`")]
    Io {
        file: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("could not compile `{file}`: {output}")]
    Compiler { file: PathBuf, output: String },
}

/// Returns the value for `LD_PRELOAD`.
///
/// # Errors
/// If a library is missing or cannot be compiled into `folder`.
pub fn libraries(folder: &Path) -> Result<String, ClockError> {
    let folders = std::fs::read_dir(LIBRARIES).into_iter().flatten().flatten();
    let mut found = folders
        .map(|folder| folder.path().join(FAKE_CLOCK))
        .filter(|file| file.is_file());
    let fake_clock = found.next().ok_or(ClockError::NoLibrary)?;
    let waits = compiled(folder)?;
    Ok(format!("{}:{}", waits.display(), fake_clock.display()))
}

fn compiled(folder: &Path) -> Result<PathBuf, ClockError> {
    let file = folder.join("waits.c");
    let library = folder.join("waits.so");
    if library.exists() {
        return Ok(library);
    }

    let io = |source| ClockError::Io {
        file: file.clone(),
        source,
    };
    std::fs::write(&file, WAITS).map_err(io)?;

    let output = Command::new("cc")
        .args(["-shared", "-fPIC", "-O2", "-o"])
        .args([&library, &file])
        .output()
        .map_err(io)?;
    if output.status.success() {
        return Ok(library);
    }
    let output = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(ClockError::Compiler { file, output })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_shim_is_compiled_once_per_folder() {
        let folder = tempfile::tempdir().unwrap();
        let library = compiled(folder.path()).unwrap();
        std::fs::remove_file(folder.path().join("waits.c")).unwrap();
        assert_eq!(compiled(folder.path()).unwrap(), library);
        let absent = compiled(&folder.path().join("absent")).unwrap_err();
        assert!(absent.to_string().ends_with("waits.c`"), "{absent}");
    }
}
