//! Finds the test files in a directory and its subdirectories, which may also hold connectors and other files.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use super::error::TestError;
use super::file::{has_extension, read_text};

/// Returns `path` itself if it is not a directory, and otherwise its test files in name order.
pub(super) fn test_files(path: &Path) -> Result<Vec<PathBuf>, TestError> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut found = Vec::new();
    walk(path, &mut HashSet::new(), &mut found)?;
    if found.is_empty() {
        return Err(TestError::NoTests);
    }
    Ok(found)
}

/// Collects the test files under `directory`. `visited` holds canonical paths, because symbolic links can form cycles.
fn walk(directory: &Path, visited: &mut HashSet<PathBuf>, found: &mut Vec<PathBuf>) -> Result<(), TestError> {
    let unreadable = |cause| TestError::Read(directory.to_owned(), cause);
    if !visited.insert(directory.canonicalize().map_err(unreadable)?) {
        return Ok(());
    }
    let entries = std::fs::read_dir(directory).map_err(unreadable)?;
    let paths: io::Result<Vec<_>> = entries.map(|entry| Ok(entry?.path())).collect();
    let mut paths = paths.map_err(unreadable)?;
    paths.sort();
    for path in paths.into_iter().filter(|path| !name_of(path).starts_with('.')) {
        if path.is_dir() {
            walk(&path, visited, found)?;
        } else if is_test(&path)? {
            found.push(path);
        }
    }
    Ok(())
}

/// Whether the file is a test. A malformed test file counts as one, so that it fails instead of being skipped.
fn is_test(path: &Path) -> Result<bool, TestError> {
    if !["json", "yaml", "yml"].iter().any(|end| has_extension(path, end)) {
        return Ok(false);
    }
    if path
        .file_stem()
        .is_some_and(|stem| has_extension(Path::new(stem), "test"))
    {
        return Ok(true);
    }
    let text = read_text(path)?;
    Ok(match yaml_serde::from_str::<yaml_serde::Value>(&text) {
        Ok(document) => document.get("cases").is_some_and(yaml_serde::Value::is_sequence),
        Err(_) => text.contains("\"cases\"") || text.lines().any(|line| line.starts_with("cases:")),
    })
}

fn name_of(path: &Path) -> std::borrow::Cow<'_, str> {
    path.file_name().unwrap_or_default().to_string_lossy()
}
