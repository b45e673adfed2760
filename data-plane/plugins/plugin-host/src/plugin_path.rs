//! Scans the files on `plugin.path`, to tell whether a JVM is needed and whether anything has changed. Kafka's own code
//! in the JVM groups the files into plugins.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{Metadata, read_dir};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use towpath_plugin_catalog::folders::{PluginFolders, is_archive, is_java};

use crate::installation::is_staging;

pub(crate) const PLUGIN_PATH: &str = "plugin.path";

/// Splits `plugin.path` and skips empty entries. For an empty entry, Kafka Connect would scan the working directory,
/// which is often `/`.
pub(crate) fn entries(plugin_path: &str) -> impl Iterator<Item = &str> {
    plugin_path
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}

/// Returns the search path: `plugin.path`, followed by each of `folders` that is not already on it.
pub(crate) fn with_folders(plugin_path: &str, folders: &[PathBuf]) -> String {
    let is_named = |folder: &Path| entries(plugin_path).any(|entry| Path::new(entry) == folder);
    let added = folders.iter().filter(|folder| !is_named(folder));
    let all: Vec<_> = entries(plugin_path)
        .chain(added.filter_map(|folder| folder.to_str()))
        .collect();
    all.join(",")
}

/// A snapshot of some of the files on `plugin.path`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents(BTreeMap<PathBuf, Stamp>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Stamp {
    /// The resolved path, which changes when a symbolic link is retargeted.
    target: Option<PathBuf>,
    bytes: u64,
    modified: Option<SystemTime>,
}

impl Stamp {
    fn new(path: &Path, metadata: &Metadata) -> Self {
        Self {
            target: path.canonicalize().ok(),
            bytes: metadata.len(),
            modified: metadata.modified().ok(),
        }
    }
}

impl Contents {
    /// Finds the archives and class files on the path. Also returns the path's entries and the symbolic links under them,
    /// which may point outside the path.
    pub(crate) fn scan(plugin_path: &str) -> (Self, PluginFolders) {
        let roots = entries(plugin_path).map(PathBuf::from).collect();
        Self::walk(roots, is_staging, |file, _| is_java(file))
    }

    /// Finds the wanted files under `roots`, following symbolic links and entering each directory once. Unreadable entries
    /// are skipped.
    pub(crate) fn walk(
        roots: BTreeSet<PathBuf>,
        is_skipped: fn(&Path) -> bool,
        is_wanted: fn(&Path, &Metadata) -> bool,
    ) -> (Self, PluginFolders) {
        let mut waiting = roots;
        let mut files = BTreeMap::new();
        let mut entered = BTreeSet::new();
        let mut folders: Vec<_> = waiting.clone().into_iter().collect();

        while let Some(path) = waiting.pop_first() {
            if path.is_symlink() {
                folders.push(path.clone());
            }
            let Ok(metadata) = path.metadata() else {
                continue;
            };
            if metadata.is_dir() && entered.insert((metadata.dev(), metadata.ino())) {
                waiting.extend(
                    read_dir(&path)
                        .into_iter()
                        .flatten()
                        .flatten()
                        .map(|entry| entry.path())
                        .filter(|path| !is_skipped(path)),
                );
            } else if metadata.is_file() && is_wanted(&path, &metadata) {
                let stamp = Stamp::new(&path, &metadata);
                files.insert(path, stamp);
            }
        }

        (Self(files), PluginFolders(folders))
    }

    /// Returns a file of this snapshot that has changed or is gone. It does not look for new files.
    pub(crate) fn changed_file(&self) -> Option<&Path> {
        let current = |path: &Path| Some(Stamp::new(path, &path.metadata().ok()?));
        let changed = self
            .0
            .iter()
            .find(|(path, stamp)| current(path).as_ref() != Some(stamp));
        changed.map(|(path, _)| path.as_path())
    }

    pub(crate) fn has_java(&self) -> bool {
        self.0.keys().any(|file| is_java(file))
    }

    pub(crate) fn jars(&self) -> Vec<PathBuf> {
        self.0.keys().filter(|file| is_archive(file)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{create_dir_all, write};
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::installation::MANIFEST;

    #[test]
    fn archive_scan_recurses_follows_symlinks_without_looping_and_skips_staging() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for file in [
            "path/a/b/c/d/e/deep.JAR",
            "path/a/README",
            "path/.towpath-install-x/unfinished.jar",
            "outside/linked.zip",
            "single.jar",
        ] {
            create_dir_all(at(file).parent().unwrap()).unwrap();
            write(at(file), "").unwrap();
        }
        for (target, link) in [
            ("outside", "path/link"),
            ("path", "path/a/loop"),
            ("gone", "path/broken.jar"),
        ] {
            symlink(at(target), at(link)).unwrap();
        }

        let path = ["missing", "path", "single.jar"].map(|name| at(name).display().to_string());
        assert_eq!(
            Contents::scan(&path.join(" ,, ")).0.jars(),
            ["path/a/b/c/d/e/deep.JAR", "path/link/linked.zip", "single.jar"].map(at)
        );
    }

    #[test]
    fn plugin_folders_are_found_through_links_and_parent_components() {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        for name in ["plugins/python", "data", "linked"] {
            create_dir_all(at(name)).unwrap();
        }
        write(at("plugins/python").join(MANIFEST), "").unwrap();
        for (target, link) in [
            ("../plugins/python", "data/inward"),
            ("../plugins/new.jar", "data/dangling"),
            ("loop", "data/loop"),
            ("../linked", "plugins/outward"),
            ("../data/blob", "plugins/linked.jar"),
        ] {
            symlink(target, at(link)).unwrap();
        }

        let (_, folders) = Contents::scan(&format!("{},{}", at("plugins").display(), at("absent").display()));
        for (file, is_code) in [
            ("plugins/out.txt", Some(false)),
            ("plugins/a/b.JAR", Some(true)),
            ("plugins/python/json.py", Some(true)),
            ("absent/towpath-plugin.json", Some(true)),
            ("data/missing/../../plugins/a.class", Some(true)),
            ("data/inward/../a.jar", Some(true)),
            ("data/dangling", Some(true)),
            ("data/blob", Some(true)),
            ("linked/a.jar", Some(true)),
            ("plugins/../data/a.jar", None),
            ("plugins-2/a.jar", None),
            ("data/loop", None),
        ] {
            assert_eq!(
                folders.locate(&at(file)).map(|found| found.is_code),
                is_code,
                "{file}"
            );
        }
    }
}
