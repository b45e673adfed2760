//! Tells when the files of a plugin in another language have changed.
//!
//! The program's folder is its working directory, so it may write there, and nothing says who wrote a file. Only source
//! files and executables are therefore polled. The other files are compared when a connector or task starts, so a file
//! that the program rewrites costs a process at most, and never causes a loop.

use std::fs::Metadata;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::installation::MANIFEST;
use crate::plugin_path::Contents;

const SOURCE_EXTENSIONS: [&str; 10] = ["py", "js", "mjs", "cjs", "ts", "rb", "pl", "php", "lua", "sh"];
const OUTPUT_EXTENSIONS: [&str; 5] = ["log", "out", "pid", "lock", "tmp"];
const OUTPUT_FOLDERS: [&str; 3] = ["__pycache__", "logs", "tmp"];

/// Takes a snapshot of the manifest, the source files and the executables, which decide what plugins the program lists.
pub(crate) fn code(folder: &Path) -> Contents {
    Contents::walk([folder.to_owned()].into(), is_ignored, is_code).0
}

/// Takes a snapshot of the files that the program may read, including its settings and data.
pub(crate) fn inputs(folder: &Path) -> Contents {
    Contents::walk([folder.to_owned()].into(), is_ignored, |_, _| true).0
}

fn is_code(file: &Path, metadata: &Metadata) -> bool {
    let is_executable = file.extension().is_none() && metadata.permissions().mode() & 0o111 != 0;
    is_executable || file.ends_with(MANIFEST) || has_extension(file, &SOURCE_EXTENSIONS)
}

/// Whether a file or folder is hidden, or is typically written by a running program.
fn is_ignored(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.starts_with('.') || OUTPUT_FOLDERS.contains(&&*name) || has_extension(path, &OUTPUT_EXTENSIONS)
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension()
        .is_some_and(|own| extensions.iter().any(|extension| own == *extension))
}

#[cfg(test)]
mod tests {
    use std::fs::{create_dir_all, write};

    use super::*;

    #[test]
    fn only_code_is_polled_and_output_is_no_change() {
        for (file, exists, is_polled, is_change) in [
            ("rule.py", true, true, true),
            ("lib/helper.js", true, true, true),
            (MANIFEST, true, true, true),
            ("rates.json", true, false, true),
            ("added.py", false, true, false),
            ("written.csv", false, false, false),
            ("plugin.log", true, false, false),
            ("__pycache__/rule.cpython-315.pyc", true, false, false),
            (".state/offsets.json", true, false, false),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let path = folder.path().join(file);
            create_dir_all(path.parent().unwrap()).unwrap();
            if exists {
                write(&path, "old").unwrap();
            }
            let old_code = code(folder.path());
            let old_inputs = inputs(folder.path());

            write(&path, "newer").unwrap();
            assert_eq!(
                (
                    code(folder.path()) != old_code,
                    old_inputs.changed_file().is_some()
                ),
                (is_polled, is_change),
                "{file}"
            );
        }
    }
}
