//! Prints the verdicts and the differences of shadows.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_wire::v1;

use crate::args::durations;
use crate::commands::progress::size;
use crate::failure::{CommandError, MigrateError};
use crate::style::Style;
use crate::table::{self, Column};
use crate::untrusted_text::{sanitize, sanitize_line};

pub(super) const RUNNING: &str = "RUNNING";
pub(super) const SAME: &str = "SAME";
pub(super) const NOT_ENOUGH_RECORDS: &str = "NOT_ENOUGH_RECORDS";
pub(super) const FAILED: &str = "FAILED";
const READABLE: &str = "READABLE";
pub(super) const DIFFERS: &str = "DIFFERS";
/// The field of the records that fail in a sink's converters or transforms, whatever Kafka Connect does with them.
const SKIPPED: &str = "skipped";

const COLUMNS: [Column; 7] = [
    Column::new("NAME"),
    Column::new("VERDICT"),
    Column::new("COMPARED"),
    Column::new("CONNECT LAG"),
    Column::new("TOWPATH LAG"),
    Column::new("CPU"),
    Column::new("WORKER MEMORY"),
];

/// Lists what the running shadows are doing.
pub(super) fn phase(shadows: &[v1::Shadow]) -> String {
    let running = shadows.iter().filter(|shadow| shadow.state == RUNNING);
    let phases: BTreeSet<&str> = running
        .map(|shadow| shadow.reason.as_deref().unwrap_or("starting"))
        .collect();
    sanitize_line(&Vec::from_iter(phases).join(", "))
}

pub(super) fn progress(shadows: &[v1::Shadow], elapsed: Duration) -> String {
    let compared: u64 = shadows.iter().map(|shadow| shadow.compared).sum();
    let fields: usize = shadows.iter().map(|shadow| shadow.differences.len()).sum();
    format!(
        "{} ({}): {compared} compared, {fields} field(s) differ",
        phase(shadows),
        durations::show(Duration::from_secs(elapsed.as_secs()))
    )
}

pub(super) fn lines(shadows: &[v1::Shadow], style: Style) -> Vec<String> {
    let rows: Vec<_> = shadows.iter().map(row).collect();
    let mut lines = vec![table::render(&COLUMNS, &rows, style)];
    for shadow in shadows {
        let name = sanitize_line(&shadow.connector);
        let reason = shadow.reason.iter().filter(|_| shadow.state != RUNNING);
        lines.extend(reason.map(|reason| format!("{name}: {}", sanitize(reason))));
        for difference in &shadow.differences {
            lines.push(format!(
                "{name}: {}",
                sanitize_line(&headline(shadow, difference))
            ));
            lines.extend(
                details(difference)
                    .iter()
                    .map(|line| format!("  {}", sanitize_line(line))),
            );
        }
        lines.extend(
            shadow
                .notes
                .iter()
                .map(|note| format!("{name}: {}", sanitize_line(note))),
        );
    }
    lines
}

/// A difference decides the exit code even if another shadow has no verdict, because more records would not remove it.
pub(super) fn exit(shadows: &[v1::Shadow]) -> Result<(), CommandError> {
    if shadows.iter().any(|shadow| shadow.state == DIFFERS) {
        return Err(CommandError::Reported);
    }
    let undecided = shadows
        .iter()
        .filter(|shadow| ![SAME, READABLE].contains(&shadow.state.as_str()));
    match undecided.count() {
        0 if !shadows.is_empty() => Ok(()),
        count => Err(MigrateError::NoVerdict(count).into()),
    }
}

fn unit(shadow: &v1::Shadow) -> &'static str {
    if shadow.compares_rows { "rows" } else { "records" }
}

fn row(shadow: &v1::Shadow) -> Vec<String> {
    let verdict = if shadow.state == RUNNING {
        "CANCELLED"
    } else {
        &shadow.state
    };
    let mut row = vec![
        sanitize_line(&shadow.connector),
        sanitize_line(&verdict.to_lowercase().replace('_', " ")),
    ];

    let lag = |lag: Option<v1::ShadowLag>| match lag {
        Some(v1::ShadowLag { ms: Some(ms), .. }) => format!("{ms} ms"),
        Some(lag) => format!("{} records", lag.records),
        None => String::new(),
    };
    if !shadow.id.is_empty() {
        row.extend([
            format!("{} {}", shadow.compared, unit(shadow)),
            lag(shadow.connect_lag),
            lag(shadow.towpath_lag),
            format!("{:.1} s", Duration::from_millis(shadow.cpu_ms).as_secs_f64()),
            size(shadow.memory_bytes),
        ]);
    }
    row.resize(COLUMNS.len(), String::new());
    row
}

fn headline(shadow: &v1::Shadow, difference: &v1::ShadowDifference) -> String {
    let count = difference.count;
    let unit = unit(shadow).trim_end_matches('s');
    let what = match difference.field.as_str() {
        "missing" => format!("{count} {unit}(s) are only in Kafka Connect"),
        "extra" => format!("{count} {unit}(s) are only in Towpath"),
        "order" => format!("{count} record(s) have another place among those of their key"),
        SKIPPED | "rejected" => format!("Towpath cannot process {count} record(s)"),
        field if field.starts_with("table.") => format!("the definition differs in {count} table(s)"),
        _ => format!("differs in {count} of {} {unit}(s)", shadow.compared),
    };
    match &difference.places[..] {
        [] => format!("`{}`: {what}", difference.field),
        places => format!("`{}`: {what} ({})", difference.field, places.join(", ")),
    }
}

fn is_unwritten_column(field: &str, example: &v1::ShadowExample) -> bool {
    field.starts_with("table.") && field != "table.PRIMARY KEY" && example.towpath.is_none()
}

fn details(difference: &v1::ShadowDifference) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(example) = &difference.example {
        match &example.key {
            Some(key) => lines.push(format!("Example:        {}, key {key}", example.place)),
            None if example.place.is_empty() => {}
            None => lines.push(format!("Example:        {}", example.place)),
        }
        let shown = |side: &Option<String>| side.clone().unwrap_or_else(|| "(none)".to_owned());
        if difference.field != SKIPPED {
            lines.push(format!("Kafka Connect:  {}", shown(&example.connect)));
        }
        lines.push(format!("Towpath:        {}", shown(&example.towpath)));
        if is_unwritten_column(&difference.field, example) {
            lines.push(format!(
                "If Kafka Connect does not write this column either, pass `--ignore {}`.",
                difference.field
            ));
        }
    }
    if difference.field == SKIPPED {
        let advice = "If Kafka Connect's DLQ or log has the same records, pass `--ignore skipped`.";
        lines.push(advice.to_owned());
    }

    if let Some(default) = &difference.safer_default {
        let setting = |setting: &String| {
            let place = if default.on_workers.contains(setting) {
                " on the workers"
            } else {
                ""
            };
            format!("`{setting}`{place}")
        };
        let settings: Vec<String> = default.restore.iter().map(setting).collect();
        lines.push(format!(
            "This looks like a safer default: in Towpath, {}.",
            default.behavior
        ));
        lines.push(format!(
            "For the original behavior, set {}.",
            settings.join(" and ")
        ));
    }
    lines
}
