//! The file with the token of the command's API. [`TOKEN_FILE`] describes its format.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use towpath_rest::TOKEN_FILE;
use towpath_server::{OwnerToken, new_token};

pub(super) struct TokenFile {
    path: PathBuf,
    file: File,
    token: String,
}

impl TokenFile {
    /// Keeps the token of an earlier run, so that scripts and kcctl contexts work after a restart.
    pub(super) fn open(data_dir: &Path) -> io::Result<Self> {
        let path = data_dir.join(TOKEN_FILE);
        let mut options = File::options();
        let mut file = options
            .read(true)
            .write(true)
            .create(true)
            .mode(0o600)
            .open(&path)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;

        // A shorter line is left from an interrupted write, and could be guessed.
        let (new, _) = new_token();
        let kept = text.lines().next().filter(|line| line.len() >= new.len());
        let token = kept.map_or(new, str::to_owned);
        let opened = Self { path, file, token };
        opened.write("")?;
        Ok(opened)
    }

    pub(super) fn login(&self) -> OwnerToken {
        OwnerToken {
            file: self.path.clone(),
        }
    }

    /// Lets kcctl send the token to these ports, until this value is dropped.
    pub(super) fn publish(&self, rest_port: u16, grpc_port: u16) -> io::Result<()> {
        self.write(&format!("{rest_port} {grpc_port}"))?;
        self.file.lock()
    }

    /// Overwrites the file in place, which also works on a full disk.
    fn write(&self, ports: &str) -> io::Result<()> {
        let text = format!("{}\n{ports}\n", self.token);
        self.file.write_all_at(text.as_bytes(), 0)?;
        self.file.set_len(text.len() as u64)
    }
}
