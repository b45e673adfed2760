//! Servers that throttle, refuse, redirect or never answer.

use std::time::Duration;

use towpath_connect::{ErrorKind, Value};
use towpath_testkit::conformance;
use towpath_testkit::http::{Response, reply};

use crate::harness::{Keys, Server, aiven, confluent, failure, partition, records, reported_offsets};

const DEAD_LETTERS: Keys<'_> = &[
    ("errors.tolerance", "all"),
    ("errors.deadletterqueue.topic.name", "dead"),
];

/// Starts a server that chooses its response based on the request body.
fn scripted_server() -> Server {
    Server::start(|seen| match (seen.text(), seen.repeats) {
        ("throttled", 0) => reply(429, "").header("retry-after", "1"),
        ("closed", _) => reply(503, "").header("retry-after", "600"),
        ("flaky", 0 | 1) | ("broken", _) => reply(500, ""),
        ("bad", _) => reply(400, "no such customer"),
        ("silent", _) | ("lost", 0) => Response::never(),
        _ => reply(200, "thanks"),
    })
}

#[tokio::test]
async fn records_are_delivered_retried_or_dead_lettered_in_order() {
    let keys = [
        DEAD_LETTERS,
        &[("retry.on.status.codes", "429,500-"), ("max.retries", "2")],
    ]
    .concat();
    for plugin in [confluent(), aiven()] {
        let server = scripted_server();
        let run = server
            .deliver(
                plugin,
                &keys,
                &records(&["first", "throttled", "flaky", "bad", "broken", "last"]),
            )
            .await;
        assert_eq!(
            server.bodies().join(" "),
            "first throttled throttled flaky flaky flaky bad broken broken broken last broken"
        );
        assert_eq!(reported_offsets(&run), [3, 4]);
        let seen = server.seen();
        assert!(
            seen[2].at - seen[1].at >= Duration::from_secs(1),
            "Retry-After was not honored"
        );
    }
}

#[tokio::test]
async fn timed_out_request_is_retried() {
    let server = scripted_server();
    let keys = [("http.request.timeout.ms", "300"), ("max.retries", "1000")];
    server.deliver(confluent(), &keys, &records(&["lost"])).await;
    assert_eq!(server.bodies()[..2], ["lost", "lost"]);
}

#[tokio::test]
async fn record_is_dead_lettered_when_every_attempt_times_out() {
    let server = scripted_server();
    let keys = [
        DEAD_LETTERS,
        &[("http.request.timeout.ms", "100"), ("max.retries", "1")],
    ]
    .concat();
    let run = server
        .deliver(confluent(), &keys, &records(&["silent", "last"]))
        .await;
    let error = run.context.take_outgoing().reported[0].error.to_string();
    assert!(error.contains("did not answer"), "{error}");
}

#[tokio::test]
async fn bad_record_without_a_dlq_fails_the_task_and_commits_earlier_offsets() {
    for tolerance in ["none", "all"] {
        let server = scripted_server();
        let keys = [
            ("errors.tolerance", tolerance),
            ("max.retries", "0"),
            ("http.api.url", "SERVER/hush"),
        ];
        let mut run = server
            .sink(confluent(), &keys, &records(&["first", "bad", "last"]))
            .await;
        let error = failure(&mut run).await;
        assert!(
            error.contains("offset 1") && error.contains("400 Bad Request"),
            "{error}"
        );
        assert!(!error.contains("hush") && !error.contains("customer"), "{error}");
        assert_eq!(run.commit().await.unwrap()[&partition()], 1);
        assert_eq!(server.bodies(), ["first", "bad"]);
    }
}

#[tokio::test]
async fn only_an_invalid_request_fails_the_task_with_a_data_error() {
    for (body, kind) in [("bad", ErrorKind::Data), ("broken", ErrorKind::External)] {
        let server = scripted_server();
        let mut run = server
            .sink(confluent(), &[("max.retries", "0")], &records(&[body]))
            .await;
        failure(&mut run).await;
        assert_eq!(run.task.put(&[]).await.unwrap_err().kind(), kind, "{body}");
    }
}

#[tokio::test]
async fn long_backoff_reports_its_cause_and_commits_delivered_records() {
    let server = scripted_server();
    let mut run = server
        .sink(confluent(), &[], &records(&["first", "closed"]))
        .await;
    let refused = tokio::time::timeout(Duration::from_secs(60), async {
        loop {
            if let Err(error) = run.task.put(&[]).await {
                return error;
            }
            tokio::task::yield_now().await;
        }
    });
    let error = refused.await.unwrap();
    assert!(
        error.kind() == ErrorKind::Retriable && error.message().contains("503"),
        "{error}"
    );
    assert_eq!(run.commit().await.unwrap()[&partition()], 1);
    assert_eq!(server.bodies(), ["first", "closed"]);
}

