//! The folders from which a worker loads code, and whether a path leads into one of them.

use std::path::{Component, Path, PathBuf};
use std::sync::{PoisonError, RwLock};

/// The file that makes a folder a plugin in a language other than Java.
pub const MANIFEST: &str = "towpath-plugin.json";
/// The maximum number of symbolic links to follow, so that a cycle of links ends. Linux follows 40 in one path, and
/// SQLite, which resolves links itself, follows 200.
const MAX_LINKS: usize = 256;

/// The folders of the last plugin scan. They are global because a process has only one worker, and the folders depend
/// on the process's environment.
static CURRENT: RwLock<PluginFolders> = RwLock::new(PluginFolders(Vec::new()));

/// The folders and files from which code is loaded. They need not exist.
#[derive(Clone, Debug)]
pub struct PluginFolders(pub Vec<PathBuf>);

/// The location of a file in a plugin folder.
#[derive(Debug, PartialEq, Eq)]
pub struct Location {
    pub folder: PathBuf,
    /// Whether the worker or a plugin could run the file's content.
    pub is_code: bool,
}

impl PluginFolders {
    /// The folders of this process's worker.
    pub fn current() -> Self {
        CURRENT.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes these the folders of this process's worker.
    pub fn publish(self) {
        *CURRENT.write().unwrap_or_else(PoisonError::into_inner) = self;
    }

    /// Returns where a write to `file` would land, if that is in a plugin folder.
    pub fn locate(&self, file: &Path) -> Option<Location> {
        let file = resolve(file);
        let folders = self.0.iter().map(|folder| resolve(folder));
        let folder = folders.filter(|folder| file.starts_with(folder)).max()?;
        // Treat every file under a plugin manifest's folder as code, because a non-Java plugin may load any of them.
        let is_in_program = file.ancestors().any(|parent| parent.join(MANIFEST).exists());
        Some(Location {
            is_code: file == folder || is_java(&file) || file.ends_with(MANIFEST) || is_in_program,
            folder,
        })
    }
}

/// Whether the file is an archive or a class file.
pub fn is_java(file: &Path) -> bool {
    is_archive(file) || has_extension(file, "class")
}

/// Whether the file is a JAR or ZIP archive.
pub fn is_archive(file: &Path) -> bool {
    has_extension(file, "jar") || has_extension(file, "zip")
}

/// Whether the file has the extension `wanted`. Like Kafka, and unlike `Path::extension`, this also accepts a file
/// whose whole name is `.jar`.
fn has_extension(file: &Path, wanted: &str) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    name.rsplit_once('.')
        .is_some_and(|(_, extension)| extension.eq_ignore_ascii_case(wanted))
}

/// Resolves symbolic links and `..`. Unlike `canonicalize`, it accepts files and link targets that do not exist yet,
/// but that a write would create.
fn resolve(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_default();
    descend(&mut resolved, path, &mut 0);
    resolved
}

fn descend(resolved: &mut PathBuf, path: &Path, links: &mut usize) {
    for component in path.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                resolved.pop();
            }
            Component::Prefix(_) | Component::RootDir | Component::Normal(_) => resolved.push(component),
        }
        if *links < MAX_LINKS
            && let Ok(target) = resolved.read_link()
        {
            *links += 1;
            resolved.pop();
            descend(resolved, &target, links);
        }
    }
}
