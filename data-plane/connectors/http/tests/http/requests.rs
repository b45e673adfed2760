//! What the server receives: URLs, headers, bodies and credentials.

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use towpath_connect::data::logical;
use towpath_connect::{Schema, SchemaBuilder, Struct, Type, Value};
use towpath_testkit::http::reply;

use crate::harness::{Keys, Server, aiven, confluent, failure, records, reported_offsets};

const OAUTH: Keys<'_> = &[
    ("auth.type", "OAUTH2"),
    ("oauth2.token.url", "SERVER/token"),
    ("oauth2.client.id", "app"),
    ("oauth2.client.secret", "a&b"),
    ("max.retries", "0"),
];

#[tokio::test]
async fn batches_are_framed_as_configured() {
    let json = ("request.body.format", "json");
    let by_key = ("batch.key.pattern", "${key}-${topic}");
    for (plugin, keys, expected) in [
        (confluent(), &[][..], "a,b|c,d"),
        (confluent(), &[by_key], "a,b|c|d"),
        (confluent(), &[("batch.seperator", ";")], "a;b|c;d"),
        (confluent(), &[json, by_key], r#"["a","b"]|["c"]|["d"]"#),
        (
            confluent(),
            &[json, by_key, ("batch.json.as.array", "false")],
            r#"["a","b"]|"c"|"d""#,
        ),
        (
            confluent(),
            &[
                ("batch.prefix", "<"),
                ("batch.separator", " "),
                ("batch.suffix", ">"),
            ],
            "<a b>|<c d>",
        ),
        (
            confluent(),
            &[
                ("regex.patterns", "(a)~$"),
                ("regex.replacements", r"\$$10~=${key}"),
            ],
            "$a0=k,b=k|c=k,d=$1",
        ),
        (aiven(), &[], "a|b|c|d"),
        (aiven(), &[("batching.enabled", "true")], "a\nb\n|c\nd\n"),
    ] {
        let server = Server::accepting();
        let mut records = records(&["a", "b", "c", "d"]);
        records[3].record.key = "$1".into();
        server
            .deliver(plugin, &[keys, &[("batch.max.size", "2")]].concat(), &records)
            .await;
        assert_eq!(server.bodies().join("|"), expected);
    }
}

#[tokio::test]
async fn regex_patterns_and_replacements_have_java_syntax() {
    for (pattern, replacement, value, expected) in [
        (r"\h", "_", "a 1", "a_1"),
        (r"\w", "_", "aé", "_é"),
        (r"(?U)\w+", "_", "aé", "_"),
        (r"\d", "_", "1٣", "_٣"),
        (r"\Q.*\E", "_", "a.*b", "a_b"),
        (r"\G0", "_", "0010", "__10"),
        (r"(?<n>a)(x)?b", r"${n}$01$2$11\$\\", "abc", r"aaa1$\c"),
        ("(?<key>a)", "${key}@${topic}", "a", "k@events"),
    ] {
        let server = Server::accepting();
        let keys = [("regex.patterns", pattern), ("regex.replacements", replacement)];
        server.deliver(confluent(), &keys, &records(&[value])).await;
        assert_eq!(server.bodies(), [expected], "{pattern}");
    }
}

#[tokio::test]
async fn struct_is_sent_as_json_and_its_fields_fill_the_url_template() {
    let schema = SchemaBuilder::new_struct()
        .field("name", Schema::required(Type::String))
        .field("price", logical::decimal(2).build().unwrap())
        .field("day", logical::date().build().unwrap());
    let fields = vec![
        "a/\"b".into(),
        Value::Decimal("1.50".parse().unwrap()),
        Value::Instant(86_400_000),
    ];
    let mut records = records(&[""]);
    records[0].record.value = Value::Struct(Struct::of(schema.build().unwrap(), fields).unwrap());
    for (format, price) in [
        (("decimal.format", "NUMERIC"), "1.50"),
        (("json.decimal.format", "NUMERIC"), "1.50"),
        (("json.decimal.format", "BASE64"), "\"AJY=\""),
    ] {
        let server = Server::accepting();
        let keys = [
            ("http.api.url", "SERVER/${topic}/${name}"),
            ("request.body.format", "json"),
            format,
        ];
        server.deliver(confluent(), &keys, &records).await;
        let seen = &server.seen()[0];
        assert_eq!(seen.line(), "POST /events/a%2F%22b");
        assert_eq!(seen.headers["content-type"], "application/json");
        assert_eq!(
            seen.body,
            format!(r#"[{{"name":"a/\"b","price":{price},"day":1}}]"#)
        );
    }
}

#[tokio::test]
async fn tombstones_are_skipped_deleted_or_reported() {
    let mut records = records(&["", "a"]);
    records[0].record.value = Value::Null;
    for (behavior, lines, reports) in [
        ("ignore", "PUT /k", 0),
        ("delete", "DELETE /k,PUT /k", 0),
        ("fail", "PUT /k", 1),
    ] {
        let server = Server::accepting();
        let keys = [
            ("http.api.url", "SERVER/${key}"),
            ("request.method", "put"),
            ("behavior.on.null.values", behavior),
            ("errors.tolerance", "all"),
            ("errors.log.enable", "true"),
        ];
        let run = server.deliver(confluent(), &keys, &records).await;
        assert_eq!(
            Vec::from_iter(server.seen().into_iter().map(|seen| seen.line())).join(","),
            lines
        );
        assert_eq!(reported_offsets(&run).len(), reports);
    }
}

#[tokio::test]
async fn ignored_tombstone_is_a_known_loss_only_by_default_and_with_a_resource_for_each_key() {
    let mut records = records(&[""]);
    records[0].record.value = Value::Null;
    let by_key = ("http.api.url", "SERVER/rows/${key}");
    let put = ("request.method", "PUT");

    for (keys, is_lost) in [
        (&[by_key, put][..], true),
        (&[by_key, put, ("behavior.on.null.values", "ignore")], false),
        (&[by_key, put, ("behavior.on.null.values", "delete")], false),
        (&[by_key], false),
        (&[put], false),
    ] {
        let server = Server::accepting();
        let run = server.deliver(confluent(), keys, &records).await;

        let losses = run
            .task
            .findings()
            .into_iter()
            .filter(|finding| finding.gaps.is_some());
        let named: Vec<_> = losses.filter_map(|finding| finding.key).collect();
        assert_eq!(
            named,
            Vec::from_iter(is_lost.then_some("behavior.on.null.values")),
            "{keys:?}"
        );
    }
}

#[tokio::test]
async fn tombstone_sends_a_delete_request_only_if_it_has_a_key() {
    let mut records = records(&["", ""]);
    for tombstone in &mut records {
        tombstone.record.value = Value::Null;
    }
    records[1].record.key = Value::Null;
    let server = Server::accepting();
    let keys = [
        ("http.api.url", "SERVER/messages?v=1"),
        ("behavior.on.null.values", "delete"),
        ("errors.tolerance", "all"),
        ("errors.log.enable", "true"),
    ];
    let run = server.deliver(confluent(), &keys, &records).await;
    let lines = Vec::from_iter(server.seen().into_iter().map(|seen| seen.line()));
    assert_eq!(lines, ["DELETE /messages/k?v=1"]);
    assert_eq!(reported_offsets(&run), [1]);
}

#[tokio::test]
async fn headers_come_from_the_configuration_and_the_record() {
    let mut records = records(&["a"]);
    records[0]
        .record
        .headers
        .add("Authorization", None, "from record".into());
    for (plugin, keys, expected) in [
        (
            confluent(),
            &[
                ("auth.type", "BASIC"),
                ("connection.user", "app"),
                ("connection.password", "pw"),
            ][..],
            "Basic YXBwOnB3",
        ),
        (
            confluent(),
            &[("auth.type", "BEARER"), ("bearer.token", "abc")],
            "Bearer abc",
        ),
        (
            confluent(),
            &[("headers", "Accept: */*|Authorization: a:b")],
            "a:b",
        ),
        (
            confluent(),
            &[("headers.from.record", "authorization")],
            "from record",
        ),
        (
            aiven(),
            &[
                ("http.authorization.type", "static"),
                ("http.headers.authorization", "Key 1"),
            ],
            "Key 1",
        ),
    ] {
        let server = Server::accepting();
        server.deliver(plugin, keys, &records).await;
        assert_eq!(server.seen()[0].headers["authorization"], expected);
    }
}

#[tokio::test]
async fn requests_go_through_the_proxy() {
    let (server, proxy) = (Server::accepting(), Server::accepting());
    let (_, port) = proxy.mock.url.rsplit_once(':').unwrap();
    let keys = [("http.proxy.host", "127.0.0.1"), ("http.proxy.port", port)];
    server.deliver(confluent(), &keys, &records(&["a"])).await;
    assert_eq!(proxy.seen()[0].line(), format!("POST {}/", server.mock.url));
}

#[tokio::test]
async fn oauth_token_is_reused_until_the_server_rejects_it() {
    let server = Server::start(|seen| match seen.line().as_str() {
        "POST /token" => reply(
            200,
            format!(r#"{{"access_token":"t{}","expires_in":3600}}"#, seen.repeats),
        ),
        _ if seen.body == "b" && seen.headers["authorization"] == "Bearer t0" => reply(401, ""),
        _ => reply(200, ""),
    });
    server
        .deliver(confluent(), OAUTH, &records(&["a", "b", "c"]))
        .await;
    let form = "grant_type=client_credentials&scope=any";
    assert_eq!(server.bodies(), [form, "a", "b", form, "b", "c"]);
    assert_eq!(server.seen()[0].headers["authorization"], "Basic YXBwOmEmYg==");
}

#[tokio::test]
async fn rejected_oauth_credentials_fail_the_task_without_skipping_records() {
    let server = Server::start(|_| reply(401, r#"{"error":"invalid_client","error_description":"a&b"}"#));
    let keys = [
        OAUTH,
        &[
            ("behavior.on.error", "ignore"),
            ("oauth2.client.auth.mode", "url"),
        ],
    ]
    .concat();
    let mut run = server.sink(confluent(), &keys, &records(&["a"])).await;
    let message = failure(&mut run).await;
    assert!(
        message.contains("OAuth2 token") && message.contains("(invalid_client)") && !message.contains("a&b"),
        "{message}"
    );
    assert!(reported_offsets(&run).is_empty());
    assert!(server.bodies()[0].ends_with("&client_id=app&client_secret=a%26b"));
}

#[tokio::test]
async fn aiven_sink_renews_the_oauth_token_on_the_configured_status_codes() {
    let server = Server::start(|seen| match (seen.line().as_str(), seen.repeats) {
        ("POST /token", 0) => reply(200, r#"{"access_token":"old","token_type":"bearer"}"#),
        ("POST /token", _) => reply(200, r#"{"access_token":"new","token_type":"Ticket"}"#),
        (_, 0) => reply(403, ""),
        _ => reply(200, ""),
    });
    let keys = [
        ("http.authorization.type", "oauth2"),
        ("oauth2.access.token.url", "SERVER/token"),
        ("oauth2.token.renew.on.status.codes", "401, 403"),
    ];
    server
        .deliver(aiven(), &[OAUTH, &keys].concat(), &records(&["a"]))
        .await;
    let seen = server.seen();
    assert_eq!(seen[1].headers["authorization"], "Bearer old");
    assert_eq!(seen[3].headers["authorization"], "Ticket new");
}

#[tokio::test]
async fn a_timestamp_without_a_schema_is_written_in_milliseconds() {
    let mut records = records(&[""]);
    records[0].record.value = Value::Map([("at".into(), Value::Instant(1500))].into_iter().collect());
    let keys = [("request.body.format", "json"), ("batch.json.as.array", "false")];
    for plugin in [confluent(), aiven()] {
        let server = Server::accepting();
        server.deliver(plugin, &keys, &records).await;
        assert_eq!(server.bodies(), [r#"{"at":1500}"#]);
    }
}

/// Reads the request from the socket, because HTTP servers normalize header names.
#[tokio::test]
async fn header_names_are_capitalized_unless_all_are_configured_in_lower_case() {
    let unused = Server::accepting();
    for headers in ["X-Api-Key: 1|Connection: close", "x-api-key: 1"] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serve = async {
            let mut socket = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while socket.read_line(&mut head).await.unwrap() > "\r\n".len() {}
            socket
                .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
                .await
                .unwrap();
            head
        };
        let (keys, records) = (
            [("http.api.url", url.as_str()), ("headers", headers)],
            records(&[""]),
        );
        let (head, _) = tokio::join!(serve, unused.deliver(confluent(), &keys, &records));
        assert!(headers.split('|').all(|header| head.contains(header)), "{head}");
    }
}
