//! Tests each variable against the OpenTelemetry specification.

use super::*;

fn read(variables: &[(&str, &str)]) -> Result<Settings, VariableError> {
    Settings::from_lookup(|name| {
        let found = variables.iter().find(|(known, _)| *known == name);
        found.map(|(_, value)| (*value).to_owned())
    })
}

fn ignored(variables: &[(&str, &str)]) -> Vec<String> {
    let ignored = read(variables).unwrap().ignored;
    ignored.iter().map(ToString::to_string).collect()
}

fn target(variables: &[(&str, &str)]) -> Option<(Protocol, String)> {
    let target = read(variables).unwrap().target?;
    Some((target.protocol, target.url.to_string()))
}

#[test]
fn export_is_disabled_unless_an_endpoint_or_exporter_is_set() {
    assert_eq!(target(&[]), None);
    assert_eq!(target(&[(SAMPLER, "always_on"), (SERVICE_NAME, "a")]), None);
    assert_eq!(
        target(&[(EXPORTER, "otlp")]),
        Some((Protocol::Http, "http://localhost:4318/v1/traces".to_owned()))
    );
    let endpoint = (ENDPOINT, "http://c:1");
    assert!(target(&[endpoint]).is_some());
    assert_eq!(target(&[endpoint, (EXPORTER, "none")]), None);
    assert!(target(&[(EXPORTER, "console,otlp")]).is_some());
    assert_eq!(target(&[endpoint, (DISABLED, "TRUE")]), None);
    assert_eq!(target(&[(ENDPOINT, " ")]), None, "empty is not set");
}

#[test]
fn traces_endpoint_is_used_verbatim_and_generic_endpoint_as_a_base_url() {
    let grpc = (PROTOCOL[1], "grpc");
    for (variables, url) in [
        (vec![(ENDPOINT, "http://c:4318")], "http://c:4318/v1/traces"),
        (vec![(ENDPOINT, "https://c/otlp/")], "https://c/otlp/v1/traces"),
        (vec![(TRACES_ENDPOINT, "http://c:1/x")], "http://c:1/x"),
        (
            vec![(TRACES_ENDPOINT, "http://t:1"), (ENDPOINT, "http://c:2")],
            "http://t:1/",
        ),
        (vec![(ENDPOINT, "http://c:4317"), grpc], "http://c:4317/"),
        (vec![(ENDPOINT, "c:4317"), grpc], "https://c:4317/"),
        (
            vec![(ENDPOINT, "c:4317"), grpc, (INSECURE[1], "true")],
            "http://c:4317/",
        ),
        (
            vec![(ENDPOINT, "https://c:4317"), grpc, (INSECURE[1], "true")],
            "https://c:4317/",
        ),
        (vec![(EXPORTER, "otlp"), grpc], "http://localhost:4317/"),
    ] {
        assert_eq!(target(&variables).unwrap().1, url, "{variables:?}");
    }
}

#[test]
fn sampler_variables_set_the_command_and_record_ratios() {
    let sampling = |variables: &[(&str, &str)]| {
        let Sampling {
            ratio,
            follows_parent,
            record_ratio,
        } = read(variables).unwrap().sampling;
        (ratio, follows_parent, record_ratio)
    };
    assert_eq!(sampling(&[]), (1.0, true, 0.001));
    assert_eq!(sampling(&[(SAMPLER, "always_on")]), (1.0, false, 1.0));
    assert_eq!(sampling(&[(SAMPLER, "parentbased_always_off")]), (0.0, true, 0.0));
    let ratio = |argument| {
        [
            (SAMPLER, "parentbased_traceidratio"),
            (SAMPLER_ARGUMENT, argument),
        ]
    };
    assert_eq!(sampling(&ratio("0.25")), (0.25, true, 0.25));
    assert_eq!(sampling(&ratio("")), (1.0, true, 1.0));
    assert_eq!(sampling(&ratio("10%")), sampling(&[]), "not all records");
}

#[test]
fn headers_and_attributes_are_decoded_and_headers_are_never_shown() {
    let settings = read(&[
        (ENDPOINT, "http://c:1"),
        (HEADERS[1], "api-key=hush%2Chush, x=1"),
        (RESOURCE_ATTRIBUTES, "service.name=other,team=a%20b"),
        (SERVICE_NAME, "mine"),
    ])
    .unwrap();

    let shown = format!("{settings:?}");
    assert!(!shown.contains("hush"), "{shown}");

    let headers = settings.target.unwrap().headers;
    assert_eq!(
        (headers["api-key"].as_bytes(), headers["x"].as_bytes()),
        (&b"hush,hush"[..], &b"1"[..])
    );

    let attribute = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    let other = attribute("service.name", "other");
    let team = attribute("team", "a b");
    assert_eq!(
        settings.attributes,
        [other, team, attribute("service.name", "mine")]
    );
}

