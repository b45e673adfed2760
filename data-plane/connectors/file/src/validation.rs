//! Checks the `file` of both connectors. The results are only warnings, because another worker may run the task, and the
//! directory may be created later.

use std::io::ErrorKind;
use std::path::Path;

use towpath_connect::ConfigMap;
use towpath_connect::config_def::ConfigWarning;

use crate::FILE;

pub(crate) async fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let file = Path::new(config.get(FILE).unwrap_or_default().trim());
    let Some(directory) = file
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
    else {
        return Vec::new();
    };

    let is_missing = match tokio::fs::metadata(directory).await {
        Ok(found) => !found.is_dir(),
        Err(error) => matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    };
    let message =
        "the file's directory does not exist on the worker: correct the path, or create the directory";
    Vec::from_iter(is_missing.then(|| ConfigWarning::new(FILE, message)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_directory_is_reported_but_a_missing_file_is_not() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("plain"), "").unwrap();
        let inside = |path| folder.path().join(path).display().to_string();
        for (file, expected) in [
            (inside("absent/in.txt"), 1),
            (inside("plain/in.txt"), 1),
            (inside("in.txt"), 0),
            ("in.txt".to_owned(), 0),
            (String::new(), 0),
        ] {
            let config = [(FILE, file.as_str())].into_iter().collect();
            assert_eq!(warnings(&config).await.len(), expected, "{file}");
        }
    }
}
