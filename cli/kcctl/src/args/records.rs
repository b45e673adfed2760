//! Arguments of `tap`, `get dead-letters` and `replay`.

use std::path::PathBuf;

use clap::Args;

use super::OutputArgs;

#[derive(Debug, Args)]
pub(crate) struct TapArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// Keep showing new records, up to 500 a second
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only this one of the connector's topics
    #[arg(long)]
    pub(crate) topic: Option<String>,
    /// How many of the newest records to show, at most 500 [default: 20]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<u32>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DeadLettersArgs {
    /// Name of the connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// Show this dead letter in full: PARTITION:OFFSET, as in the list
    #[arg(conflicts_with_all = ["before", "limit"])]
    pub(crate) letter: Option<String>,
    /// List the dead letters before this offset instead of the newest
    #[arg(long, value_name = "OFFSET")]
    pub(crate) before: Option<i64>,
    /// How many offsets to read, at most 1000 [default: 1000]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) limit: Option<u32>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// Name of the sink connector
    #[arg(value_name = "CONNECTOR NAME")]
    pub(crate) name: String,
    /// Dead letters to replay: PARTITION:OFFSET, as `kcctl get dead-letters` lists them
    #[arg(value_name = "LETTER", required_unless_present = "cause")]
    pub(crate) letters: Vec<String>,
    /// Replay all dead letters with this cause, oldest first, including those already replayed
    #[arg(long, value_name = "ID", conflicts_with_all = ["letters", "key", "key_file", "value", "value_file"])]
    pub(crate) cause: Option<String>,
    /// With --cause: only the dead letters before this offset
    #[arg(long, value_name = "OFFSET", conflicts_with = "letters")]
    pub(crate) before: Option<i64>,
    /// With --cause: maximum dead letters per request; lower it for large records [default: 1000]
    #[arg(long, value_name = "NUMBER", conflicts_with = "letters")]
    pub(crate) limit: Option<u32>,
    /// Replay one dead letter with this text as its key
    #[arg(long, value_name = "TEXT", value_parser = literal)]
    pub(crate) key: Option<String>,
    /// Replay one dead letter with the exact bytes of this file as its key
    #[arg(long, value_name = "FILE", conflicts_with = "key")]
    pub(crate) key_file: Option<PathBuf>,
    /// Replay one dead letter with this text as its value
    #[arg(long, value_name = "TEXT", value_parser = literal)]
    pub(crate) value: Option<String>,
    /// Replay one dead letter with the exact bytes of this file as its value
    #[arg(long, value_name = "FILE", conflicts_with = "value")]
    pub(crate) value_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, thiserror::Error)]
enum LiteralError {
    #[error(
        "this text would not be decoded: put the bytes in a file, and use `--key-file` or `--value-file`"
    )]
    Encoded,
    #[error(
        "a sink may mistake an empty value for a delete; if that is intended, pass an empty file with \
         `--key-file` or `--value-file`"
    )]
    Empty,
}

/// Rejects two likely mistakes: `base64:` text pasted from kcctl's output, and an empty string from an unset shell
/// variable.
fn literal(text: &str) -> Result<String, LiteralError> {
    if text.starts_with("base64:") {
        return Err(LiteralError::Encoded);
    }
    if text.is_empty() {
        return Err(LiteralError::Empty);
    }
    Ok(text.to_owned())
}
