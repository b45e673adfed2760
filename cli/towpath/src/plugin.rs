//! `towpath plugin`: installs plugins and the Java host on this machine. It does not contact a cluster: workers watch
//! the folders that it writes. Everything is prepared in staging folders, and renamed into place at the end.

mod archive;
mod checksum;
mod download;
mod error;
mod host;
mod maven;
mod source;
mod staging;
mod tools;

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use tokio_util::sync::CancellationToken;
use towpath_plugin_host::installation::{self, MANIFEST, PLUGIN_DIR, PluginClass, SYSTEM_PLUGINS};

use self::checksum::{Algorithm, Checksum};
use self::download::Downloader;
use self::error::{InstallError, OnPath as _};
use self::host::JavaHost;
use self::maven::Repository;
use self::source::{Coordinates, Source};
use self::staging::Staging;
use crate::printer::Printer;

/// The file in a plugin's folder that identifies what was installed there.
const RECEIPT: &str = ".towpath-receipt";
/// How many of a plugin's classes are printed.
const SHOWN_CLASSES: usize = 6;

#[derive(Debug, Subcommand)]
pub(crate) enum PluginCommand {
    /// Installs a plugin on this machine, and the Java host if it is missing. Running workers need no restart
    Install(InstallArgs),
    /// Builds the Java host, which runs Java plugins, if it is missing or outdated. Needs a JDK and Maven
    Setup,
}

#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// Maven coordinates, as `GROUP:ARTIFACT[:VERSION[:TYPE[:CLASSIFIER]]]`, or the path or URL of a Confluent Hub
    /// archive, a tarball or a jar
    source: String,
    /// The expected checksum of the archive or jar: SHA-256, SHA-512 or SHA-1, as `sha256:HEX` or only the digits
    #[arg(long)]
    checksum: Option<String>,
    /// The Maven repository for coordinates, instead of Maven Central
    #[arg(long, value_name = "URL")]
    repository: Option<String>,
    /// The folder of plugins to install into. Defaults to `TOWPATH_PLUGIN_DIR`, or else to a folder that workers always
    /// scan
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Only installs the files, without Java: does not set up the Java host or check the plugin's classes
    #[arg(long)]
    files_only: bool,
}

/// An archive or jar on the local disk.
struct Fetched {
    file: PathBuf,
    /// The name of the plugin's folder.
    name: String,
    /// The checksum that the publisher provides, if it was needed and found.
    published: Option<Checksum>,
    /// Set if the file is a jar whose dependencies Maven must add.
    dependencies: Option<(Repository, Coordinates)>,
}

pub(crate) async fn run(
    command: PluginCommand,
    printer: &mut Printer,
    stop: CancellationToken,
) -> Result<(), InstallError> {
    let outcome = match command {
        PluginCommand::Install(args) => install(args, printer, &stop).await,
        PluginCommand::Setup => setup(printer, &stop).await,
    };
    // Report a cancellation as such. Ctrl-C also reaches the child processes, whose failure would otherwise be reported
    // as the cause.
    outcome.map_err(|error| {
        if stop.is_cancelled() {
            InstallError::Interrupted
        } else {
            error
        }
    })
}

async fn setup(printer: &mut Printer, stop: &CancellationToken) -> Result<(), InstallError> {
    let mut host = JavaHost::locate(printer).await?;
    host.build(printer, stop).await?;
    host.publish()?;
    printer.line(&format!("The Java host is in {}", host.folder().display()));
    Ok(())
}

