//! `tap`: the newest records of a connector's topics.

use std::time::Duration;

use clap::Args;
use towpath_rest::iso;
use towpath_wire::v1;

use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{Documents, Format};
use crate::printer::Printer;
use crate::session::Session;
use crate::untrusted_text::{sanitize, sanitize_line};

/// The polling interval. Each request makes a worker open a new Kafka connection.
const PAUSE: Duration = Duration::from_secs(1);
/// The maximum number of records that a worker returns per request.
const FOLLOWED_RECORDS: u32 = 500;

pub(super) const PARTIAL: &str =
    "the result is incomplete because the worker reached its time or size limit: try a lower `--limit`";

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

pub(super) async fn run(session: &Session<'_>, args: &TapArgs) -> Result<(), CommandError> {
    let printer = session.printer;
    let format = args.output.format();
    let mut documents = Documents::new(printer, format);
    let mut request = v1::TapRequest {
        connector: args.name.clone(),
        topic: args.topic.clone().unwrap_or_default(),
        limit: args.limit,
        after: String::new(),
    };

    let mut tapped = session.cluster.tap(request.clone()).await?;
    if tapped.after.is_empty() {
        printer.warning("the connector has no topics yet");
    }

    loop {
        if tapped.skipped > 0 {
            printer.warning(&format!("skipped {} offsets to keep up", tapped.skipped));
        } else if tapped.is_partial {
            printer.warning(PARTIAL);
        }
        for record in &tapped.records {
            match format {
                Format::Table => print_record(printer, record),
                Format::Json => {
                    printer.line(&serde_json::to_string(record).expect("a record has a JSON form"));
                }
                Format::Yaml => documents.print(record),
            }
        }
        if !args.follow || printer.is_closed() {
            return Ok(());
        }

        printer.waiting_for("");
        request.after = tapped.after;
        request.limit = Some(FOLLOWED_RECORDS);
        tapped = next(session, &request).await?;
    }
}

/// Fetches the next records, retrying while the cluster is unavailable.
async fn next(session: &Session<'_>, request: &v1::TapRequest) -> Result<v1::TappedRecords, CommandError> {
    let mut has_warned = false;
    loop {
        tokio::time::sleep(PAUSE).await;
        match session.cluster.tap(request.clone()).await {
            Err(error) if error.is_transient() => {
                if !std::mem::replace(&mut has_warned, true) {
                    session.printer.warning(&sanitize_line(&format!(
                        "{error}; retrying until the cluster is available"
                    )));
                }
            }
            answer => return Ok(answer?),
        }
    }
}

pub(super) fn print_record(printer: &Printer, record: &v1::ShownRecord) {
    let time = record.timestamp_ms.and_then(iso);
    let time = time.as_deref().unwrap_or("-");
    let v1::ShownRecord {
        topic,
        partition,
        offset,
        ..
    } = record;
    let key = text_of(record.key.as_ref());
    let value = text_of(record.value.as_ref());
    printer.line(&sanitize(&format!(
        "{time}  {topic} {partition}:{offset}  {key}  {value}"
    )));

    for header in &record.headers {
        printer.line(&sanitize(&format!(
            "  {}: {}",
            header.name,
            text_of(header.value.as_ref())
        )));
    }
    for problem in &record.problems {
        printer.line(&sanitize(&format!("  ! {problem}")));
    }
}

pub(super) fn text_of(content: Option<&v1::Content>) -> String {
    let Some(content) = content else {
        return "null".to_owned();
    };
    let prefix = if content.format == "base64" { "base64:" } else { "" };
    let suffix = if content.is_cut { "… (cut)" } else { "" };
    format!("{prefix}{}{suffix}", content.text)
}
