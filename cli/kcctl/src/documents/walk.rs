//! Reads a directory and its subdirectories in name order, and records everything that it skips.

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};

use super::{CLASS, DocumentError, Found, Input, MayHold, Syntax, decode_text, read_bytes};

/// The file that names a directory as the source of its connectors, for `--prune`.
pub(crate) const SOURCE_FILE: &str = ".kcctl-source";
/// The maximum size of a file with an unknown extension that is searched for connectors.
const MAX_SEARCHED_BYTES: u64 = 16 << 20;

pub(super) fn read_directory(input: &mut Input, root: &Path) -> Result<(), DocumentError> {
    match source_name(root)? {
        Some(source) => input.sources.extend([source]),
        None => input.without_source.push(root.to_owned()),
    }
    let before = input.documents.len();
    let mut walk = Walk {
        input,
        root,
        visited: HashSet::new(),
    };
    walk.directory(root, None)?;
    if input.documents.len() == before {
        return Err(DocumentError::EmptyDirectory(root.to_owned()));
    }
    Ok(())
}

struct Walk<'a> {
    input: &'a mut Input,
    root: &'a Path,
    /// The canonical paths of the directories read so far, because symbolic links can form cycles.
    visited: HashSet<PathBuf>,
}

impl Walk<'_> {
    fn directory(&mut self, directory: &Path, inherited: Option<&str>) -> Result<(), DocumentError> {
        let origin = format!("directory `{}`", directory.display());
        let (canonical, paths) = match list(directory) {
            Ok(listed) => listed,
            Err(source) => return Err(DocumentError::Read { origin, source }),
        };
        if !self.visited.insert(canonical.clone()) {
            self.input.skip(
                origin,
                "it was already read through another path",
                MayHold::Nothing,
            );
            return Ok(());
        }

        let own = source_name(directory)?;
        if let Some(own) = &own {
            let directories = self.input.source_directories.entry(own.clone());
            directories.or_default().insert(canonical);
        }

        let source = own.as_deref().or(inherited);
        let before = self.input.documents.len();
        for path in &paths {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name == SOURCE_FILE || name == ".git" {
                continue;
            }
            if !path.is_dir() {
                let first = self.input.documents.len();
                self.file(path, &name)?;
                for document in self.input.documents.iter_mut().skip(first) {
                    document.source = source.map(str::to_owned);
                    document.is_nested = directory != self.root;
                }
            } else if name.starts_with('.') {
                let origin = format!("directory `{}`", path.display());
                self.input.skip(origin, "it is hidden", MayHold::Nothing);
            } else {
                self.directory(path, source)?;
            }
        }

        // Detect a directory whose content may be missing: a Git submodule that was not checked out is empty, and a
        // directory whose files were not generated has only a placeholder such as `.gitkeep`. Ignore a directory that
        // names its own source, because its connectors are not at risk.
        let is_empty = self.input.documents.len() == before && paths.iter().all(|path| is_hidden(path));
        if is_empty && directory != self.root && own.is_none() {
            let reason = if paths.is_empty() {
                "it is empty"
            } else {
                "it has only hidden files"
            };
            self.input.skip(origin, reason, MayHold::Anything);
        }
        Ok(())
    }

    fn file(&mut self, path: &Path, name: &str) -> Result<(), DocumentError> {
        let (reason, may_hold) = if name.starts_with("._") || name.starts_with(".#") {
            ("it is macOS metadata or an editor's lock file", MayHold::Nothing)
        } else if !path.is_file() {
            ("it is a broken link or not a regular file", MayHold::Anything)
        } else if Syntax::from_path(path).is_none() {
            (
                "its name does not end in .json, .yaml, .yml or .properties",
                search(path),
            )
        } else if name.starts_with('.') {
            return self.input.read_file(path, Found::Hidden);
        } else {
            return self.input.read_file(path, Found::InDirectory);
        };
        self.input
            .skip(format!("file `{}`", path.display()), reason, may_hold);
        Ok(())
    }
}

fn is_hidden(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Returns the canonical path of a directory, and its entries sorted by name.
fn list(directory: &Path) -> io::Result<(PathBuf, Vec<PathBuf>)> {
    let entries = std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths = entries.collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok((directory.canonicalize()?, paths))
}

/// Checks whether a file with an unknown extension may be a misnamed connector. Markdown files often quote connectors.
fn search(path: &Path) -> MayHold {
    // `orders.json.gpg` without `orders.json` is a file that was not decrypted or rendered.
    let source = path.with_extension("");
    if Syntax::from_path(&source).is_some() && !source.exists() {
        return MayHold::Anything;
    }
    let is_markdown = path.extension().is_some_and(|end| end.eq_ignore_ascii_case("md"));
    if is_markdown || path.metadata().is_ok_and(|file| file.len() > MAX_SEARCHED_BYTES) {
        return MayHold::Nothing;
    }
    let Ok(mut bytes) = std::fs::read(path) else {
        return MayHold::Anything;
    };

    // The file need not be text. Without its NULs, ASCII in UTF-16 is found too.
    bytes.retain(|byte| *byte != 0);
    let has = |word: &str| bytes.windows(word.len()).any(|window| window == word.as_bytes());
    if has(CLASS) || has("KafkaConnector") {
        MayHold::Anything
    } else {
        MayHold::Nothing
    }
}

fn source_name(directory: &Path) -> Result<Option<String>, DocumentError> {
    let path = directory.join(SOURCE_FILE);
    if !path.exists() {
        return Ok(None);
    }
    let (bytes, origin) = read_bytes(&path)?;
    let text = decode_text(&bytes, &origin)?;
    let name = text.trim();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "._-/".contains(c)) {
        return Err(DocumentError::SourceName { origin });
    }
    Ok(Some(name.to_owned()))
}
