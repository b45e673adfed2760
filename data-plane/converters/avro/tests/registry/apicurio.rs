//! Tests of Apicurio 2's formats. The expected artifacts, bytes and headers are those of its converters 2.6.13.

use bytes::Bytes;
use serde_json::{Value as Json, json};
use towpath_builtins::converters::JsonConverter;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, Converter, ConverterRole, ErrorKind, RawHeader, Result, SchemaAndValue};
use towpath_schema_registry::testing::{self, new_topic};
use towpath_testkit::{Service, Services};

const AVRO: &str = "io.apicurio.registry.utils.converter.AvroConverter";
const EXT_JSON: &str = "io.apicurio.registry.utils.converter.ExtJsonConverter";
const REGISTER: (&str, &str) = ("auto-register", "true");
const LINE: &str = r#"{"schema":{"type":"struct","name":"Line","fields":[{"field":"line","type":"string"}]},
    "payload":{"line":"one"}}"#;

struct Registry {
    _services: Services,
    url: String,
}

impl Registry {
    async fn start() -> Self {
        let services = Services::require(&[Service::Apicurio]).await.unwrap();
        Self {
            url: services
                .schema_registry_url()
                .replace("/apis/ccompat/v7", "/apis/registry/v2"),
            _services: services,
        }
    }

    /// `keys` are without the prefix `apicurio.registry.`.
    fn converter(&self, class: &str, keys: &[(&str, &str)]) -> Box<dyn Converter> {
        let keys = [&[("url", self.url.as_str()), ("retry-count", "0")][..], keys].concat();
        let names: Vec<_> = keys
            .iter()
            .map(|(key, _)| format!("apicurio.registry.{key}"))
            .collect();
        let mut config: Vec<_> = names
            .iter()
            .zip(keys)
            .map(|(name, (_, value))| (name.as_str(), value))
            .collect();
        // The expected messages are those of the Java converters.
        config.extend([
            ("ignore.default.for.nullables", "false"),
            ("replace.null.with.default", "true"),
        ]);
        let mut converter = testing::converter(&towpath_avro::plugins(), class, &config).unwrap();
        converter
            .create_delegates(&|_, config, role| Ok(Box::new(JsonConverter::new(config, role)?)))
            .unwrap();
        converter
    }

    /// Returns the text and the metadata of the latest version of a topic's artifact.
    async fn latest(&self, topic: &str) -> (String, Json) {
        let get = async |path: &str| {
            let url = format!("{}/groups/default/artifacts/{topic}-value{path}", self.url);
            client().get(url).send().await.unwrap().text().await.unwrap()
        };
        (get("").await, serde_json::from_str(&get("/meta").await).unwrap())
    }

    /// Registers an Avro schema that refers to version 1 of other artifacts, and returns its global ID.
    async fn register(&self, artifact: &str, schema: &Json, references: &[(&str, &str)]) -> i64 {
        let reference =
            |(name, artifact): &(&str, &str)| json!({"name": name, "artifactId": artifact, "version": "1"});
        let references: Vec<_> = references.iter().map(reference).collect();
        let request = client()
            .post(format!("{}/groups/default/artifacts", self.url))
            .header("Content-Type", "application/create.extended+json")
            .header("X-Registry-ArtifactId", artifact)
            .header("X-Registry-ArtifactType", "AVRO")
            .body(json!({"content": schema.to_string(), "references": references}).to_string());
        let response = request.send().await.unwrap().text().await.unwrap();
        let version: Json = serde_json::from_str(&response).unwrap();
        version["globalId"].as_i64().expect(&response)
    }
}

fn client() -> reqwest::Client {
    towpath_testkit::http::client_builder()
        .no_proxy()
        .build()
        .unwrap()
}

fn parse(envelope: &str) -> SchemaAndValue {
    let mut json = JsonConverter::new(&ConfigMap::new(), ConverterRole::Value).unwrap();
    json.to_connect("", Some(&envelope.to_owned().into())).unwrap()
}

fn payload(record: &SchemaAndValue) -> Bytes {
    let config = [("schemas.enable", "false"), ("replace.null.with.default", "true")];
    let mut json = JsonConverter::new(&config.into_iter().collect(), ConverterRole::Value).unwrap();
    json.from_connect("", record.schema.as_ref(), &record.value)
        .unwrap()
        .unwrap()
}

fn id_headers(name: &str, id: i64) -> Vec<RawHeader> {
    vec![
        (
            format!("apicurio.value.{name}").into(),
            Some(id.to_be_bytes().to_vec().into()),
        ),
        (
            "apicurio.value.encoding".into(),
            Some(Bytes::from_static(b"BINARY")),
        ),
    ]
}

