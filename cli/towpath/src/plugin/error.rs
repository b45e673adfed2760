//! Why an installation failed. No message contains a URL's credentials or query.

use std::io;
use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;

use super::archive::ArchiveError;
use super::checksum::Checksum;

#[derive(Debug, thiserror::Error)]
pub(crate) enum InstallError {
    #[error("the file `{0}` does not exist")]
    NoFile(String),
    #[error(
        "`{0}` is not a file\nhint: pass an archive or a jar; an unpacked plugin only needs to be on `plugin.path`"
    )]
    NotAFile(String),
    #[error(
        "the source is not an existing file, an http(s) URL or Maven coordinates\n\
         hint: write coordinates as GROUP:ARTIFACT[:VERSION[:TYPE[:CLASSIFIER]]]"
    )]
    Source,
    #[error(
        "`{0}` is not a file, and Confluent Hub names are not supported\n\
         hint: pass the URL or path of the plugin's ZIP archive, which its Confluent Hub page offers for download"
    )]
    HubName(String),
    #[error(
        "snapshot versions are not supported\nhint: pass a release, or the URL of the snapshot's archive"
    )]
    Snapshot,
    #[error("`--repository` must be an http(s) URL, and applies only to Maven coordinates")]
    Repository,
    #[error(
        "`--checksum` must be a SHA-256, SHA-512 or SHA-1 in hexadecimal, such as `sha256:` and 64 digits"
    )]
    ChecksumSyntax,
    #[error(
        "there is no default folder, because `HOME` is not set or `TOWPATH_PLUGIN_DIR` is empty\nhint: pass `--dir`"
    )]
    NoFolder,
    #[error(
        "there is no folder for the Java host, because `HOME` is not set\nhint: set it to the worker's home directory"
    )]
    NoHome,
    #[error("workers cannot scan `{}`\nhint: pass a `--dir` whose path is UTF-8 and has no comma", .0.display())]
    FolderName(PathBuf),
    #[error("cannot {action} `{}`", .path.display())]
    File {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(
        "no permission to write to `{}`\n\
         hint: run the command as root: with `sudo`, `docker exec -u root`, or after `USER root` in a Dockerfile",
        .0.display()
    )]
    Permission(PathBuf),
    #[error("cannot set up TLS")]
    Tls(#[from] towpath_types::SettingError),
    #[error("cannot set up the HTTP client")]
    Client(#[source] reqwest::Error),
    #[error("cannot download {url}")]
    Download {
        url: String,
        #[source]
        source: reqwest::Error,
    },
    #[error("cannot download {url}: the server responded with {status}")]
    Status {
        url: String,
        status: reqwest::StatusCode,
    },
    #[error("{0} does not exist\nhint: check the URL")]
    NotFound(String),
    #[error("{url} is larger than the limit of {limit} bytes")]
    TooLarge { url: String, limit: u64 },
    #[error("{repository} has no {what}\nhint: check the coordinates, or pass `--repository`")]
    NoArtifact { repository: String, what: String },
    #[error("the repository publishes no checksum for this file\nhint: pass `--checksum`")]
    NoPublishedChecksum,
    #[error(
        "the file does not match {origin}: expected {expected}, but it has {actual}\n\
         hint: the file is damaged or is not the intended one; check the source and the checksum"
    )]
    Mismatch {
        origin: &'static str,
        expected: Checksum,
        actual: Checksum,
    },
    #[error("cannot unpack the plugin")]
    Archive(#[from] ArchiveError),
    #[error(
        "{purpose} needs {missing}\n\
         hint: on Debian and Ubuntu, run `apt-get install {packages}`{alternative}"
    )]
    MissingTools {
        purpose: &'static str,
        missing: String,
        packages: String,
        alternative: &'static str,
    },
    #[error("Maven could not {task}:\n{output}")]
    Maven { task: &'static str, output: String },
    #[error("cannot list the plugin's classes: {0}")]
    Listing(String),
    #[error(
        "the files contain no usable connector, transform, predicate, converter or config provider\n\
         hint: install a jar that has dependencies by its Maven coordinates; copy a library, such as a JDBC driver, \
         into its connector's folder, after installing the connector with `--files-only` if necessary"
    )]
    NoClasses,
    #[error("interrupted; nothing was installed")]
    Interrupted,
}

/// Adds the path to an I/O error.
pub(super) trait OnPath<T> {
    fn on_path(self, action: &'static str, path: &Path) -> Result<T, InstallError>;
}

impl<T> OnPath<T> for io::Result<T> {
    fn on_path(self, action: &'static str, path: &Path) -> Result<T, InstallError> {
        self.map_err(|source| InstallError::File {
            action,
            path: path.to_owned(),
            source,
        })
    }
}

pub(super) fn check_stop(stop: &CancellationToken) -> Result<(), InstallError> {
    if stop.is_cancelled() {
        return Err(InstallError::Interrupted);
    }
    Ok(())
}
