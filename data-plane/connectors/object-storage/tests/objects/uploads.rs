//! Large objects, repeated uploads, and stores that fail.

use http::Method;
use serde_json::{Value as Json, json};
use towpath_connect::ErrorKind;
use towpath_connect::error::Chain;
use towpath_testkit::http::{Mock, reply, self_signed};
use towpath_testkit::objects::Store;

use crate::harness::{FIRST, SMALL_PARTS, Sink, large_records, schemaless};
use crate::relay::{Action, Relay};

#[tokio::test]
async fn large_object_uses_multipart_upload_and_is_independent_of_batching() {
    let records = large_records(180);
    for (store, format, extension) in [
        (Store::S3, "Parquet", "parquet"),
        (Store::GcsOnMinio, "Avro", "avro"),
        (Store::Azure, "Json", "json"),
    ] {
        let keys = format!("{SMALL_PARTS} flush.size=180 format.class={format}Format parquet.codec=none");
        let sink = Sink::new(store, &keys)
            .await
            .with("s3.object.tagging=true s3.send.digest=true");
        // Small batches make the rows spill to a temporary file.
        let mut run = sink.start().await;
        for batch in records.chunks(5) {
            run.put(batch).await.unwrap();
        }
        run.flush().await.unwrap();
        let objects = sink.directory.read(Some("n")).await.unwrap();
        let object = &objects[&format!("{FIRST}.{extension}")];
        assert_eq!(object["rows"], Json::from_iter(0..180));
        if store == Store::S3 {
            assert!(object["etag"].as_str().unwrap().ends_with("-4"), "four parts");
            assert_eq!(
                object["tags"],
                json!({"startOffset": "0", "endOffset": "179", "recordCount": "180"})
            );
        }
        sink.deliver(&records).await;
        assert_eq!(sink.directory.read(Some("n")).await.unwrap(), objects);
    }
}

#[tokio::test]
async fn multipart_upload_does_not_overwrite_an_existing_object() {
    let sink = Sink::s3(SMALL_PARTS)
        .await
        .with("format.class=AvroFormat flush.size=99 rotate.schedule.interval.ms=50 timezone=UTC");
    let mut stale = sink.start().await;
    stale.put(&large_records(55)).await.unwrap();
    sink.deliver(&large_records(56)).await;
    stale.flush().await.unwrap();
    let rows = sink.rows(Some("n")).await;
    assert_eq!(rows[format!("{FIRST}.avro")], Json::from_iter(0..56));
    assert_eq!(rows[format!("{FIRST}_1.avro")], Json::from_iter(0..55));
}

#[tokio::test]
async fn a_wrong_secret_or_bucket_fails_the_task_and_commits_nothing() {
    for (keys, advice) in [
        ("aws.secret.access.key=hush", "check the credentials"),
        ("s3.bucket.name=missing", "create the bucket"),
    ] {
        for count in [1, 55] {
            let sink = Sink::s3(&format!(
                "{SMALL_PARTS} {keys} format.class=AvroFormat flush.size={count}"
            ))
            .await;
            let mut run = sink.start().await;
            run.put(&large_records(count)).await.unwrap();
            let error = run.task.put(&[]).await.unwrap_err();
            assert!(
                error.kind() != ErrorKind::Retriable && error.message().contains(advice),
                "{}",
                Chain(&error)
            );
            assert_eq!(Vec::from_iter(run.commit().await.unwrap().into_values()), [0]);
        }
    }
}

#[tokio::test]
async fn bad_record_keeps_complete_objects_and_commits_no_mid_object_offset() {
    let sink = Sink::s3("flush.size=2").await;
    let records = schemaless(&json!([0, 1, null]));
    let mut run = sink.start().await;
    run.put(&records[..1]).await.unwrap();
    run.put(&records[1..]).await.unwrap_err();
    assert_eq!(Vec::from_iter(run.commit().await.unwrap().into_values()), [0]);
    assert_eq!(sink.rows(None).await[format!("{FIRST}.json")], json!([0, 1]));
}

#[tokio::test]
async fn outage_is_retried_and_redirect_is_not_followed() {
    let mut statuses = [503, 307].into_iter();
    let server = Mock::start(move |_| {
        reply(statuses.next().unwrap_or(200), "<Message>busy</Message>hush")
            .header("location", "/elsewhere")
            .header("etag", "1")
    });
    let url = &server.url;
    // Use the server as the proxy too. Proxied requests are recognizable by their absolute URLs.
    let sink = Sink::s3(&format!("store.url={url} s3.proxy.url={url} s3.part.retries=0")).await;
    let records = schemaless(&json!([0, 1]));
    let mut run = sink.start().await;

    run.put(&records[..1]).await.unwrap();
    let error = run.task.put(&records[1..]).await.unwrap_err();
    assert!(Chain(&error).to_string().ends_with("busy</Message>"), "{error:?}");
    assert_eq!(error.kind(), ErrorKind::Retriable);
    assert_eq!(Vec::from_iter(run.commit().await.unwrap().into_values()), [0]);
    run.put(&records[1..]).await.unwrap();
    run.flush().await.unwrap();

    let requests = server.requests().into_iter();
    let (uris, bodies): (Vec<_>, Vec<_>) = requests.map(|request| (request.uri, request.body)).unzip();
    assert_eq!(bodies, ["0\n", "0\n", "0\n", "1\n"]);
    assert!(
        uris.iter()
            .all(|uri| uri.host().is_some() && uri.path().starts_with("/private/")),
        "{uris:?}"
    );
}

