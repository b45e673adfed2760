//! Shows the status of an ordered copy. kcctl infers no table's state: the sink reports it.

mod wait;

use towpath_types::ConnectorConfig;
use towpath_types::copy::SOURCE;
use towpath_wire::v1::{CopyStatus, CopyTable, StartVerificationRequest};

pub(crate) use self::wait::Goal;
use super::health::with_fix;
use crate::api::{ApiError, ConnectorInfo, StoredConnectors};
use crate::printer::Printer;
use crate::session::Session;
use crate::style::Style;
use crate::table::Pairs;
use crate::untrusted_text::sanitize_line;

pub const LIVE: &str = "LIVE";
pub const UNKNOWN: &str = "UNKNOWN";
pub const LOADING: &str = "LOADING";
pub(super) const PARKED: &str = "PARKED";
pub const RECEIVING: &str = "RECEIVING";

/// The status of an ordered sink, or of each sink of an ordered source.
pub(super) async fn statuses(
    session: &Session<'_>,
    connector: &ConnectorInfo,
) -> Result<Vec<CopyStatus>, ApiError> {
    if !connector.config.is_ordered_copy() {
        return Ok(Vec::new());
    }
    if connector.config.contains_key(SOURCE) {
        return Ok(vec![session.cluster.copy_status(&connector.name).await?]);
    }
    let mut statuses = Vec::new();
    let stored = session.cluster.stored(false).await?;
    for (name, _) in sinks_of(&stored, &connector.name) {
        statuses.push(session.cluster.copy_status(name).await?);
    }
    Ok(statuses)
}

pub(super) fn sinks_of<'a>(
    stored: &'a StoredConnectors,
    source: &str,
) -> impl Iterator<Item = (&'a str, &'a ConnectorConfig)> {
    let all = stored
        .iter()
        .map(|(name, connector)| (name.as_str(), &connector.config));
    all.filter(move |(_, config)| {
        config.is_ordered_copy() && config.get(SOURCE).map(str::trim) == Some(source)
    })
}

pub(super) fn verify_command(source: &str, sink: &str) -> String {
    super::verify::command_line(&StartVerificationRequest {
        connector: source.to_owned(),
        sink: sink.to_owned(),
        ..Default::default()
    })
}

/// The section of `describe connector`.
pub(super) fn lines(status: &CopyStatus, style: Style) -> Vec<String> {
    let mut pairs = Pairs::default();
    pairs.add("  Source", sanitize_line(&status.source));
    pairs.add("  Sink", sanitize_line(&status.sink));
    if let Some(lag) = status.lag_ms {
        pairs.add("  Lag", seconds(lag));
    }
    pairs.add("  Tables", summary(status));
    let heading = vec![format!("{}:", style.heading("Copy"))];
    [
        heading,
        pairs.lines(str::to_owned),
        table_lines(&status.tables, style),
    ]
    .concat()
}

/// An indented line for each table.
pub fn table_lines(tables: &[CopyTable], style: Style) -> Vec<String> {
    let mut pairs = Pairs::default();
    for table in tables {
        let state = style.states(&sanitize_line(&table.state));
        let parts = [
            Some(state),
            rows(table),
            table.remaining_ms.map(remaining),
            stopped_since(table),
            restarts(table),
            problem(table),
            changes(table),
        ];
        pairs.add(
            format!("    {}", sanitize_line(&table.name)),
            parts.into_iter().flatten().collect::<Vec<_>>().join("  "),
        );
    }
    pairs.lines(str::to_owned)
}

pub fn seconds(millis: u64) -> String {
    format!("{}.{} s", millis / 1000, millis % 1000 / 100)
}

/// Since when a table has taken no changes.
fn stopped_since(table: &CopyTable) -> Option<String> {
    let time = chrono::DateTime::from_timestamp_millis(table.behind_since_ms?)?;
    let time = time.to_rfc3339_opts(chrono::SecondsFormat::Secs, true);
    let condition = if table.state == PARKED {
        "parked"
    } else {
        "waiting"
    };
    Some(format!("{condition} since {time}"))
}

