//! `get dead-letters` and `replay`.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use towpath_wire::v1;

use super::Session;
use super::tap::{PARTIAL, print_record, text_of};
use crate::apply::DocumentError;
use crate::args::{DeadLettersArgs, ReplayArgs};
use crate::failure::CommandError;
use crate::output::{self, Format, Outcomes};
use crate::table::{self, Column};
use crate::untrusted_text::sanitize_line;

/// The number of dead letters shown per cause in the table. `-o json` lists all.
const SHOWN_DEAD_LETTERS: usize = 3;

pub(super) async fn get(session: &Session<'_>, args: &DeadLettersArgs) -> Result<(), CommandError> {
    let (printer, format) = (session.printer, args.output.output.unwrap_or_default());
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
            &newest,
            &cause.stage,
            &cause.message,
        ]
        .map(|cell| sanitize_line(cell))
        .to_vec()
    };
    let columns = ["CAUSE", "LETTERS", "NEWEST", "STAGE", "MESSAGE"].map(Column::new);
    let rows: Vec<_> = listed.causes.iter().map(row).collect();
    printer.line(&table::render(&columns, &rows, printer.style()));
    Ok(())
}

pub(super) async fn replay(session: &Session<'_>, args: &ReplayArgs) -> Result<(), CommandError> {
    let mut request = v1::ReplayRequest {
        connector: args.name.clone(),
        letters: Vec::new(),
        key: replacement(args.key.as_deref(), args.key_file.as_deref())?,
        value: replacement(args.value.as_deref(), args.value_file.as_deref())?,
    };
    let batches = match &args.cause {
        Some(id) => batches_of(session, args, id).await?,
        None => vec![args.letters.clone()],
    };
    let mut outcomes = Outcomes::new(session.printer, args.output.output.unwrap_or_default());
    let mut count = 0;
    for letters in batches {
        request.letters = letters;
        let replayed = match session.cluster.replay(request.clone()).await {
            Ok(replayed) => replayed,
            Err(source) if count == 0 => return Err(source.into()),
            Err(source) => {
                outcomes.finish();
                return Err(CommandError::PartlyReplayed { count, source });
            }
        };
        count += replayed.sent.len();
        for sent in replayed.sent {
            let sentence = format!(
                "Sent letter {} to {} {}:{}",
                sent.letter, sent.topic, sent.partition, sent.offset
            );
            outcomes.add(&sanitize_line(&sentence), json!(sent));
        }
    }
    outcomes.finish();
    Ok(())
}

/// Returns all dead letters with cause `id`, in batches. The oldest batch is first, so that an old value of a key
/// cannot overwrite a newer one.
async fn batches_of(
    session: &Session<'_>,
    args: &ReplayArgs,
    id: &str,
) -> Result<Vec<Vec<String>>, CommandError> {
    let mut page = v1::ListDeadLettersRequest {
        connector: args.name.clone(),
        limit: args.limit,
        before: args.before,
    };
    let mut batches = Vec::new();
    loop {
        let listed = session.cluster.dead_letters(page.clone()).await?;
        if listed.is_partial {
            return Err(CommandError::DeadLettersUnread);
        }
        let cause = listed.causes.into_iter().find(|cause| cause.id == id);
        batches.extend(cause.map(|cause| cause.letters));
        page.before = listed.before;
        if page.before.is_none() {
            break;
        }
    }
    if batches.is_empty() {
        return Err(CommandError::NoSuchCause(id.to_owned()));
    }
    batches.reverse();
    Ok(batches)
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
    if let Some(decoded) = &letter.decoded_value {
        session.printer.line(&sanitize_line(&format!(
            "Decoded value: {}",
            text_of(Some(decoded))
        )));
    }
    Ok(())
}
