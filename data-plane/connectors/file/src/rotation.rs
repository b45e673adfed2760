//! Finds the files left by log rotation, either rename-and-recreate or copy-and-truncate.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::text_file::{Checkpoint, TextFile};

/// Returns the file to read after `current` has been read to the end. Returns `None` if `path` still refers to
/// `current` or does not exist. If the log was rotated several times, older files come first.
pub(crate) fn next(path: &Path, current: &TextFile) -> io::Result<Option<TextFile>> {
    let newest = match std::fs::metadata(path) {
        Ok(metadata) if metadata.is_file() && !current.is_at(&metadata)? => metadata,
        Ok(_) => return Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let read_until = modified(&current.metadata()?);
    let between = sibling_files(path)
        .into_iter()
        .filter(|(file, metadata)| {
            is_numbered(path, file) && modified(metadata) > read_until && metadata.ino() != newest.ino()
        })
        .min_by_key(|(_, metadata)| modified(metadata));
    match between {
        Some((file, _)) => TextFile::open(&file).map(Some),
        None => TextFile::open(path).map(Some),
    }
}

/// Finds the rotated file (renamed or copied) in the directory of `path` whose content matches `checkpoint`.
pub(crate) fn find(path: &Path, checkpoint: Checkpoint) -> Option<(PathBuf, TextFile)> {
    // The file can be identified only if something was read and the offset has a fingerprint.
    checkpoint.fingerprint.filter(|_| checkpoint.position > 0)?;
    let mut files = sibling_files(path);
    files.sort_by_key(|(_, metadata)| std::cmp::Reverse(modified(metadata)));
    files.into_iter().find_map(|(path, _)| {
        let file = TextFile::open(&path).ok()?;
        file.holds(checkpoint).ok()?.then_some((path, file))
    })
}

/// Lists the other regular files in the directory whose names start with this file's name up to its first dot.
fn sibling_files(path: &Path) -> Vec<(PathBuf, Metadata)> {
    let name = path.file_name().unwrap_or_default();
    let prefix = path.file_prefix().unwrap_or_default().as_encoded_bytes();
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    let Ok(entries) = std::fs::read_dir(folder.unwrap_or(Path::new("."))) else {
        return Vec::new();
    };
    let files = entries.flatten().filter(|entry| {
        let other = entry.file_name();
        other != name && other.as_encoded_bytes().starts_with(prefix)
    });
    files
        .filter_map(|entry| Some((entry.path(), entry.metadata().ok()?)))
        .filter(|(_, metadata)| metadata.is_file())
        .collect()
}

/// Whether `file` is named like `path` plus a number or date suffix: `app.log.1`, `app.log-20261231`.
fn is_numbered(path: &Path, file: &Path) -> bool {
    let name = |path: &Path| path.file_name().unwrap_or_default().as_encoded_bytes().to_vec();
    let path = name(path);
    let file = name(file);
    file.strip_prefix(path.as_slice()).is_some_and(|suffix| {
        matches!(suffix, [b'.' | b'-' | b'_', rest @ ..] if rest.first().is_some_and(u8::is_ascii_digit))
            && suffix
                .iter()
                .all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'-' | b'_'))
    })
}

fn modified(metadata: &Metadata) -> (i64, i64) {
    (metadata.mtime(), metadata.mtime_nsec())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_file_is_recognized_only_by_a_number_or_date_suffix() {
        let is = |file: &str| is_numbered(Path::new("/var/app.log"), Path::new(file));
        for rotated in ["app.log.1", "app.log-20261231", "app.log.2026-12-31_23-59"] {
            assert!(is(rotated), "{rotated}");
        }
        for other in [
            "app.log",
            "app.log.bak",
            "app.log.1.gz",
            "app.log1",
            "other.log.1",
            "app.log.",
        ] {
            assert!(!is(other), "{other}");
        }
    }
}
