//! Tests what a starting sink task concludes from the notes of its predecessors.

use std::sync::atomic::Ordering;

use towpath_connect::Severity::{self, Degraded, Notice};

use crate::harness::Harness;

/// The connector, the stored key and note, whether the sink keeps a copy, and what it reports for the ID `b/east`.
const CASES: [(&str, &str, &str, bool, Option<Severity>); 8] = [
    ("notes-same", "topic/in/0", "0,0,9@b/east", true, None),
    ("notes-read", "topic/in/0", "9,9,9@a/east", false, Some(Notice)),
    (
        "notes-behind",
        "topic/in/0",
        "5,5,9@a/east",
        false,
        Some(Degraded),
    ),
    (
        "notes-shrunk",
        "topic/in/3",
        "5,5,9@a/east",
        false,
        Some(Degraded),
    ),
    ("notes-copy", "topic/in/0", "9,9,9@a/east", true, Some(Degraded)),
    ("notes-late", "topic/in/0", "@a/east", true, Some(Degraded)),
    ("notes-rebuilt", "topic/in/0", "@a/west", true, Some(Degraded)),
    ("notes-mirror", "topic/in/0", "1,1,9@a/west", true, None),
];

#[tokio::test(start_paused = true)]
async fn replaced_topic_is_a_gap_for_a_copy_or_a_lagging_sink_and_otherwise_a_notice() {
    for (name, key, note, keeps_copy, expected) in CASES {
        let mut harness = Harness::new(name);
        if name == "notes-mirror" {
            harness.kafka.append("in", "a");
            harness.start_sink();
            harness.until("the first record", |h| h.taken() == "a").await;
            harness.stop().await;
        }
        let queue = harness.environment.diagnostics.gap_queue().clone();
        harness.kafka.set_topic_id("b/east");
        harness
            .store
            .notes
            .lock()
            .unwrap()
            .insert(key.to_owned(), note.to_owned());
        harness
            .store
            .is_unreadable
            .store(name == "notes-late", Ordering::SeqCst);
        harness.script.with(|s| s.keeps_copy = keeps_copy);
        harness.kafka.append("in", "b");

        harness.start_sink();
        harness.until("the record", |h| h.taken().ends_with('b')).await;
        if harness.store.is_unreadable.swap(false, Ordering::SeqCst) {
            assert!(queue.take_due().is_empty(), "an unread note must not be replaced");
            harness
                .until("the report", |_| !queue.take_due().is_empty())
                .await;
            queue.resend_all();
        }

        let report = queue
            .take_due()
            .pop()
            .map(|(_, report)| report)
            .unwrap_or_default();
        let shown = harness
            .environment
            .diagnostics
            .findings()
            .into_iter()
            .flat_map(|unit| unit.findings);
        let stored = report.detected.values().map(|group| group.finding.severity);
        let found = Vec::from_iter(shown.map(|finding| finding.severity).chain(stored));
        assert_eq!(found, Vec::from_iter(expected), "{name}");
        assert!(
            report
                .notes
                .get("topic/in/0")
                .map_or(note, String::as_str)
                .ends_with("@b/east"),
            "{name}"
        );
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn sink_continues_where_it_stopped_only_if_its_group_has_expired() {
    const DAY_MS: i64 = 86_400_000;
    for (name, topic_id, days, group, expected) in [
        ("expiry-expired", "b/east", 8, "", "c"),
        ("expiry-deleted", "b/east", 3, "", "abc"),
        ("expiry-replaced", "b/east", 8, "former", "abc"),
        ("expiry-recreated", "a/east", 8, "", "abc"),
    ] {
        let mut harness = Harness::new(name);
        harness.kafka.set_topic_id("b/east");
        let stopped_ms = towpath_clock::now_ms() - days * DAY_MS;
        harness.store.notes.lock().unwrap().extend([
            ("topic/in/0".to_owned(), format!("2,2,2@{topic_id}")),
            ("stopped/in/0".to_owned(), format!("{stopped_ms}@{group}")),
        ]);
        for value in ["a", "b", "c"] {
            harness.kafka.append("in", value);
        }

        harness.start_sink();
        harness
            .until("the last record", |h| h.taken().ends_with('c'))
            .await;
        assert_eq!(harness.taken().replace([',', ' '], ""), expected, "{name}");
        harness.stop().await;
    }
}
