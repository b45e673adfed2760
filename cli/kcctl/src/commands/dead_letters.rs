//! `get dead-letters` and `replay`.

use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use serde_json::json;
use towpath_wire::v1;

use super::tap::{PARTIAL, print_record, text_of};
use crate::api::ApiError;
use crate::args::OutputArgs;
use crate::documents::DocumentError;
use crate::failure::CommandError;
use crate::output::{self, Format, Outcomes};
use crate::printer::Printer;
use crate::session::Session;
use crate::table::{self, Column};
use crate::untrusted_text::sanitize_line;

/// The number of dead letters shown per cause in the table. `-o json` lists all.
const SHOWN_DEAD_LETTERS: usize = 3;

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
    #[arg(value_name = "LETTER", required_unless_present_any = ["cause", "all"])]
    pub(crate) letters: Vec<String>,
    /// Replay all dead letters, oldest first
    #[arg(long, conflicts_with_all = ["cause", "letters", "key", "key_file", "value", "value_file"])]
    pub(crate) all: bool,
    /// Replay all dead letters with this cause, oldest first
    #[arg(long, value_name = "ID", conflicts_with_all = ["letters", "key", "key_file", "value", "value_file"])]
    pub(crate) cause: Option<String>,
    /// Also send the dead letters that have already been replayed
    #[arg(long)]
    pub(crate) again: bool,
    /// With --all or --cause: only the dead letters before this offset
    #[arg(long, value_name = "OFFSET", conflicts_with = "letters")]
    pub(crate) before: Option<i64>,
    /// With --all or --cause: maximum dead letters per request [default: 1000]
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

pub(super) async fn get(session: &Session<'_>, args: &DeadLettersArgs) -> Result<(), CommandError> {
    let printer = session.printer;
    let format = args.output.format();
    let connector = args.name.clone();
    if let Some(letter) = args.letter.clone() {
        return show(session, v1::GetDeadLetterRequest { connector, letter }, format).await;
    }

    let listed = list(
        session,
        v1::ListDeadLettersRequest {
            connector,
            limit: args.limit,
            before: args.before,
        },
    )
    .await?;

    if format != Format::Table {
        output::print(printer, format, &listed);
        return Ok(());
    }

    let row = |cause: &v1::DeadLetterCause| {
        let count = cause.letters.len();
        let newest = cause.letters[..count.min(SHOWN_DEAD_LETTERS)].join(" ");
        [
            &cause.id,
            &count.to_string(),
            &cause.replayed.len().to_string(),
            &newest,
            &cause.stage,
            &cause.message,
        ]
        .map(|cell| sanitize_line(cell))
        .to_vec()
    };
    let columns = ["CAUSE", "LETTERS", "REPLAYED", "NEWEST", "STAGE", "MESSAGE"].map(Column::new);
    let rows: Vec<_> = listed.causes.iter().map(row).collect();
    printer.line(&table::render(&columns, &rows, printer.style()));
    Ok(())
}

pub(super) async fn replay(session: &Session<'_>, args: &ReplayArgs) -> Result<(), CommandError> {
    let mut request = v1::ReplayRequest {
        connector: args.name.clone(),
        letters: args.letters.clone(),
        key: replacement(args.key.as_deref(), args.key_file.as_deref())?,
        value: replacement(args.value.as_deref(), args.value_file.as_deref())?,
        all: args.all,
        cause: args.cause.clone().unwrap_or_default(),
        again: args.again,
        cursor: String::new(),
        before: args.before,
        limit: args.limit,
    };

    let mut report = ReplayReport::new(session.printer, args.output.format());
    loop {
        let mut replayed = match session.cluster.replay(request.clone()).await {
            Ok(replayed) => replayed,
            Err(source) => return Err(report.abort(source)),
        };
        request.cursor = std::mem::take(&mut replayed.cursor);
        report.add(replayed);
        if request.cursor.is_empty() {
            return report.finish(args);
        }
    }
}

/// Prints the outcome of each dead letter of a replay, and counts them.
struct ReplayReport<'a> {
    printer: &'a Printer,
    format: Format,
    outcomes: Outcomes<'a>,
    sent: usize,
    already_replayed: usize,
    failed: usize,
}

