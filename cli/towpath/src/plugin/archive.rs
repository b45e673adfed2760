//! Unpacks a ZIP archive or a tarball, or copies a jar. The content decides the format. Only files and folders are
//! created, never links, so checking an entry's name is enough to keep it inside the folder.

use std::cell::Cell;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};

use flate2::read::MultiGzDecoder;
use tar::EntryType;
use tokio_util::sync::CancellationToken;
use towpath_plugin_host::installation::MANIFEST;
use zip::ZipArchive;

pub(super) const LIMITS: Limits = Limits {
    entries: 50_000,
    bytes: 4 << 30,
};
/// The offset of `ustar` in a tar header.
const TAR_MAGIC_OFFSET: usize = 257;
/// How much may follow a tarball's last entry.
const MAX_PADDING_BYTES: u64 = 16 << 20;
/// How much may precede an entry's content. The `tar` crate buffers long names and PAX headers in memory.
const MAX_HEADER_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy)]
pub(super) struct Limits {
    entries: u64,
    /// The total size of the unpacked files.
    bytes: u64,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ArchiveError {
    #[error(
        "the file is not a ZIP archive, a tarball or a jar\n\
         hint: a URL must lead to the file itself, not to a download page"
    )]
    Format,
    #[error("the entry {0:?} would be written outside the plugin's folder")]
    Outside(PathBuf),
    #[error("the entry {0:?} is a link or a special file, which is not supported")]
    Special(PathBuf),
    #[error("the archive has more than {0} entries")]
    TooManyEntries(u64),
    #[error("the archive unpacks to more than {0} bytes")]
    TooLarge(u64),
    #[error(
        "the archive contains no jar and no `{MANIFEST}`\nhint: pass the plugin's binary package, not its sources"
    )]
    NoPlugin,
    #[error(transparent)]
    Zip(#[from] zip::result::ZipError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Writes entries below a folder, within the limits.
struct Extractor<'a> {
    folder: &'a Path,
    limits: Limits,
    used: Limits,
    has_jar: bool,
    stop: &'a CancellationToken,
}

/// Limits how much is read while the `tar` crate looks for the next entry.
struct HeaderLimit<'a, R> {
    reader: R,
    remaining: &'a Cell<u64>,
}

impl<R: Read> Read for HeaderLimit<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.reader.read(buffer)?;
        let too_large = || io::Error::other(format!("a tar header is larger than {MAX_HEADER_BYTES} bytes"));
        let remaining = self.remaining.get().checked_sub(count as u64);
        self.remaining.set(remaining.ok_or_else(too_large)?);
        Ok(count)
    }
}

/// Unpacks `file` into the new `folder`. A jar is copied to `NAME.jar`. Returns the plugin's root, which is the archive's
/// top folder if it has only one.
pub(super) fn unpack(
    file: &Path,
    name: &str,
    folder: &Path,
    limits: Limits,
    stop: &CancellationToken,
) -> Result<PathBuf, ArchiveError> {
    fs::create_dir(folder)?;
    let mut extractor = Extractor {
        folder,
        limits,
        used: Limits { entries: 0, bytes: 0 },
        has_jar: false,
        stop,
    };

    let mut file = File::open(file)?;
    let mut head = Vec::new();
    (&file).take(512).read_to_end(&mut head)?;
    file.rewind()?;
    if head.starts_with(b"\x1f\x8b") {
        extractor.extract_tar(MultiGzDecoder::new(file))?;
    } else if head.starts_with(b"PK\x03\x04") {
        extractor.extract_zip(file, name)?;
    } else if head
        .get(TAR_MAGIC_OFFSET..)
        .is_some_and(|rest| rest.starts_with(b"ustar"))
    {
        extractor.extract_tar(file)?;
    } else {
        return Err(ArchiveError::Format);
    }

    let top = folder.read_dir()?.take(2).collect::<io::Result<Vec<_>>>()?;
    let root = match &top[..] {
        [only] if only.path().is_dir() => only.path(),
        _ => folder.to_owned(),
    };
    if !extractor.has_jar && !root.join(MANIFEST).is_file() {
        return Err(ArchiveError::NoPlugin);
    }
    Ok(root)
}

