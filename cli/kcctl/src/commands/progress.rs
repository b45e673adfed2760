//! Formats the progress of a source task for `describe` and `top`.

use towpath_rest::load::SnapshotProgress;

/// Formats a size with one decimal, such as `1.5 GB`.
pub fn size(bytes: u64) -> String {
    let units = [("TB", 12), ("GB", 9), ("MB", 6), ("kB", 3)].map(|(unit, power)| (unit, 10_u64.pow(power)));
    match units.into_iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => format!("{}.{} {unit}", bytes / size, bytes % size * 10 / size),
        None => format!("{bytes} B"),
    }
}

/// Formats a snapshot like `2/5 tables, 1200/~5000 rows`. The estimate is omitted once it has been exceeded. A task
/// reports no tables while it does not know yet which ones it has to read.
pub(super) fn snapshot(progress: SnapshotProgress) -> String {
    let SnapshotProgress {
        tables_done,
        tables,
        rows_done,
        estimated_rows,
    } = progress;
    if tables == 0 {
        return "preparing".to_owned();
    }
    let estimate = if estimated_rows > rows_done {
        format!("/~{estimated_rows}")
    } else {
        String::new()
    };
    format!("{tables_done}/{tables} tables, {rows_done}{estimate} rows")
}
