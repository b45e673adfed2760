//! Tests which log lines are buffered and what readers receive.

use tracing::subscriber::with_default;
use tracing_subscriber::layer::SubscriberExt;

use super::layer::LogLinesLayer;
use super::*;

const NOW: Duration = Duration::ZERO;

fn name(text: &str) -> ConnectorName {
    ConnectorName::new(text).unwrap()
}

fn all_of(connector: &str) -> Wanted {
    Wanted {
        connector: name(connector),
        task: None,
        begin: Begin::Newest {
            since_ms: i64::MIN,
            tail: usize::MAX,
        },
    }
}

fn after(connector: &str, read: &v1::LogRead) -> Wanted {
    Wanted {
        begin: Begin::After(read.read_to),
        ..all_of(connector)
    }
}

fn line(time_ms: i64, message: &str) -> Line {
    Line {
        time_ms,
        level: "INFO",
        target: "t".into(),
        message: message.to_owned(),
        fields: Vec::new(),
    }
}

fn messages(read: &v1::LogRead) -> Vec<&str> {
    read.lines.iter().map(|line| line.message.as_str()).collect()
}

/// Runs `say` with these log levels and returns the buffered lines.
fn kept_of(levels: &str, say: impl FnOnce()) -> Arc<LogLines> {
    let lines = Arc::new(LogLines::new());
    let filter = crate::log_filter(&levels.parse().unwrap()).unwrap();
    let subscriber = tracing_subscriber::registry()
        .with(filter)
        .with(LogLinesLayer(Arc::clone(&lines)));
    with_default(subscriber, say);
    lines
}

#[test]
fn log_line_is_attributed_by_its_span_or_connector_field() {
    let lines = kept_of("info", || {
        tracing::info!("of nobody");
        let span = tracing::error_span!("unit", unit = "orders-3", connector = %name("orders"), task = Some(3), epoch = 7);
        span.in_scope(|| {
            let _inner = tracing::info_span!("other").entered();
            tracing::warn!(topic = "t", count = 2, "from within");
            tracing::debug!("not logged");
        });
        tracing::error!(connector = "orders", key = "a.b", "by name");
        tracing::info!(connector = "other", "of another");
    });

    let read = lines.look(&all_of("orders"));
    assert_eq!(messages(&read), ["from within", "by name"]);
    let first = &read.lines[0];
    assert_eq!((first.task, first.level.as_str()), (Some(3), "WARN"));
    assert_eq!(first.target, module_path!());
    let fields: Vec<_> = first
        .fields
        .iter()
        .map(|field| (field.name.as_str(), field.value.as_str()))
        .collect();
    assert_eq!(fields, [("topic", "t"), ("count", "2")]);
    assert_eq!(read.lines[1].task, None);

    let of_task = Wanted {
        task: Some(TaskNumber(3)),
        ..all_of("orders")
    };
    assert_eq!(messages(&lines.look(&of_task)), ["from within"]);
}

#[test]
fn error_line_is_attributed_to_its_connector_at_log_level_error() {
    let lines = kept_of("error", || {
        let span = tracing::error_span!("unit", connector = "orders", task = 0);
        span.in_scope(|| {
            tracing::info!("started");
            tracing::error!("failed");
        });
    });
    assert_eq!(messages(&lines.look(&all_of("orders"))), ["failed"]);
}

#[test]
fn long_log_line_is_truncated_at_a_character_boundary() {
    let lines = kept_of("info", || {
        tracing::info!(
            connector = "a",
            more = "ä".repeat(MAX_LINE_BYTES),
            "x{}",
            "ä".repeat(10)
        );
    });
    let read = lines.look(&all_of("a"));
    assert_eq!(read.lines[0].message, format!("x{}", "ä".repeat(10)));
    let value = &read.lines[0].fields[0].value;
    assert!(
        value.ends_with("ä…") && value.len() <= MAX_LINE_BYTES,
        "{}",
        value.len()
    );
}