#[tokio::test]
async fn an_object_whose_tags_are_refused_is_stored_without_them() {
    for (status, count, behavior) in [(403, 1, "ignore"), (501, 55, "ignore"), (403, 1, "fail")] {
        let keys = format!(
            "flush.size={count} s3.object.tagging=true s3.object.behavior.on.tagging.error={behavior}"
        );
        let mut sink = Sink::s3(SMALL_PARTS).await.with(&keys);
        let relay = Relay::before(&mut sink);
        relay.follow(move |request| match request.headers.get("x-amz-tagging") {
            Some(_) => Action::Refuse(status, "Refused"),
            None => Action::Forward,
        });
        let mut run = sink.start().await;
        run.put(&large_records(count)).await.unwrap();
        assert_eq!(run.flush().await.is_ok(), behavior == "ignore");
        let expected = match behavior {
            "ignore" => json!({format!("{FIRST}.json"): Json::from_iter(0..count)}),
            _ => json!({}),
        };
        assert_eq!(sink.rows(Some("n")).await, expected);
    }
}

#[tokio::test]
async fn status_400_is_classified_by_its_error_code() {
    for (code, expected, is_stored) in [
        ("RequestTimeout", Some(ErrorKind::Retriable), false),
        ("ExpiredToken", Some(ErrorKind::Retriable), false),
        ("MissingContentMD5", Some(ErrorKind::External), false),
        ("InvalidTag", None, true),
    ] {
        let mut sink = Sink::s3("s3.object.tagging=true").await;
        let relay = Relay::before(&mut sink);
        relay.follow(move |request| match request.headers.get("x-amz-tagging") {
            Some(_) => Action::Refuse(400, code),
            None => Action::Forward,
        });
        let mut run = sink.start().await;
        run.put(&schemaless(&json!([0]))).await.unwrap();

        let outcome = run.task.put(&[]).await;

        assert_eq!(outcome.err().map(|error| error.kind()), expected, "{code}");
        assert_eq!(sink.rows(None).await != json!({}), is_stored, "{code}");
    }
}

#[tokio::test]
async fn a_canned_acl_is_signed_and_sent_only_when_an_object_is_created() {
    let mut sink = Sink::s3(SMALL_PARTS)
        .await
        .with("s3.acl.canned=bucket-owner-full-control");
    let relay = Relay::before(&mut sink);
    for (count, method) in [(1, Method::PUT), (55, Method::POST)] {
        sink = sink.with(&format!("flush.size={count}"));
        sink.deliver(&large_records(count)).await;
        let requests = relay.take_requests();
        let (first, others) = requests.split_first().unwrap();
        assert_eq!(first.method, method);
        assert_eq!(first.headers["x-amz-acl"], "bucket-owner-full-control");
        assert!(
            first.headers["authorization"]
                .to_str()
                .unwrap()
                .contains("x-amz-acl")
        );
        assert!(
            others
                .iter()
                .all(|request| !request.headers.contains_key("x-amz-acl"))
        );
    }
}

#[tokio::test]
async fn clock_skew_error_is_retriable() {
    let mut sink = Sink::s3("").await;
    let relay = Relay::before(&mut sink);
    relay.follow(|_| Action::Refuse(403, "RequestTimeTooSkewed"));
    let mut run = sink.start().await;
    run.put(&schemaless(&json!([0]))).await.unwrap();
    let error = run.task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Retriable && error.message().contains("clock"),
        "{error:?}"
    );
    relay.follow(|_| Action::Forward);
    run.flush().await.unwrap();
}

#[tokio::test]
async fn a_self_signed_certificate_in_the_trust_store_is_accepted() {
    let (certificate, tls) = self_signed(Some("127.0.0.1"));
    let store = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&store, certificate).unwrap();
    let sink = Sink::s3(&format!("ssl.truststore.location={}", store.path().display())).await;
    let origin = sink.directory.url.clone();
    let server = Mock::with_tls(Some(tls), move |request| request.forward(origin.clone()));
    let sink = sink.with(&format!("store.url={}", server.url));

    let mut run = sink.start().await;
    run.put(&schemaless(&json!([0]))).await.unwrap();
    run.flush().await.unwrap();
    assert_eq!(sink.directory.read(None).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_refused_certificate_fails_the_task() {
    let (_, tls) = self_signed(Some("127.0.0.1"));
    let server = Mock::with_tls(Some(tls), |_| reply(200, ""));
    let sink = Sink::s3(&format!("store.url={}", server.url)).await;

    let mut run = sink.start().await;
    run.put(&schemaless(&json!([0]))).await.unwrap();
    let error = run.task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::External && error.message().contains("certificate"),
        "{error:?}"
    );
}

#[tokio::test]
async fn store_url_without_a_scheme_gets_a_hint_if_the_server_is_plain_http() {
    let sink = Sink::s3("").await;
    let address = sink.directory.url.trim_start_matches("http://").to_owned();
    let sink = sink.with(&format!("store.url={address}"));

    let mut run = sink.start().await;
    run.put(&schemaless(&json!([0]))).await.unwrap();
    let error = run.task.put(&[]).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Retriable && error.message().contains("start its URL with `http://`"),
        "{error:?}"
    );
}