/// Runs a conversion again after its registry lookup, as the runtime does.
async fn convert<T>(
    converter: &mut dyn Converter,
    run: impl Fn(&mut dyn Converter) -> Result<T>,
) -> Result<T> {
    let first = run(converter);
    let Some(lookup) = converter.lookup() else {
        return first;
    };
    lookup.await?;
    run(converter)
}

async fn write(
    converter: &mut dyn Converter,
    topic: &str,
    record: &SchemaAndValue,
) -> Result<(Vec<RawHeader>, Bytes)> {
    convert(converter, |converter| {
        let mut headers = Vec::new();
        let bytes = converter.from_connect_with_headers(
            topic,
            &mut headers,
            record.schema.as_ref(),
            &record.value,
        )?;
        Ok((headers, bytes.unwrap()))
    })
    .await
}

async fn read(
    converter: &mut dyn Converter,
    topic: &str,
    message: &(Vec<RawHeader>, Bytes),
) -> Result<SchemaAndValue> {
    convert(converter, |converter| {
        converter.to_connect_with_headers(topic, &message.0, Some(&message.1))
    })
    .await
}

#[tokio::test]
async fn apicurio_2_artifacts_and_messages_match_the_java_converters() {
    let registry = Registry::start().await;
    let keys = [REGISTER, ("find-latest", "true")];
    for line in include_str!("../../testdata/apicurio-2.tsv").lines().skip(1) {
        let [input, avro_schema, avro, json_schema, json] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let record = parse(input);
        for (class, artifact_type, schema) in
            [(AVRO, "AVRO", avro_schema), (EXT_JSON, "KCONNECT", json_schema)]
        {
            let topic = new_topic("apicurio-2");
            let message = write(&mut *registry.converter(class, &keys), &topic, &record)
                .await
                .unwrap();
            let (text, version) = registry.latest(&topic).await;
            assert_eq!(
                (text.as_str(), version["type"].as_str()),
                (schema, Some(artifact_type))
            );
            let id = version["globalId"].as_i64().unwrap();
            let expected = if class == AVRO {
                let byte = |at| u8::from_str_radix(avro.get(at..at + 2).unwrap(), 16).unwrap();
                (
                    id_headers("globalId", id),
                    (0..avro.len()).step_by(2).map(byte).collect::<Bytes>(),
                )
            } else {
                (Vec::new(), json.replacen("ID", &id.to_string(), 1).into())
            };
            assert_eq!(message, expected);

            let mut other = registry.converter(class, &[]);
            assert_eq!(
                payload(&read(&mut *other, &topic, &message).await.unwrap()),
                payload(&record)
            );
            assert_eq!(write(&mut *other, &topic, &record).await.unwrap(), expected);
        }
    }
}

#[tokio::test]
async fn apicurio_2_keys_select_the_kind_size_and_place_of_the_id() {
    let registry = Registry::start().await;
    let record = parse(LINE);
    let mut writer = registry.converter(AVRO, &[REGISTER]);
    // Each artifact gets a new global ID for the same content, so the IDs differ by the second attempt.
    let (topic, global, content) = loop {
        let topic = new_topic("ids");
        write(&mut *writer, &topic, &record).await.unwrap();
        let (_, version) = registry.latest(&topic).await;
        let [global, content] = ["globalId", "contentId"].map(|name| version[name].as_i64().unwrap());
        if global != content {
            break (topic, global, content);
        }
    };
    let prefixed = |id: i64, size: usize| {
        let parts: [&[u8]; 3] = [&[0], &id.to_be_bytes()[8 - size..], b"\x06one"];
        (Vec::<RawHeader>::new(), Bytes::from(parts.concat()))
    };
    let (no_headers, by_content) = (("headers.enabled", "false"), ("use-id", "contentId"));
    let four_bytes = ("id-handler", "io.apicurio.registry.serde.Legacy4ByteIdHandler");
    let in_header = (id_headers("contentId", content), Bytes::from_static(b"\x06one"));
    for (keys, expected) in [
        (vec![by_content], in_header.clone()),
        (vec![no_headers, ("find-latest", "true")], prefixed(global, 8)),
        (vec![no_headers, by_content], prefixed(content, 8)),
        (vec![no_headers, ("as-confluent", "true")], prefixed(global, 4)),
        (vec![no_headers, by_content, four_bytes], prefixed(content, 4)),
    ] {
        let mut converter = registry.converter(AVRO, &keys);
        assert_eq!(
            write(&mut *converter, &topic, &record).await.unwrap(),
            expected,
            "{keys:?}"
        );
        assert_eq!(
            payload(&read(&mut *converter, &topic, &expected).await.unwrap()),
            payload(&record)
        );
    }
    for message in [in_header, prefixed(global, 8)] {
        assert_eq!(
            payload(&read(&mut *writer, &topic, &message).await.unwrap()),
            payload(&record)
        );
    }
    let without_headers = testing::write(&mut *writer, &topic, record.schema.as_ref(), &record.value).await;
    assert_eq!(without_headers.unwrap(), Some(prefixed(global, 8).1));

    let (topic, version_3) = (new_topic("json-3"), registry.url.replace("/v2", "/v3"));
    let mut json = registry.converter(EXT_JSON, &[REGISTER, ("url", version_3.as_str())]);
    let message = write(&mut *json, &topic, &record).await.unwrap();
    let content = registry.latest(&topic).await.1["contentId"].clone();
    assert_eq!(
        message.1,
        json!({"schemaId": content, "payload": {"line": "one"}}).to_string()
    );
    assert_eq!(
        read(&mut *json, &topic, &message).await.unwrap().schema,
        record.schema
    );
}