fn remaining(millis: u64) -> String {
    match millis.div_ceil(1000) {
        seconds @ ..120 => format!("about {seconds} s left"),
        seconds @ 120..7200 => format!("about {} min left", seconds / 60),
        seconds => format!("about {} h {} min left", seconds / 3600, seconds % 3600 / 60),
    }
}

/// Summarizes the tables' states, such as `3 of 5 live, 1 parked`.
fn summary(status: &CopyStatus) -> String {
    if !status.is_reported {
        return "unknown until the sink runs".to_owned();
    }
    let count = |state: &str| status.tables.iter().filter(|table| table.state == state).count();
    let mut parts = vec![format!("{} of {} live", count(LIVE), status.tables.len())];
    parts.extend((count(PARKED) > 0).then(|| format!("{} parked", count(PARKED))));
    parts.extend((!status.has_all_tables).then(|| "waiting for the source's list".to_owned()));
    parts.extend(status.activity.as_deref().map(sanitize_line));
    parts.join(", ")
}

/// The summary, and the largest load in progress.
pub fn progress(status: &CopyStatus) -> String {
    let load = |table: &CopyTable| Some(format!("; {}: {}", sanitize_line(&table.name), rows(table)?));
    let loading = status.tables.iter().filter(|table| table.load == RECEIVING);
    let largest = loading.max_by_key(|table| table.loaded_rows).and_then(load);
    summary(status) + largest.as_deref().unwrap_or_default()
}

/// The line for a table that has become live. `place` names the target if there are several.
pub fn table_copied_line(table: &CopyTable, place: &str) -> String {
    let name = sanitize_line(&table.name);
    // A live table has a reason only if the sink omits it.
    if let Some(reason) = problem(table) {
        return format!("Skipped table {name}{place}: {reason}");
    }
    match table.loaded_rows {
        // Omit a row count of 0, because a sink that has restarted no longer knows the count.
        0 => format!("Copied table {name}{place}"),
        rows => format!("Copied table {name}{place} ({rows} rows)"),
    }
}

pub fn warn_of_changes(printer: &Printer, table: &CopyTable, place: &str) {
    if let Some(changes) = changes(table) {
        let name = sanitize_line(&table.name);
        printer.warning(&format!("table {name}{place} has {changes}"));
    }
}

/// The progress of a load. The estimate is omitted once it has been exceeded.
fn rows(table: &CopyTable) -> Option<String> {
    let rows = table.loaded_rows;
    (table.load == RECEIVING).then(|| match table.estimated_rows {
        Some(estimate) if estimate > rows => format!("{rows}/~{estimate} rows"),
        _ => format!("{rows} rows"),
    })
}

/// Describes a load that has started over, such as `started over 2 times: its definition has changed`.
fn restarts(table: &CopyTable) -> Option<String> {
    let times = match table.restarts? {
        1 => "once".to_owned(),
        count => format!("{count} times"),
    };
    let reason = table.restart_reason.as_deref().unwrap_or_default();
    Some(sanitize_line(&format!("started over {times}: {reason}")))
}

/// Describes the values that casts have changed, such as `changed values: 3 in born (null)`.
fn changes(table: &CopyTable) -> Option<String> {
    let counts = table.changed_values.iter();
    let counts: Vec<_> = counts
        .map(|one| format!("{} in {} ({})", one.count, one.column, one.rule))
        .collect();
    (!counts.is_empty()).then(|| sanitize_line(&format!("changed values: {}", counts.join(", "))))
}

fn problem(table: &CopyTable) -> Option<String> {
    let fix = table.fix.as_deref().unwrap_or_default();
    Some(sanitize_line(&with_fix(table.reason.as_deref()?, fix)))
}