#[test]
fn invalid_variable_value_is_ignored_with_a_warning() {
    let endpoint = (ENDPOINT, "http://c:1");
    for (variables, message) in [
        (
            vec![(EXPORTER, "zipkin")],
            "the variable `OTEL_TRACES_EXPORTER` is `zipkin`, but it must be `otlp` or `none`",
        ),
        (
            vec![(TRACES_ENDPOINT, "http://c:1"), (PROTOCOL[0], "http/json")],
            "the variable `OTEL_EXPORTER_OTLP_TRACES_PROTOCOL` is `http/json`, but it must be `grpc` or `http/protobuf`",
        ),
        (
            vec![(SAMPLER, "traceidratio"), (SAMPLER_ARGUMENT, "10%")],
            "the variable `OTEL_TRACES_SAMPLER_ARG` is `10%`, but it must be a number from 0 to 1, for example `0.05`",
        ),
        (
            vec![(PROPAGATORS, "tracecontext,b3")],
            "the variable `OTEL_PROPAGATORS` is `b3`, but it must be `tracecontext`, `baggage` or `none`",
        ),
    ] {
        assert_eq!(ignored(&variables), [message]);
    }

    let usual = read(&[endpoint]).unwrap();
    for (name, value) in [
        (EXPORTER, "console"),
        (PROTOCOL[1], "http/json"),
        (DISABLED, "yes"),
        (SAMPLER, "xray"),
        (PROPAGATORS, "jaeger"),
        (TIMEOUT[1], "10s"),
        (TIMEOUT[1], "0"),
        (METRICS_INTERVAL, "5s"),
        (QUEUE, "0"),
        (COMPRESSION[1], "zstd"),
        (RESOURCE_ATTRIBUTES, "a"),
    ] {
        let mut settings = read(&[endpoint, (name, value)]).unwrap();
        let ignored = std::mem::take(&mut settings.ignored);
        assert_eq!(settings, usual, "{name}");
        assert!(
            ignored.len() == 1 && ignored[0].to_string().contains(name),
            "{ignored:?}"
        );
    }
}

#[test]
fn invalid_endpoint_url_is_rejected() {
    assert_eq!(
        read(&[(ENDPOINT, "collector:4317")]).unwrap_err().to_string(),
        "the variable `OTEL_EXPORTER_OTLP_ENDPOINT` is not a valid URL: write `http://HOST:PORT` or \
         `https://HOST:PORT`"
    );
}

#[test]
fn settings_errors_do_not_leak_secrets() {
    for (name, value) in [
        (ENDPOINT, "http://me:hush@c:1"),
        (ENDPOINT, "http://me:hush@c:99999"),
        (HEADERS[1], "hush"),
        (HEADERS[1], "key=hush%0A"),
        (HEADERS[0], "key=%FFhush"),
    ] {
        let refused = read(&[(TRACES_ENDPOINT, ""), (EXPORTER, "otlp"), (name, value)]).unwrap_err();
        assert!(!refused.to_string().contains("hush"), "{refused}");
    }
}

#[test]
fn metrics_variables_fall_back_to_the_generic_otlp_variables() {
    let metrics = |variables: &[(&str, &str)]| {
        let (target, interval) = read(variables).unwrap().metrics?;
        Some((target.protocol, target.url.to_string(), interval.as_secs()))
    };
    assert_eq!(metrics(&[(TRACES_ENDPOINT, "http://t:1")]), None);
    let endpoint = (ENDPOINT, "http://c:4318");
    let over_http = |url: &str, seconds| Some((Protocol::Http, url.to_owned(), seconds));
    assert_eq!(metrics(&[endpoint]), over_http("http://c:4318/v1/metrics", 60));
    assert_eq!(metrics(&[endpoint, (METRICS.exporter, "prometheus")]), None);
    let interval = (METRICS_INTERVAL, "5000");
    let own = (METRICS.endpoint, "http://m:1/x");
    assert_eq!(metrics(&[endpoint, own, interval]), over_http("http://m:1/x", 5));
}

#[test]
fn enum_variable_values_are_case_insensitive() {
    let endpoint = (ENDPOINT, "http://c:1");
    assert_eq!(target(&[endpoint, (EXPORTER, "NONE")]), None);
    assert_eq!(
        target(&[endpoint, (PROTOCOL[1], "GRPC")]).unwrap().0,
        Protocol::Grpc
    );
    let others = [
        endpoint,
        (SAMPLER, "ALWAYS_OFF"),
        (COMPRESSION[1], "GZip"),
        (PROPAGATORS, "TraceContext"),
    ];
    assert_eq!(ignored(&others), [""; 0]);
}

#[test]
fn ignored_client_certificate_gets_a_warning() {
    let told = ignored(&[(ENDPOINT, "https://c:1"), (CLIENT_CERTIFICATES[0], "me.pem")]);
    assert!(
        told.len() == 1 && told[0].contains(CLIENT_CERTIFICATES[0]),
        "{told:?}"
    );
}