#[test]
fn task_log_limit_evicts_only_the_oldest_lines_of_that_task() {
    let lines = LogLines::new();
    let noisy = UnitId::task(&name("noisy"), 0);
    let quiet = UnitId::task(&name("quiet"), 0);
    lines.add(quiet, line(0, "still there"));
    for n in 0..2 * MAX_UNIT_LINES {
        lines.add(noisy.clone(), line(0, &n.to_string()));
    }

    let read = lines.lock().read(&all_of("noisy"));
    let kept = lines.lock().units[&noisy].sequences.len();
    assert!(kept > 250 && kept <= MAX_UNIT_LINES, "{kept}");
    assert_eq!(messages(&read).last(), Some(&"999"));
    assert_eq!(messages(&lines.look(&all_of("quiet"))), ["still there"]);

    for _ in 0..100 {
        lines.add(noisy.clone(), line(0, &"x".repeat(MAX_LINE_BYTES)));
    }
    assert!(lines.lock().units[&noisy].bytes <= MAX_UNIT_BYTES);
}

#[test]
fn total_log_limit_is_enforced_and_evicted_lines_are_freed() {
    let lines = LogLines::new();
    for n in 0..1_000 {
        let unit = UnitId::task(&name(&format!("c{n}")), 0);
        for _ in 0..5 {
            lines.add(unit.clone(), line(0, &"x".repeat(2_000)));
        }
    }
    let kept = lines.lock();
    assert!(kept.bytes <= MAX_BYTES && kept.bytes > MAX_BYTES - 10_000);
    assert_eq!(
        kept.bytes,
        kept.lines.values().map(|(_, line)| line.bytes()).sum::<usize>()
    );
    assert!(kept.units.len() < 400 && !kept.units.contains_key(&UnitId::task(&name("c0"), 0)));
}

#[test]
fn log_reader_can_start_at_a_timestamp_and_paginate() {
    let lines = LogLines::new();
    let unit = |number| UnitId::task(&name("a"), number);
    for n in 0..300_i64 {
        let number = u32::try_from(n % 10).unwrap();
        lines.add(unit(number), line(n, &"x".repeat(2_000)));
    }

    let newest = Wanted {
        begin: Begin::Newest {
            since_ms: 100,
            tail: 250,
        },
        ..all_of("a")
    };

    let mut read = lines.look(&newest);
    let mut times: Vec<i64> = Vec::new();
    loop {
        times.extend(read.lines.iter().map(|line| line.time_ms));
        if !read.more {
            break;
        }
        read = lines.look(&after("a", &read));
    }

    let expected: Vec<i64> = (100..300).collect();
    assert_eq!(times, expected);
    assert!(lines.look(&after("a", &read)).lines.is_empty());
}

#[test]
fn slow_log_reader_is_notified_of_a_gap() {
    let lines = LogLines::new();
    let unit = UnitId::Connector(name("a"));
    lines.add(unit.clone(), line(0, "read"));
    let read = lines.look(&all_of("a"));
    lines.add(unit.clone(), line(0, "next"));
    assert!(!lines.look(&after("a", &read)).has_gap);
    for _ in 0..MAX_UNIT_LINES {
        lines.add(unit.clone(), line(0, "more"));
    }
    assert!(lines.look(&after("a", &read)).has_gap);
}

#[test]
fn request_for_evicted_log_lines_reports_a_gap() {
    let lines = LogLines::new();
    for time_ms in 0..1_000 {
        lines.add(UnitId::Connector(name("a")), line(time_ms, "more"));
    }
    let has_gap = |since_ms, tail| {
        let wanted = Wanted {
            begin: Begin::Newest { since_ms, tail },
            ..all_of("a")
        };
        lines.look(&wanted).has_gap
    };
    assert!(has_gap(i64::MIN, usize::MAX));
    assert!(!has_gap(i64::MIN, 20), "the newest ones are there");
    assert!(!has_gap(900, usize::MAX), "nothing since then was dropped");
}

#[tokio::test(start_paused = true)]
async fn log_reader_wakes_on_a_line_of_its_connector_or_times_out() {
    let lines = LogLines::new();
    let read = lines.look(&all_of("a"));
    let wait = Duration::from_secs(10);
    let begun = Instant::now();
    let none = lines.read(&after("a", &read), wait).await;
    assert_eq!((none.lines.len(), begun.elapsed()), (0, wait));
    let wanted = after("a", &none);
    let speak = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        lines.add(UnitId::Connector(name("b")), line(0, "of another"));
        tokio::time::sleep(Duration::from_secs(1)).await;
        lines.add(UnitId::Connector(name("a")), line(0, "new"));
    };
    let begun = Instant::now();
    let (woken, ()) = tokio::join!(lines.read(&wanted, wait), speak);
    assert_eq!(messages(&woken), ["new"]);
    assert!(begun.elapsed() < Duration::from_secs(3));
    assert!(lines.read(&after("a", &woken), NOW).await.lines.is_empty());
}