#[tokio::test]
async fn unanswered_request_is_a_finding_without_the_path_or_query() {
    let server = scripted_server();
    let keys = [
        ("http.api.url", "SERVER/hook?token=hunter2"),
        ("http.request.timeout.ms", "600000"),
    ];
    let mut run = server.sink(confluent(), &keys, &records(&["silent"])).await;
    run.put(&[]).await.unwrap();
    assert_eq!(run.task.findings(), []);

    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(10)).await;
    let expected = format!("{} has not answered a request for 10 seconds", server.mock.url);
    assert_eq!(run.task.findings()[0].message, expected);
    run.task.close(&[partition()]).await;
    assert_eq!(run.task.findings(), []);
}

#[tokio::test]
async fn a_slow_server_pauses_reading_until_the_queue_has_room() {
    let server = scripted_server();
    let mut run = server
        .sink(
            confluent(),
            &[("http.request.timeout.ms", "600000")],
            &records(&["silent"; 500]),
        )
        .await;
    let other = [towpath_connect::TopicPartition {
        partition: 1,
        ..partition()
    }];
    run.task.open(&other).await.unwrap();
    run.put(&[]).await.unwrap();
    assert_eq!(run.context.take_requests().pause.len(), 2);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(4)).await;
    run.put(&[]).await.unwrap();
    assert!(
        run.context.take_requests().commit,
        "a commit shows the progress of a paused task"
    );
    run.task.close(&[partition()]).await;
    run.put(&[]).await.unwrap();
    assert_eq!(run.context.take_requests().resume, other);
}

#[tokio::test]
async fn reporter_writes_responses_to_the_success_and_error_topics() {
    let server = scripted_server();
    let keys = [
        ("behavior.on.error", "log"),
        ("max.retries", "0"),
        ("report.errors.as", "http_response"),
        ("reporter.bootstrap.servers", "broker.invalid:9092"),
        ("reporter.error.topic.name", "errors"),
        ("reporter.error.topic.value.format", "string"),
    ];
    let run = server
        .deliver(confluent(), &keys, &records(&["bad", "good"]))
        .await;
    let [error, result] = &run.context.take_outgoing().records[..] else {
        panic!("each record should have one report");
    };
    assert_eq!([&*error.topic, &*result.topic], ["errors", "conformance-success"]);
    assert_eq!(result.value, Some("\"thanks\"".into()));
    assert!(error.value.as_ref().unwrap().ends_with(b"no such customer"));
    for (name, value) in [
        ("input_record_offset", "0"),
        ("status_code", "400"),
        ("payload", "bad"),
    ] {
        assert!(
            error.headers.contains(&(name.into(), Some(value.into()))),
            "{error:?}"
        );
    }
}

#[tokio::test]
async fn only_same_server_redirects_that_preserve_the_body_are_followed() {
    let elsewhere = Server::accepting();
    let other_url = elsewhere.mock.url.clone();
    let server = Server::start(move |seen| match seen.text() {
        _ if seen.line().ends_with("/new") => reply(200, ""),
        "moved" => reply(307, "").header("location", "/new"),
        "as get" => reply(302, "").header("location", "/new"),
        "loop" => reply(308, "").header("location", "/"),
        _ => reply(307, "").header("location", &other_url),
    });
    let run = server
        .deliver(
            confluent(),
            &[("behavior.on.error", "ignore")],
            &records(&["moved", "as get", "loop", "away"]),
        )
        .await;
    assert_eq!(server.bodies()[..2], ["moved", "moved"]);
    assert_eq!(reported_offsets(&run), [1, 2, 3]);
    assert!(elsewhere.seen().is_empty());
}

#[tokio::test]
async fn endpoint_rejecting_every_request_is_never_tolerated() {
    for plugin in [confluent(), aiven()] {
        for (status, url) in [
            (301, "SERVER/${key}"),
            (401, "SERVER/${key}"),
            (403, "SERVER"),
            (404, "SERVER/${topic}"),
            (415, "SERVER"),
            (429, "SERVER"),
            (503, "SERVER"),
            // The TLS handshake fails, so there is no connection.
            (200, "TLS"),
        ] {
            let server = Server::start(move |_| reply(status, ""));
            let url = url.replace("TLS", &server.mock.url.replace("http:", "https:"));
            let config = server.config(&[("http.api.url", &url), ("http.url", &url), ("max.retries", "0")]);
            let outcome = conformance::broken_pipeline(&plugin, &config, &records(&["a", "b"])).await;
            assert!(outcome.is_ok(), "{status}: {outcome:?}");
        }
    }
}