async fn install(
    args: InstallArgs,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<(), InstallError> {
    let source = Source::parse(&args.source, args.repository.as_deref())?;
    let expected = args.checksum.as_deref().map(Checksum::parse).transpose()?;
    let folder = plugin_folder(args.dir)?;
    // Declare this before `host`, so that the host's staging folder is removed first. The two can share a newly created
    // parent folder.
    let staging = Staging::create(&folder)?;
    let mut host = None;
    if !args.files_only {
        host = Some(JavaHost::locate(printer).await?);
    }
    let fetching = fetch(
        source,
        expected.is_some(),
        staging.path().join("download"),
        printer,
    );
    let fetched = stop.run_until_cancelled(fetching).await;
    let fetched = fetched.ok_or(InstallError::Interrupted)??;
    let digest = verify(&fetched, expected.as_ref(), printer)?;
    let extent = if fetched.dependencies.is_some() {
        " with dependencies"
    } else {
        ""
    };
    let receipt = format!("{digest}{extent}\n");

    let existing = find_installed(&folder, &receipt);
    // The JVM scans a folder of plugins, so the plugin is staged as the only entry of one.
    let staged_folder = staging.path().join("plugins");
    let staged = staged_folder.join(&fetched.name);
    if existing.is_none() {
        assemble(&fetched, &staged, staging.path(), printer, stop).await?;
        fs::write(staged.join(RECEIPT), &receipt).on_path("write", &staged)?;
    }
    let mut classes = Vec::new();
    let is_java = !existing.as_ref().unwrap_or(&staged).join(MANIFEST).exists();
    if let Some(host) = host.as_mut().filter(|_| is_java) {
        host.build(printer, stop).await?;
        if existing.is_none() {
            classes = host.list_classes(&staged_folder, printer)?;
        }
        error::check_stop(stop)?;
        host.publish()?;
    } else {
        error::check_stop(stop)?;
    }
    if let Some(existing) = existing {
        printer.line(&format!("Already installed in {}", existing.display()));
        return Ok(());
    }
    let mut target = folder.join(&fetched.name);
    if target.symlink_metadata().is_ok() {
        // Choose another name, because a different installation has this one and its jars may be in use.
        target = folder.join(format!("{}-{}", fetched.name, Checksum::abbreviate(&receipt)));
    }
    staging::publish(&staged, &target)?;
    report(&target, classes, printer);
    Ok(())
}

/// Whether root runs a `towpath` that is installed for all users. Workers then usually run as another user.
fn is_system_wide() -> bool {
    let program = std::env::current_exe().unwrap_or_default();
    rustix::process::geteuid().is_root() && (program.starts_with("/usr") || program.starts_with("/opt"))
}

fn plugin_folder(dir: Option<PathBuf>) -> Result<PathBuf, InstallError> {
    let folder = match dir.or_else(|| std::env::var_os(PLUGIN_DIR).map(PathBuf::from)) {
        Some(folder) => Some(folder).filter(|folder| !folder.as_os_str().is_empty()),
        None if is_system_wide() => Some(SYSTEM_PLUGINS.into()),
        None => installation::user_plugins(),
    };
    let folder = folder.ok_or(InstallError::NoFolder)?;
    let folder = std::path::absolute(&folder).on_path("use", &folder)?;
    if folder.to_str().is_none_or(|name| name.contains(',')) {
        return Err(InstallError::FolderName(folder));
    }
    Ok(folder)
}

/// Downloads the source to `file`, unless it is a local file. With `has_checksum`, the user has provided a checksum.
async fn fetch(
    source: Source,
    has_checksum: bool,
    file: PathBuf,
    printer: &mut Printer,
) -> Result<Fetched, InstallError> {
    match source {
        Source::File(file) => Ok(Fetched {
            name: source::plugin_name(&file.file_name().unwrap_or_default().to_string_lossy()),
            file,
            published: None,
            dependencies: None,
        }),
        Source::Url(url) => {
            let downloader = Downloader::new()?;
            if !downloader.save(&url, &file, printer).await? {
                return Err(InstallError::NotFound(download::shown(&url)));
            }
            let mut published = None;
            if !has_checksum {
                // Ignore errors, because servers refuse an unknown file in many ways. `verify` reports that no checksum
                // was found.
                published = downloader.published_checksum(&url).await.unwrap_or_default();
            }
            Ok(Fetched {
                name: source::plugin_name(url.path().rsplit('/').next().unwrap_or_default()),
                file,
                published,
                dependencies: None,
            })
        }
        Source::Maven(repository, coordinates) => {
            let fetched = repository.fetch(coordinates, file, printer).await?;
            if fetched.published.is_none() && !has_checksum {
                return Err(InstallError::NoPublishedChecksum);
            }
            Ok(fetched)
        }
    }
}

/// Compares the file with the checksums that are known, and returns its SHA-256.
fn verify(
    fetched: &Fetched,
    expected: Option<&Checksum>,
    printer: &mut Printer,
) -> Result<Checksum, InstallError> {
    let digest = Checksum::from_file(Algorithm::Sha256, &fetched.file)?;
    let known = [
        ("the published checksum", fetched.published.as_ref()),
        ("`--checksum`", expected),
    ];
    for (origin, checksum) in known {
        if let Some(checksum) = checksum {
            checksum.verify(&fetched.file, origin)?;
            printer.line(&format!("Verified {origin} ({})", checksum.algorithm().name()));
        }
    }
    if expected.is_none() && fetched.published.is_none() {
        printer.error(&format!(
            "warning: the file was not verified; to pin it, pass `--checksum {digest}`"
        ));
    }
    Ok(digest)
}

fn find_installed(folder: &Path, receipt: &str) -> Option<PathBuf> {
    let mut plugins = folder.read_dir().ok()?.flatten().map(|entry| entry.path());
    plugins.find(|plugin| fs::read_to_string(plugin.join(RECEIPT)).is_ok_and(|found| found == receipt))
}

/// Creates the plugin's folder `staged`. Intermediate files go into `scratch`.
async fn assemble(
    fetched: &Fetched,
    staged: &Path,
    scratch: &Path,
    printer: &mut Printer,
    stop: &CancellationToken,
) -> Result<(), InstallError> {
    let parent = staged.parent().unwrap_or(scratch);
    fs::create_dir_all(parent).on_path("create", parent)?;
    let Some((repository, coordinates)) = &fetched.dependencies else {
        let unpacked = scratch.join("unpacked");
        let root = archive::unpack(&fetched.file, &fetched.name, &unpacked, archive::LIMITS, stop)?;
        return fs::rename(root, staged).on_path("create", staged);
    };
    printer.line("Resolving its dependencies with Maven");
    repository
        .resolve(coordinates, &fetched.file, staged, scratch, stop)
        .await
}

fn report(plugin: &Path, mut classes: Vec<PluginClass>, printer: &mut Printer) {
    printer.line(&format!("Installed in {}", plugin.display()));
    classes.sort_by_key(|class| (!matches!(class.kind, "source" | "sink"), class.clone()));
    let shown = &classes[..classes.len().min(SHOWN_CLASSES)];
    let width = shown
        .iter()
        .map(|class| class.kind.len())
        .max()
        .unwrap_or_default();
    for class in shown {
        printer.line(&format!("  {:width$}  {}", class.kind, class.name));
    }
    if classes.len() > shown.len() {
        printer.line(&format!("  and {} more", classes.len() - shown.len()));
    }

    let folder = plugin.parent().unwrap_or(plugin);
    if installation::plugin_folders()
        .iter()
        .any(|scanned| scanned == folder)
    {
        let workers = if std::env::var_os(PLUGIN_DIR).is_some() {
            "with the same `TOWPATH_PLUGIN_DIR`"
        } else if folder == Path::new(SYSTEM_PLUGINS) {
            "on this machine"
        } else {
            "running as you"
        };
        printer.line(&format!(
            "Workers {workers} load it within seconds. Next: kcctl get plugins"
        ));
    } else {
        printer.line(&format!(
            "Workers load it if their `plugin.path` includes {}",
            folder.display()
        ));
    }
}
