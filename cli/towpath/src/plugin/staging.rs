//! Hidden folders in which an installation is prepared. They are inside the destination, so that a rename is atomic.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use towpath_plugin_host::installation::STAGING_PREFIX;

use super::error::{InstallError, OnPath as _};

const EXECUTABLE: u32 = 0o755;
const READABLE: u32 = 0o644;

/// A staging folder. Dropping it removes the folder, and then any parent folders that it created, unless something was
/// published in them.
pub(super) struct Staging {
    folder: TempDir,
    _parents: CreatedFolders,
}

/// The folders that were created, outermost first.
struct CreatedFolders(Vec<PathBuf>);

impl Staging {
    pub(super) fn create(destination: &Path) -> Result<Self, InstallError> {
        Self::create_in(destination).map_err(|error| match error {
            InstallError::File { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                InstallError::Permission(destination.to_owned())
            }
            error => error,
        })
    }

    fn create_in(destination: &Path) -> Result<Self, InstallError> {
        let mut parents = CreatedFolders(Vec::new());
        let ancestors: Vec<&Path> = destination.ancestors().collect();
        for folder in ancestors.into_iter().rev() {
            if !folder.as_os_str().is_empty() && !folder.exists() {
                fs::create_dir(folder).on_path("create", folder)?;
                parents.0.push(folder.to_owned());
                fs::set_permissions(folder, Permissions::from_mode(EXECUTABLE)).on_path("create", folder)?;
            }
        }
        let folder = tempfile::Builder::new()
            .prefix(STAGING_PREFIX)
            .tempdir_in(destination);
        Ok(Self {
            folder: folder.on_path("write to", destination)?,
            _parents: parents,
        })
    }

    pub(super) fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for CreatedFolders {
    fn drop(&mut self) {
        for folder in self.0.iter().rev() {
            let _kept_if_not_empty = fs::remove_dir(folder);
        }
    }
}

/// Makes a staged folder readable by all users, whatever the umask, and renames it to `target`.
pub(super) fn publish(staged: &Path, target: &Path) -> Result<(), InstallError> {
    make_readable(staged).on_path("set the permissions of", staged)?;
    fs::rename(staged, target).on_path("create", target)
}

fn make_readable(path: &Path) -> io::Result<()> {
    let metadata = path.metadata()?;
    if metadata.is_dir() {
        for entry in path.read_dir()? {
            make_readable(&entry?.path())?;
        }
    }
    let is_executable = metadata.permissions().mode() & 0o100 != 0;
    let mode = if is_executable { EXECUTABLE } else { READABLE };
    fs::set_permissions(path, Permissions::from_mode(mode))
}
