//! Tests for rate calculation and table rendering.

use super::view::{Cell, View};
use super::*;

/// A sample with two tasks of a sink on a worker that has been up for `uptime_s` seconds.
fn load(uptime_s: u64, records: u64) -> Load {
    let task = |task| {
        serde_json::json!({"task": task, "state": "RUNNING", "worker": "w1:8083", "load": {
            "records_in": records, "records_out": records / 2, "in_per_second": 3.0, "out_per_second": 1.0,
            "errors": task, "retries": 0, "lag": 40 + task}})
    };
    serde_json::from_value(serde_json::json!({
        "connectors": [
            {"name": "orders", "type": "sink", "state": "RUNNING", "worker": "w1:8083", "tasks": [task(0), task(1)]},
            {"name": "idle", "type": "source", "state": "PAUSED", "worker": "w2:8083", "tasks": [
                {"task": 0, "state": "PAUSED", "worker": "w2:8083", "load": null}]},
        ],
        "workers": [
            {"name": "w1:8083", "version": "0.1.0", "state": "LIVE", "units": 3, "problem": null, "process":
                {"uptime_ms": uptime_s * 1_000, "memory_bytes": 50_400_000, "cpu_ms": uptime_s * 250}},
            {"name": "w2:8083", "version": "0.0.9", "state": "LIVE", "units": 2, "process": null,
             "problem": "is it older?"},
        ],
    }))
    .unwrap()
}

fn rates(now: &Load, before: Option<&Load>) -> (Cell, Cell) {
    let row = View::Tasks.table(now, before, &[]).rows.remove(0);
    (row[3].clone(), row[4].clone())
}

#[test]
fn rates_use_the_previous_sample_and_the_worker_clock() {
    let now = load(104, 1_400);
    let rate = |of_in, of_out| (Cell::Rate(Some(of_in)), Cell::Rate(Some(of_out)));
    assert_eq!(rates(&now, Some(&load(100, 1_000))), rate(100.0, 50.0));
    assert_eq!(rates(&now, None), rate(3.0, 1.0), "the server's own rates");
    assert_eq!(
        rates(&now, Some(&load(100, 2_000))),
        rate(3.0, 1.0),
        "the task was started anew"
    );
    assert_eq!(
        rates(&now, Some(&load(200, 1_000))),
        rate(3.0, 1.0),
        "the worker was started anew"
    );
    assert_eq!(
        rates(&now, Some(&load(104, 1_300))),
        rate(3.0, 1.0),
        "no time has passed"
    );
}

#[test]
fn connector_row_sums_its_tasks_and_shows_unknown_values_as_a_dash() {
    let mut table = View::Connectors.table(&load(100, 10), None, &[]);
    assert!(table.sort(SortBy::In) && !table.sort(SortBy::Memory));
    assert_eq!(
        table.lines(),
        [
            " NAME    TYPE    STATE    TASKS      IN/S  OUT/S  LAG  ERRORS  RETRIES",
            " orders  sink    RUNNING  2 RUNNING   6.0    2.0   81       1        0",
            " idle    source  PAUSED   1 PAUSED      -      -    -       -        -",
        ]
    );
    let documents = View::Connectors
        .table(&load(100, 10), None, &["orders".to_owned()])
        .documents();
    assert_eq!(
        serde_json::json!(documents),
        serde_json::json!([{"name": "orders", "type": "sink", "state": "RUNNING", "tasks": {"RUNNING": 2},
            "in_per_second": 6.0, "out_per_second": 2.0, "lag": 81, "errors": 1, "retries": 0,
            "time_percent": null, "slot_lag_bytes": null, "snapshot": null}])
    );
}

#[test]
fn source_lag_and_snapshot_progress_get_columns_when_a_task_reports_them() {
    let mut load = load(100, 10);
    let snapshot =
        serde_json::json!({"tables_done": 2, "tables": 5, "rows_done": 1200, "estimated_rows": 5000});
    let progress = serde_json::json!({"lag_bytes": 1_560_000_000, "snapshot": snapshot});
    load.connectors[0].tasks[0].load.as_mut().unwrap().progress = serde_json::from_value(progress).unwrap();
    for view in [View::Connectors, View::Tasks] {
        let lines = view.table(&load, None, &[]).lines();
        assert!(lines[0].ends_with("RETRIES  SOURCE LAG  SNAPSHOT"), "{lines:?}");
        assert!(
            lines[1].ends_with(" 1.5 GB  2/5 tables, 1200/~5000 rows"),
            "{lines:?}"
        );
    }
}

