//! A value that is loaded from files and reloaded when they change.

use std::fmt;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use towpath_types::SettingError;

/// The minimum time between checks of the files. They are checked only when the value is used.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A file's inode, length and change time. `None` for a missing file.
type Stamp = Option<(u64, u64, i64, i64)>;

pub struct Reloading<T> {
    files: Vec<PathBuf>,
    load: Box<dyn Fn() -> Result<T, SettingError> + Send + Sync>,
    /// A std mutex: never held across an await.
    loaded: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    value: Arc<T>,
    stamps: Vec<Stamp>,
    checked: Instant,
    /// Whether the last load failed. It is retried even if the files are unchanged, because the cause may be transient.
    has_failed: bool,
}

impl<T> Reloading<T> {
    pub fn new(
        files: Vec<PathBuf>,
        load: impl Fn() -> Result<T, SettingError> + Send + Sync + 'static,
    ) -> Result<Self, SettingError> {
        // Take the stamps first, so that a change during loading is detected.
        let stamps = stamps(&files);
        let loaded = Loaded {
            value: Arc::new(load()?),
            stamps,
            checked: Instant::now(),
            has_failed: false,
        };
        Ok(Self {
            files,
            load: Box::new(load),
            loaded: Mutex::new(loaded),
        })
    }

    /// Returns the last value that loaded successfully, so that a half-written file cannot take a cluster down.
    pub fn get(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.checked.elapsed() >= CHECK_INTERVAL {
            loaded.checked = Instant::now();
            self.refresh(&mut loaded);
        }
        Arc::clone(&loaded.value)
    }

    fn refresh(&self, loaded: &mut Loaded<T>) {
        let stamps = stamps(&self.files);
        let has_changed = stamps != loaded.stamps;
        if !has_changed && !loaded.has_failed {
            return;
        }
        loaded.stamps = stamps;
        let outcome = (self.load)();
        loaded.has_failed = outcome.is_err();
        match outcome {
            Ok(value) => {
                loaded.value = Arc::new(value);
                tracing::info!(files = ?self.files, "security settings reloaded");
            }
            Err(error) if has_changed => {
                tracing::error!(%error, "a changed file cannot be used; the previous version stays in force");
            }
            Err(_) => {}
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Stamp> {
    let stamp = |file: &PathBuf| {
        let found = file.metadata().ok()?;
        Some((found.ino(), found.len(), found.ctime(), found.ctime_nsec()))
    };
    files.iter().map(stamp).collect()
}

/// Omits the value, which holds secrets.
impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reloading").field(&self.files).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_reload_keeps_the_last_valid_value() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_owned();
        std::fs::write(&path, "1").unwrap();
        let number = Reloading::<u32>::new(vec![path.clone()], move || {
            let text = std::fs::read_to_string(&path).unwrap();
            text.parse()
                .map_err(|_| SettingError::new("file", "has no number"))
        })
        .unwrap();
        for (text, expected) in [("22", 22), ("broken", 22), ("333", 333)] {
            std::fs::write(file.path(), text).unwrap();
            number.refresh(&mut number.loaded.lock().unwrap());
            assert_eq!(*number.get(), expected);
        }
    }
}