#[tokio::test]
async fn apicurio_bare_url_and_confluent_format_keys_write_the_bytes_of_version_3() {
    let registry = Registry::start().await;
    let topic = new_topic("unchanged");
    let record = parse(&LINE.replacen(r#""name""#, r#""optional":true,"name""#, 1));
    let version_3 = registry.url.replace("/v2", "/v3");
    let mut converter = registry.converter(AVRO, &[REGISTER, ("url", version_3.as_str())]);
    let expected = write(&mut *converter, &topic, &record).await.unwrap();
    // The first byte selects the record in the union with null.
    assert_eq!(expected.1.slice(5..), b"\x02\x06one"[..]);

    let bare = registry.url.replace("/apis/registry/v2", "");
    let explicit = [
        REGISTER,
        ("headers.enabled", "false"),
        ("use-id", "contentId"),
        ("as-confluent", "true"),
    ];
    for keys in [&[REGISTER, ("url", bare.as_str())][..], &explicit] {
        let written = write(&mut *registry.converter(AVRO, keys), &topic, &record).await;
        assert_eq!(written.unwrap(), expected, "{keys:?}");
    }
}

#[tokio::test]
async fn apicurio_2_sink_resolves_nested_references() {
    let registry = Registry::start().await;
    let [city, address, topic] = ["city", "address", "references"].map(new_topic);
    let record = |name: &str, fields: Json| json!({"type": "record", "name": name, "fields": fields});
    let schema = record("City", json!([{"name": "name", "type": "string"}]));
    registry.register(&city, &schema, &[]).await;
    let schema = record("Address", json!([{"name": "city", "type": "City"}]));
    registry
        .register(&address, &schema, &[("City", city.as_str())])
        .await;
    let schema = record(
        "Person",
        json!([{"name": "home", "type": "Address"}, {"name": "born", "type": "City"}]),
    );
    let references = [("Address", address.as_str()), ("City", city.as_str())];
    let id = registry
        .register(&format!("{topic}-value"), &schema, &references)
        .await;

    let message = (id_headers("globalId", id), Bytes::from_static(b"\x02a\x02b"));
    let person = read(&mut *registry.converter(AVRO, &[]), &topic, &message)
        .await
        .unwrap();
    assert_eq!(
        payload(&person),
        r#"{"home":{"city":{"name":"a"}},"born":{"name":"b"}}"#
    );
}

#[tokio::test]
async fn apicurio_2_unknown_id_is_a_bad_record_but_a_missing_artifact_fails_the_task() {
    let registry = Registry::start().await;
    let topic = new_topic("missing");
    let avro = (
        id_headers("globalId", 2_000_000_000),
        Bytes::from_static(b"\x06one"),
    );
    let json = (
        Vec::new(),
        Bytes::from_static(br#"{"payload":1,"schemaId":2000000000}"#),
    );
    for (class, message) in [(AVRO, avro), (EXT_JSON, json)] {
        let mut converter = registry.converter(class, &[]);
        let error = read(&mut *converter, &topic, &message).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Data);
        assert!(
            Chain(&error).to_string().contains("global ID 2000000000"),
            "{}",
            Chain(&error)
        );

        let text = (Vec::new(), Bytes::from_static(br#"{"schemaId":"private"}"#));
        let error = read(&mut *converter, &topic, &text).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Data);
        assert!(!Chain(&error).to_string().contains("private"));

        let error = write(&mut *converter, &topic, &parse(LINE)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Config);
        assert!(Chain(&error).to_string().contains(&format!("{topic}-value")));
    }
}