#[test]
fn time_column_names_the_longest_steps_and_averages_the_tasks() {
    let mut load = load(100, 10);
    for (task, (read, write)) in load.connectors[0]
        .tasks
        .iter_mut()
        .zip([(0.08, 0.9), (0.98, 0.0)])
    {
        let time = serde_json::json!({"read": read, "convert": 0.02, "transform": 0.0, "write": write});
        task.load.as_mut().unwrap().time = serde_json::from_value(time).unwrap();
    }

    let lines = View::Tasks.table(&load, None, &[]).lines();
    assert!(lines[0].ends_with("RETRIES  TIME"), "{lines:?}");
    assert!(lines[1].ends_with("0  write 90 %, read 8 %"), "{lines:?}");
    assert_eq!(
        View::Connectors.table(&load, None, &[]).documents()[0]["time_percent"],
        serde_json::json!({"read": 53.0, "convert": 2.0, "transform": 0.0, "write": 45.0})
    );
}

#[test]
fn worker_row_counts_its_plugin_processes() {
    let with_jvm = |uptime_s: u64| {
        let mut load = load(uptime_s, 10);
        let plugins = serde_json::json!({"count": 1, "memory_bytes": 240_000_000, "cpu_ms": uptime_s * 500});
        load.workers[0].process.as_mut().unwrap().plugins = serde_json::from_value(plugins).unwrap();
        load
    };

    let lines = View::Workers
        .table(&with_jvm(104), Some(&with_jvm(100)), &[])
        .lines();
    assert!(
        lines[0].ends_with("MEMORY   CPU  PLUGIN MEMORY  PROBLEM"),
        "{lines:?}"
    );
    assert!(lines[1].ends_with("290 MB  75 %         240 MB"), "{lines:?}");
}

#[test]
fn task_waiting_for_an_external_system_is_shown_as_waiting() {
    let mut load = load(100, 10);
    load.connectors[0].tasks[0].is_waiting = true;
    let lines = View::Connectors.table(&load, None, &[]).lines();
    assert!(lines[1].contains("1 RUNNING, 1 WAITING"), "{lines:?}");
    let lines = View::Tasks.table(&load, None, &[]).lines();
    assert!(lines[1].starts_with(" orders/0  WAITING"), "{lines:?}");
}

#[test]
fn connector_row_shows_skipping_tasks_and_committed_lag() {
    let mut load = load(100, 10);
    load.connectors[0].tasks[0].is_skipping = true;
    load.connectors[0].committed_lag = Some(777);
    let lines = View::Connectors.table(&load, None, &[]).lines();
    assert!(
        lines[1].contains("1 RUNNING, 1 SKIPPING") && lines[1].contains(" 777 "),
        "{lines:?}"
    );
}

#[test]
fn worker_row_shows_memory_and_cpu_or_an_error() {
    let table = View::Workers.table(&load(104, 10), Some(&load(100, 10)), &[]);
    assert_eq!(
        table.lines(),
        [
            " NAME     VERSION  STATE  UNITS  IN/S  OUT/S  ERRORS  MEMORY   CPU  PROBLEM",
            " w1:8083  0.1.0    LIVE       3     0      0       1   50 MB  25 %",
            " w2:8083  0.0.9    LIVE       2     -      -       -       -     -  is it older?",
        ]
    );
}

#[test]
fn live_view_fits_the_terminal_and_handles_key_presses() {
    let mut live = Live {
        url: "grpc://c".to_owned(),
        view: View::Tasks,
        sort: SortBy::Name,
        names: Vec::new(),
        load: load(100, 10),
        before: None,
        problem: None,
        first_line: 0,
        style: Style::new(false),
    };

    let lines = live.lines((30, 7));
    assert_eq!(lines.len(), 7);
    assert!(lines.iter().all(|line| line.chars().count() <= 30), "{lines:?}");
    assert!(
        lines[3].starts_with(" idle/0") && lines[4].starts_with(" orders/0"),
        "{lines:?}"
    );
    assert!(lines[6].starts_with(" 1-2 of 3, by name"), "{lines:?}");

    for _ in 0..5 {
        assert!(!live.handle_key(KeyCode::Down.into()));
    }
    let lines = live.lines((30, 7));
    assert!(lines[4].starts_with(" orders/1"), "{lines:?}");

    live.handle_key(KeyCode::Char('w').into());
    live.handle_key(KeyCode::Char('s').into());
    assert!(
        live.lines((100, 24))
            .last()
            .unwrap()
            .starts_with(" 1-2 of 2, by state")
    );

    assert!(live.handle_key(KeyCode::Char('q').into()));
    assert!(live.handle_key(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL)));
    assert!(live.lines((2, 1)).len() == 1, "a terminal of one line");
}