impl<'a> ReplayReport<'a> {
    fn new(printer: &'a Printer, format: Format) -> Self {
        Self {
            printer,
            format,
            outcomes: Outcomes::new(printer, format),
            sent: 0,
            already_replayed: 0,
            failed: 0,
        }
    }

    fn add(&mut self, replayed: v1::Replayed) {
        self.sent += replayed.sent.len();
        for sent in replayed.sent {
            let sentence = format!(
                "Sent letter {} to {} {}:{}",
                sent.letter, sent.topic, sent.partition, sent.offset
            );
            self.outcomes.add(&sanitize_line(&sentence), json!(sent));
        }

        for skipped in replayed.skipped {
            let sentence = sanitize_line(&format!("Skipped letter {}: {}", skipped.letter, skipped.reason));
            let is_replayed = skipped.code == v1::SkippedLetter::ALREADY_REPLAYED;
            self.already_replayed += usize::from(is_replayed);
            self.failed += usize::from(skipped.code == v1::SkippedLetter::FAILED);
            // These are summarized, because a long list of them would hide the other lines.
            if !is_replayed || self.format != Format::Table {
                self.outcomes.add(&sentence, json!(skipped));
            }
        }
    }

    fn abort(self, source: ApiError) -> CommandError {
        if self.sent == 0 {
            return source.into();
        }
        self.outcomes.finish();
        CommandError::PartlyReplayed {
            count: self.sent,
            source,
        }
    }

    fn finish(self, args: &ReplayArgs) -> Result<(), CommandError> {
        let is_empty = self.sent + self.already_replayed + self.failed == 0;
        if let Some(cause) = args.cause.as_ref().filter(|_| is_empty) {
            return Err(CommandError::NoSuchCause(cause.clone()));
        }

        self.outcomes.finish();
        if self.format == Format::Table && is_empty && args.all {
            self.printer.note("There are no dead letters");
        }
        if self.format == Format::Table && self.already_replayed > 0 {
            self.printer.note(&match self.already_replayed {
                1 => "Skipped 1 letter that was already replayed; `--again` sends it".to_owned(),
                count => format!("Skipped {count} letters that were already replayed; `--again` sends them"),
            });
        }

        match self.failed {
            0 => Ok(()),
            failed => Err(CommandError::NotAllReplayed {
                sent: self.sent,
                failed,
            }),
        }
    }
}

fn replacement(text: Option<&str>, file: Option<&Path>) -> Result<Option<v1::Replacement>, CommandError> {
    let read = |file: &Path| {
        let origin = format!("`{}`", file.display());
        std::fs::read(file).map_err(|source| DocumentError::Read { origin, source })
    };
    let bytes = file.map(read).transpose()?;
    Ok(bytes
        .as_deref()
        .or(text.map(str::as_bytes))
        .map(|bytes| v1::Replacement {
            format: "base64".to_owned(),
            text: BASE64_STANDARD.encode(bytes),
        }))
}

/// Lists dead letters, and warns if the list is incomplete.
async fn list(
    session: &Session<'_>,
    request: v1::ListDeadLettersRequest,
) -> Result<v1::DeadLetters, CommandError> {
    let listed = session.cluster.dead_letters(request).await?;
    if listed.is_partial {
        session.printer.warning(PARTIAL);
    }
    if let Some(before) = listed.before {
        session.printer.warning(&format!(
            "older dead letters are not shown: continue with `--before {before}`"
        ));
    }
    Ok(listed)
}

async fn show(
    session: &Session<'_>,
    request: v1::GetDeadLetterRequest,
    format: Format,
) -> Result<(), CommandError> {
    let letter = session.cluster.dead_letter(request).await?;
    if format != Format::Table {
        output::print(session.printer, format, &letter);
        return Ok(());
    }
    print_record(session.printer, &letter.record.unwrap_or_default());
    if letter.is_replayed {
        session.printer.line("This dead letter has been replayed.");
    }
    if let Some(decoded) = &letter.decoded_value {
        session.printer.line(&sanitize_line(&format!(
            "Decoded value: {}",
            text_of(Some(decoded))
        )));
    }
    Ok(())
}