#[tokio::test]
async fn status_400_status_404_and_tombstones_are_treated_as_bad_records() {
    let server = Server::start(|seen| match seen.text() {
        "bad" => reply(400, ""),
        "missing" => reply(404, ""),
        _ => reply(200, ""),
    });
    let config = server.config(&[
        ("http.api.url", "SERVER/${key}"),
        ("http.url", "SERVER/${key}"),
        ("behavior.on.null.values", "fail"),
    ]);
    for plugin in [confluent(), aiven()] {
        for value in ["bad".into(), "missing".into(), Value::Null] {
            let mut records = records(&["first", "", "last"]);
            records[1].record.value = value;
            conformance::bad_record(&plugin, &config, &records, 1)
                .await
                .unwrap();
        }
    }
}

#[tokio::test]
async fn the_response_body_is_in_the_error_if_the_user_allows_it() {
    let server = scripted_server();
    for (allows, expected) in [
        ("true", "no such customer"),
        ("false", "to see the response body"),
    ] {
        let keys = [DEAD_LETTERS, &[("errors.log.include.messages", allows)]].concat();
        let run = server.deliver(aiven(), &keys, &records(&["bad"])).await;
        let error = run.context.take_outgoing().reported[0].error.to_string();
        assert!(error.ends_with(expected), "{error}");
    }
}

#[tokio::test]
async fn host_resolving_to_disallowed_ips_fails_the_task_without_a_request() {
    let server = Server::accepting();
    let url = server.mock.url.replace("127.0.0.1", "localhost");
    let keys = [
        ("http.api.url", url.as_str()),
        ("connection.disallow.local.ips", "true"),
        ("behavior.on.error", "ignore"),
    ];
    let mut run = server.sink(confluent(), &keys, &records(&["a"])).await;
    let error = failure(&mut run).await;
    assert!(
        error.contains("`connection.disallow.local.ips` disallows"),
        "{error}"
    );
    assert!(server.seen().is_empty() && reported_offsets(&run).is_empty());

    let keys = [&keys[..], &[("connection.allow.cidr.ranges", "127.0.0.1/32")]].concat();
    server.deliver(confluent(), &keys, &records(&["a"])).await;
    assert_eq!(server.bodies(), ["a"]);
}

#[tokio::test]
async fn behavior_on_error_log_logs_skipped_records_and_ignore_does_not() {
    // Register a second subscriber. With only one, `tracing` lets other tests' threads disable call sites globally.
    let _second = tracing::Dispatch::new(tracing_subscriber::registry());
    for (behavior, offsets) in [("log", &[0, 2][..]), ("ignore", &[])] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(log.reopen().unwrap());
        let _guard = tracing::subscriber::set_default(subscriber.finish());
        let server = scripted_server();
        let keys = [("behavior.on.error", behavior), ("max.retries", "0")];
        server
            .deliver(confluent(), &keys, &records(&["bad", "good", "bad"]))
            .await;

        let text = std::fs::read_to_string(log.path()).unwrap();
        let lines = Vec::from_iter(text.lines().filter(|line| line.contains("record skipped")));
        assert_eq!(lines.len(), offsets.len(), "{text}");
        for (line, offset) in lines.iter().zip(offsets) {
            let place = format!("topic=events partition=0 offset={offset}");
            for part in ["WARN", &place, "400 Bad Request"] {
                assert!(line.contains(part), "{line}");
            }
        }
        assert!(!text.contains("no such customer"), "{text}");
    }
}

/// Sends the records with `errors.tolerance=all`, and returns the run once each is delivered or skipped.
async fn deliver_tolerantly(server: &Server, values: &[&str]) -> conformance::SinkRun {
    let keys = [DEAD_LETTERS, &[("max.retries", "0")]].concat();
    server.deliver(confluent(), &keys, &records(values)).await
}

#[tokio::test]
async fn outage_with_status_500_skips_nothing_and_ends_in_order() {
    for failures in 1..=4 {
        let mut requests = 0;
        let server = Server::start(move |_| {
            requests += 1;
            reply(if requests <= failures { 500 } else { 200 }, "")
        });

        let run = deliver_tolerantly(&server, &["a", "b", "c"]).await;
        assert!(reported_offsets(&run).is_empty());
        assert!(
            server.bodies().ends_with(&["a", "b", "c"].map(String::from)),
            "{:?}",
            server.bodies()
        );
    }
}

#[tokio::test]
async fn records_that_cause_status_500_are_skipped_once_a_later_one_is_delivered() {
    let server = Server::start(|seen| reply(if seen.text() == "bad" { 500 } else { 200 }, ""));

    let run = deliver_tolerantly(&server, &["bad", "bad", "a", "b"]).await;
    assert_eq!(reported_offsets(&run), [0, 1]);
    let delivered = server.bodies().into_iter().filter(|body| body != "bad");
    assert_eq!(Vec::from_iter(delivered), ["a", "b"]);
}
