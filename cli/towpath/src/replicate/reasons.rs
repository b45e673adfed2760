//! The reasons of a pipeline's verdict, for a user of `towpath replicate`, who knows its flags but not its connectors.
//! Everything is chosen by a reason's code and severity.

use towpath_kcctl::embedded::sanitize_line;
use towpath_types::quoted;
use towpath_wire::v1::{Pipeline, PipelineFinding};

pub(super) const FAILING: &str = "FAILING";
pub(super) const DEGRADED: &str = "DEGRADED";
pub(super) const NOTICE: &str = "NOTICE";

pub(super) const DISK_FULL: &str = "disk-full";
pub(super) const NO_STATUS: &str = "no-status";
pub(super) const UNAVAILABLE: &str = "unavailable";
const FAILED: &str = "failed";

/// Removes the reasons that repeat other output, and words the others for the command. `is_loading` says whether a
/// load is in progress or has just ended.
pub(super) fn restate(pipeline: &mut Pipeline, is_loading: bool) {
    let mut reasons = std::mem::take(&mut pipeline.reasons);
    let is_source_failing = reasons
        .iter()
        .any(|reason| reason.connector == pipeline.source && reason.severity == FAILING);
    reasons.retain(|reason| match reason.code.as_str() {
        // The tables' states show a first load, and this notice can arrive after the load has ended.
        "needs-backfill" => reason.severity != NOTICE || !is_loading,
        "no-progress" => reason.connector == pipeline.source || !is_source_failing,
        _ => true,
    });

    for reason in &mut reasons {
        reason.message = with_flags(&format!("{}{}", subject(pipeline, reason), reason.message));
        reason.fix = match reason.code.as_str() {
            FAILED => {
                "the copy continues automatically once the cause is gone; to change an option, such as a \
                       password, stop this command and run it again"
                    .to_owned()
            }
            _ => with_flags(&reason.fix),
        };
    }
    pipeline.reasons = reasons;
}

/// Describes a reason without its message, which can quote a database's error and with it a row's value.
pub(super) fn summary(pipeline: &Pipeline, reason: &PipelineFinding) -> String {
    let end = if reason.connector == pipeline.source {
        "the source"
    } else {
        "a target"
    };
    match reason.code.as_str() {
        DISK_FULL | NO_STATUS => reason.message.clone(),
        UNAVAILABLE => format!("{end} is unavailable, or rejects the login"),
        FAILED => format!("an error has stopped the work on {end}"),
        "incomplete-copy" => "a table is parked, or some changes cannot be copied".to_owned(),
        "needs-backfill" | "records-lost" => {
            "tables are waiting for a reload, or for another table".to_owned()
        }
        "retained-log" => format!("much unread log is retained for {end}"),
        "no-progress" => format!("{end} makes no progress"),
        _ => format!("{end} has a problem"),
    }
}

fn subject(pipeline: &Pipeline, reason: &PipelineFinding) -> String {
    let mut targets = pipeline.targets.iter();
    match targets.find(|target| target.sink == reason.connector) {
        Some(_) if pipeline.targets.len() == 1 => "target: ".to_owned(),
        Some(target) => format!("target {}: ", target.url),
        None if reason.connector == pipeline.source => "source: ".to_owned(),
        None => String::new(),
    }
}

/// Sanitizes a connector's text, and names the command's flags instead of the keys that are generated from them.
fn with_flags(text: &str) -> String {
    let flags = [
        ("database.hostname", "the host in `--from`"),
        ("database.port", "the port in `--from`"),
        ("database.dbname", "the database in `--from`"),
        ("database.user", "the user in `--from`"),
        ("database.password", "the password in `--from`"),
        ("database.sslmode", "`sslmode` in `--from`"),
        ("database.ssl.mode", "`ssl-mode` in `--from`"),
        ("connection.url", "`--to`"),
        ("connection.user", "the user in `--to`"),
        ("connection.username", "the user in `--to`"),
        ("connection.password", "the password in `--to`"),
    ];
    quoted::replace(&sanitize_line(text), |name| {
        let (_, flag) = flags.iter().find(|(key, _)| *key == name)?;
        Some((*flag).to_owned())
    })
}