impl Extractor<'_> {
    fn extract_zip(&mut self, file: File, name: &str) -> Result<(), ArchiveError> {
        let mut zip = ZipArchive::new(file)?;
        if is_jar(&zip) {
            let mut file = zip.into_inner();
            file.rewind()?;
            return self.add_file(Path::new(&format!("{name}.jar")), 0, file);
        }
        for index in 0..zip.len() {
            let entry = zip.by_index(index)?;
            let name = PathBuf::from(entry.name()?.into_owned());
            if entry.is_symlink() {
                return Err(ArchiveError::Special(name));
            } else if entry.is_dir() {
                self.add_folder(&name)?;
            } else {
                self.add_file(&name, entry.unix_mode().unwrap_or_default(), entry)?;
            }
        }
        Ok(())
    }

    fn extract_tar(&mut self, reader: impl Read) -> Result<(), ArchiveError> {
        let remaining = &Cell::new(MAX_HEADER_BYTES);
        let mut tar = tar::Archive::new(HeaderLimit { reader, remaining });
        for entry in tar.entries()? {
            let mut entry = entry?;
            remaining.set(u64::MAX);
            let name = entry.path()?.into_owned();
            match entry.header().entry_type() {
                EntryType::Directory => self.add_folder(&name)?,
                EntryType::Regular => self.add_file(&name, entry.header().mode()?, &mut entry)?,
                // `git archive` stores the commit in such an entry.
                EntryType::XGlobalHeader => {}
                _ => return Err(ArchiveError::Special(name)),
            }
            // Consume the rest of a skipped entry now, so that it does not count towards the next header's size limit.
            io::copy(&mut entry.take(MAX_PADDING_BYTES), &mut io::sink())?;
            remaining.set(MAX_HEADER_BYTES);
        }

        // Read to the end, because gzip verifies its checksum only at the end of the stream.
        io::copy(
            &mut tar.into_inner().reader.take(MAX_PADDING_BYTES),
            &mut io::sink(),
        )?;
        Ok(())
    }

    fn add_folder(&mut self, name: &Path) -> Result<(), ArchiveError> {
        let path = self.admit(name)?;
        if !is_macos_metadata(name) {
            fs::create_dir_all(path)?;
        }
        Ok(())
    }

    /// Writes one file. Of `mode`, only the owner's execute bit is kept.
    fn add_file(&mut self, name: &Path, mode: u32, mut content: impl Read) -> Result<(), ArchiveError> {
        let path = self.admit(name)?;
        if is_macos_metadata(name) {
            return Ok(());
        }

        fs::create_dir_all(path.parent().unwrap_or(self.folder))?;
        let mut options = OpenOptions::new();
        options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600 | (mode & 0o100));
        let mut file = options.open(path)?;
        self.has_jar |= name
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("jar"));

        let mut buffer = vec![0; 64 * 1024];
        // Count the bytes that arrive, because an entry's declared size can be false.
        loop {
            let count = content.read(&mut buffer)?;
            self.used.bytes += count as u64;
            if count == 0 {
                return Ok(());
            } else if self.used.bytes > self.limits.bytes {
                return Err(ArchiveError::TooLarge(self.limits.bytes));
            } else if self.stop.is_cancelled() {
                return Err(io::Error::from(io::ErrorKind::Interrupted).into());
            }
            file.write_all(&buffer[..count])?;
        }
    }

    /// Counts an entry, and returns its path.
    fn admit(&mut self, name: &Path) -> Result<PathBuf, ArchiveError> {
        self.used.entries += 1;
        if self.used.entries > self.limits.entries {
            return Err(ArchiveError::TooManyEntries(self.limits.entries));
        }
        let mut path = self.folder.to_owned();
        for part in name.components() {
            match part {
                Component::Normal(part) => path.push(part),
                Component::CurDir => {}
                Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                    return Err(ArchiveError::Outside(name.to_owned()));
                }
            }
        }
        Ok(path)
    }
}

/// Whether the entry is metadata that macOS adds to archives. Such entries would hide a single top folder, and
/// `._NAME.jar` would be loaded as a jar.
fn is_macos_metadata(name: &Path) -> bool {
    name.iter()
        .any(|part| part == "__MACOSX" || part == ".DS_Store" || part.as_encoded_bytes().starts_with(b"._"))
}

/// Whether a ZIP file is itself a jar, rather than an archive of jars. A jar has classes. An archive of jars can have a
/// stray class too, but it has no jar manifest.
fn is_jar(zip: &ZipArchive<File>) -> bool {
    let has = |suffix: &str| zip.file_names().flatten().any(|name| name.ends_with(suffix));
    has(".class") && (!has(".jar") || zip.index_for_name("META-INF/MANIFEST.MF").is_some())
}

#[cfg(test)]
mod tests;
