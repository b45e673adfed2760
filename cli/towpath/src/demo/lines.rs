//! Reads the demo's sink file as it grows and checks that each row appears exactly once and in order.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// How many lines are kept to show them.
const KEPT_LINES: usize = 3;

/// A failed check of the sink file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinesError {
    #[error("the sink file {} cannot be read", file.display())]
    Read { file: PathBuf, source: io::Error },
    #[error("line {line} of the sink file is not a JSON object with an `id`")]
    NoId { line: u64 },
    #[error("line {line} of the sink file holds row {found}, but row {line} should be there: {problem}")]
    Order {
        line: u64,
        found: i64,
        problem: &'static str,
    },
}

/// Tails and verifies the sink file.
#[derive(Debug)]
pub(crate) struct Lines {
    path: PathBuf,
    file: Option<File>,
    /// The start of a line that is not completely written yet.
    rest: Vec<u8>,
    seen: u64,
    first: Vec<String>,
}

impl Lines {
    pub(crate) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            file: None,
            rest: Vec::new(),
            seen: 0,
            first: Vec::new(),
        }
    }

    /// Returns the number of lines verified so far.
    pub(crate) fn seen(&self) -> u64 {
        self.seen
    }

    /// Returns the first few lines.
    pub(crate) fn first(&self) -> &[String] {
        &self.first
    }

    /// Reads and verifies the lines written since the last call.
    pub(crate) fn follow(&mut self) -> Result<(), LinesError> {
        let failed = |source| LinesError::Read {
            file: self.path.clone(),
            source,
        };

        if self.file.is_none() {
            match File::open(&self.path) {
                Ok(file) => self.file = Some(file),
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                Err(error) => return Err(failed(error)),
            }
        }
        let Some(file) = &mut self.file else { return Ok(()) };
        file.read_to_end(&mut self.rest).map_err(failed)?;

        let complete = self
            .rest
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);
        let lines: Vec<u8> = self.rest.drain(..complete).collect();
        lines
            .split(|byte| *byte == b'\n')
            .filter(|line| !line.is_empty())
            .try_for_each(|line| self.check(line))
    }

    fn check(&mut self, line: &[u8]) -> Result<(), LinesError> {
        let number = self.seen + 1;
        let id = serde_json::from_slice::<serde_json::Value>(line)
            .ok()
            .and_then(|value| value.get("id")?.as_i64());
        let found = id.ok_or(LinesError::NoId { line: number })?;
        let problem = match found.cmp(&i64::try_from(number).unwrap_or(i64::MAX)) {
            std::cmp::Ordering::Equal => {
                self.seen = number;
                if self.first.len() < KEPT_LINES {
                    self.first.push(String::from_utf8_lossy(line).into_owned());
                }
                return Ok(());
            }
            std::cmp::Ordering::Less => "it came twice",
            std::cmp::Ordering::Greater => "rows before it are missing",
        };
        Err(LinesError::Order {
            line: number,
            found,
            problem,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn follow(content: &str) -> (Lines, Result<(), LinesError>) {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(content.as_bytes()).unwrap();
        let mut lines = Lines::new(file.path());
        let outcome = lines.follow();
        (lines, outcome)
    }

    #[test]
    fn ordered_rows_are_counted_excluding_a_partial_line() {
        let (lines, outcome) = follow("{\"id\":1}\n{\"id\":2}\n{\"id\":");
        outcome.unwrap();
        assert_eq!(lines.seen(), 2);
    }

    #[test]
    fn missing_and_duplicate_rows_are_reported() {
        let (_, gap) = follow("{\"id\":1}\n{\"id\":3}\n");
        assert!(
            gap.unwrap_err()
                .to_string()
                .contains("line 2 of the sink file holds row 3")
        );
        let (_, twice) = follow("{\"id\":1}\n{\"id\":1}\n");
        assert!(twice.unwrap_err().to_string().contains("came twice"));
        let (_, other) = follow("Struct{id=1}\n");
        assert!(other.unwrap_err().to_string().contains("not a JSON object"));
    }

    #[test]
    fn missing_sink_file_is_not_an_error() {
        let mut lines = Lines::new(Path::new("no-such-file"));
        lines.follow().unwrap();
        assert_eq!(lines.seen(), 0);
    }
}
