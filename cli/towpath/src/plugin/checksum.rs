//! Parses, computes and compares file checksums.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;

use sha1::{Digest as _, Sha1};
use sha2::{Sha256, Sha512};

use super::error::{InstallError, OnPath as _};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Algorithm {
    Sha512,
    Sha256,
    Sha1,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checksum {
    algorithm: Algorithm,
    /// Lowercase hexadecimal digits.
    digits: String,
}

impl Algorithm {
    /// All algorithms, strongest first.
    pub(super) const ALL: [Self; 3] = [Self::Sha512, Self::Sha256, Self::Sha1];

    /// The name, which is also the extension of a checksum file.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Sha512 => "sha512",
            Self::Sha256 => "sha256",
            Self::Sha1 => "sha1",
        }
    }

    fn digit_count(self) -> usize {
        match self {
            Self::Sha512 => 128,
            Self::Sha256 => 64,
            Self::Sha1 => 40,
        }
    }
}

impl Checksum {
    /// Parses `ALGORITHM:DIGITS`, or digits whose count identifies the algorithm.
    pub(super) fn parse(text: &str) -> Result<Self, InstallError> {
        let parsed = Algorithm::ALL.into_iter().find_map(|algorithm| {
            let named = text
                .split_once(':')
                .filter(|(name, _)| name.eq_ignore_ascii_case(algorithm.name()));
            Self::from_digits(algorithm, named.map_or(text, |(_, digits)| digits))
        });
        parsed.ok_or(InstallError::ChecksumSyntax)
    }

    /// Reads a checksum file, which may also name the file, as `sha256sum` and BSD's tools do.
    pub(super) fn from_published(algorithm: Algorithm, text: &str) -> Option<Self> {
        text.split_whitespace()
            .find_map(|word| Self::from_digits(algorithm, word))
    }

    pub(super) fn from_file(algorithm: Algorithm, file: &Path) -> Result<Self, InstallError> {
        let digits = match algorithm {
            Algorithm::Sha512 => digest(file, Sha512::new(), |hash, bytes| hash.update(bytes))
                .map(|hash| hex::encode(hash.finalize())),
            Algorithm::Sha256 => digest(file, Sha256::new(), |hash, bytes| hash.update(bytes))
                .map(|hash| hex::encode(hash.finalize())),
            Algorithm::Sha1 => digest(file, Sha1::new(), |hash, bytes| hash.update(bytes))
                .map(|hash| hex::encode(hash.finalize())),
        };
        let digits = digits.on_path("read", file)?;
        Ok(Self { algorithm, digits })
    }

    /// A few digits that identify the content.
    pub(super) fn abbreviate(content: impl AsRef<[u8]>) -> String {
        hex::encode(&Sha256::digest(content)[..6])
    }

    pub(super) fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Checks that the file has this checksum. `origin` says where the checksum comes from.
    pub(super) fn verify(&self, file: &Path, origin: &'static str) -> Result<(), InstallError> {
        let actual = Self::from_file(self.algorithm, file)?;
        if actual == *self {
            return Ok(());
        }
        Err(InstallError::Mismatch {
            origin,
            expected: self.clone(),
            actual,
        })
    }

    fn from_digits(algorithm: Algorithm, digits: &str) -> Option<Self> {
        let is_valid =
            digits.len() == algorithm.digit_count() && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_valid.then(|| Self {
            algorithm,
            digits: digits.to_ascii_lowercase(),
        })
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.algorithm.name(), self.digits)
    }
}

/// Hashes a file. It takes `update` as a function, because `sha1` and `sha2` implement different versions of the
/// `Digest` trait.
fn digest<H>(file: &Path, mut hash: H, update: fn(&mut H, &[u8])) -> io::Result<H> {
    let mut reader = BufReader::new(File::open(file)?);
    loop {
        let bytes = reader.fill_buf()?;
        let count = bytes.len();
        if count == 0 {
            return Ok(hash);
        }
        update(&mut hash, bytes);
        reader.consume(count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The digests of `abc`, from FIPS 180.
    const SHA1: &str = "a9993e364706816aba3e25717850c26c9cd0d89d";
    const SHA256: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    const SHA512: &str = "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a\
                          2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f";

    #[test]
    fn plugin_checksums_are_accepted_in_their_usual_forms() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "abc").unwrap();
        for text in [SHA1.to_uppercase(), format!("SHA256:{SHA256}"), SHA512.to_owned()] {
            Checksum::parse(&text).unwrap().verify(file.path(), "").unwrap();
        }
        for text in [format!("{SHA256}  a.zip\n"), format!("SHA256 (a.zip) = {SHA256}")] {
            let published = Checksum::from_published(Algorithm::Sha256, &text).unwrap();
            published.verify(file.path(), "").unwrap();
        }
        for text in [
            String::new(),
            format!("sha256:{SHA1}"),
            format!("md5:{SHA1}"),
            "g".repeat(40),
        ] {
            Checksum::parse(&text).unwrap_err();
        }
    }
}
