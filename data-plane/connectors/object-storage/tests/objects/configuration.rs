//! Conformance, and which configurations are accepted.

use serde_json::json;
use towpath_testkit::conformance;
use towpath_testkit::objects::Store;

use crate::harness::{STORES, Sink};

#[tokio::test]
async fn sinks_pass_the_conformance_suite() {
    let template = "{{topic}}-{{partition}}-{{start_offset}}.json.gz";
    let mut sinks =
        vec![Sink::aiven(template, "format.output.type=jsonl format.output.envelope=false").await];
    for store in STORES {
        sinks.push(Sink::new(store, "flush.size=5").await);
    }
    for sink in sinks {
        let written = async || {
            let objects = sink.directory.read(Some("n")).await.unwrap();
            let rows = objects
                .values()
                .flat_map(|object| object["rows"].as_array().unwrap());
            rows.map(|n| n.as_i64().unwrap()).collect()
        };
        let plugin = sink.plugin();
        conformance::sink(&plugin, &sink.config, written)
            .await
            .expect(plugin.class);
    }
}

/// No task is started, so nothing is sent and no credentials are looked up.
#[tokio::test]
async fn typical_configurations_are_accepted() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let login =
        json!({"type": "authorized_user", "client_id": "a", "client_secret": "b", "refresh_token": "c"});
    std::fs::write(&file, login.to_string()).unwrap();
    let lines = include_str!("configurations.jsonl").replace("KEY_FILE", file.path().to_str().unwrap());
    let undefined = conformance::examples(towpath_object_storage::plugins(), &lines);
    assert_eq!(undefined.await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn validation_names_the_key_but_not_its_value() {
    let timed = "partitioner.class=TimeBasedPartitioner partition.duration.ms=1 path.format=MMM timezone=UTC";
    // In each case, the error must be reported for the first key.
    for (store, keys) in [
        (Store::S3, "s3.acl.canned=hush"),
        (Store::S3, "avro.codec=bzip2 format.class=AvroFormat"),
        (Store::S3, "s3.compression.type=hush"),
        (Store::S3, "s3.bucket.name=a/hush"),
        (Store::S3, "store.url=ftp://store.invalid/hush"),
        (Store::S3, "aws.access.key.id="),
        (Store::S3, "s3.ssea.name= s3.sse.customer.key=hush"),
        (Store::S3, "s3.sse.customer.key=hush! s3.ssea.name=AES256"),
        (Store::S3, "partitioner.class=com.example.DailyPartitioner"),
        (Store::S3, "path.format=year=YYYY"),
        (Store::S3, "locale=fr-FR"),
        (Store::S3, "timezone=Mars"),
        (Store::S3, "topics.dir=a/../b"),
        (Store::S3, "store.kafka.keys=false behavior.on.null.values=write"),
        (Store::GcsOnMinio, "gcs.credentials.json=\"hush\""),
        (Store::Azure, "azblob.account.key=hush!"),
    ] {
        let sink = Sink::new(store, timed).await.with(keys);
        let problems = conformance::validate(&sink.plugin(), &sink.config).await;
        assert!(
            matches!(&problems[..], [(key, text)] if keys.starts_with(key) && !text.contains("hush")),
            "{keys}: {problems:?}"
        );
    }
}

/// The keys of all three Confluent sinks.
const CONFLUENT_KEYS: &str = "
    format.class flush.size rotate.interval.ms rotate.schedule.interval.ms schemas.cache.config enhanced.avro.schema.support
    connect.meta.data retry.backoff.ms shutdown.timeout.ms filename.offset.zero.pad.width avro.codec parquet.codec
    allow.optional.map.keys schema.compatibility storage.class store.url topics.dir directory.delim file.delim
    partitioner.class partition.field.name partition.duration.ms path.format locale timezone timestamp.extractor
    timestamp.field format.bytearray.extension format.bytearray.separator behavior.on.null.values max.write.duration.ms
    enable.conditional.writes max.files.scan.limit partitioner.max.open.files rotate.file.on.partition.change";
const S3_KEYS: &str = "
    s3.bucket.name s3.object.tagging s3.object.tagging.key.value.pairs s3.object.behavior.on.tagging.error s3.ssea.name
    s3.sse.customer.key s3.sse.kms.key.id s3.part.size s3.wan.mode s3.credentials.provider.class aws.access.key.id
    aws.secret.access.key s3.region s3.acl.canned s3.compression.type s3.send.digest s3.compression.level s3.part.retries
    s3.proxy.url s3.proxy.user s3.proxy.password s3.http.send.expect.continue report.null.values.to.dlq s3.retry.backoff.ms
    s3.path.style.access.enabled json.decimal.format store.kafka.keys store.kafka.headers keys.format.class
    headers.format.class s3.elastic.buffer.enable s3.elastic.buffer.init.capacity tombstone.encoded.partition
    s3.schema.partition.affix.type s3.credentials.provider.sts.role.arn s3.credentials.provider.sts.role.session.name
    s3.credentials.provider.sts.role.external.id s3.credentials.provider.sts.region";
const GCS_KEYS: &str = "
    gcs.bucket.name gcs.part.size gcs.part.retries gcs.parts.prefix gcs.retry.backoff.ms gcs.credentials.path
    gcs.credentials.json gcs.credentials.provider.class gcs.compression.type";
const AZURE_KEYS: &str = "
    az.compression.type azblob.account.name azblob.account.key credentials.provider.class azblob.container.name
    azblob.block.size azblob.retry.type azblob.retry.retries azblob.connection.timeout.ms azblob.retry.backoff.ms
    azblob.retry.max.backoff.ms azblob.retry.secondary.host azblob.proxy.url azblob.proxy.user azblob.proxy.password
    azblob.write.timeout.ms connect.azblob.useragent";
const AIVEN_KEYS: &str = "
    output_compression output_fields timestamp.timezone timestamp.source aws_access_key_id aws_secret_access_key
    aws_s3_bucket aws_s3_endpoint aws_s3_region aws_s3_prefix aws.access.key.id aws.secret.access.key
    aws.credentials.provider aws.s3.bucket.name aws.s3.sse.algorithm aws.s3.endpoint aws.s3.region aws.s3.part.size.bytes
    aws.s3.prefix aws.sts.role.arn aws.sts.role.external.id aws.sts.role.session.name aws.sts.role.session.duration
    aws.sts.config.endpoint aws.s3.backoff.delay.ms aws.s3.backoff.max.delay.ms aws.s3.backoff.max.retries
    aws.s3.fetch.page.size aws.s3.fetch.buffer.size file.compression.type file.max.records file.name.timestamp.timezone
    file.name.timestamp.source file.name.template file.prefix.template format.output.fields
    format.output.fields.value.encoding format.output.type format.output.envelope kafka.retry.backoff.ms";

#[test]
fn every_key_of_the_java_connectors_is_known() {
    let confluent = [S3_KEYS, GCS_KEYS, AZURE_KEYS].map(|own| [CONFLUENT_KEYS, own].concat());
    let keys = confluent.iter().map(String::as_str).chain([AIVEN_KEYS]);
    for (plugin, keys) in towpath_object_storage::plugins().iter().zip(keys) {
        conformance::original_keys(plugin, keys).expect(plugin.class);
    }
}

#[tokio::test]
async fn ineffective_or_unsupported_setting_gets_a_warning() {
    let default_provider =
        "gcs.credentials.provider.class=io.confluent.connect.gcs.auth.DefaultSinkCredentialsProvider";
    // Each case says whether the first key gets a warning, and whether that warning blocks a new connector.
    for (store, keys, expected) in [
        (Store::S3, "s3.region=us-east-1", None),
        (Store::S3, "rotate.interval.ms=1000", Some(false)),
        (Store::S3, "avro.codec=snappy", Some(false)),
        (Store::S3, "topics.dir=/raw/kafka/", Some(false)),
        (Store::S3, "max.files.scan.limit=5", Some(false)),
        (
            Store::S3,
            "s3.credentials.provider.sts.region=eu-west-1",
            Some(false),
        ),
        (Store::GcsOnMinio, default_provider, None),
        (
            Store::GcsOnMinio,
            "gcs.credentials.provider.class=com.example.Vault",
            Some(true),
        ),
        (
            Store::Azure,
            "credentials.provider.class=com.example.Vault",
            Some(true),
        ),
    ] {
        let sink = Sink::new(store, keys).await;
        let warnings = (sink.plugin().config_def)().warnings(&sink.config);
        let found = warnings
            .iter()
            .map(|warning| (warning.key.as_str(), warning.is_blocking));
        let expected = expected.map(|is_blocking| (keys.split('=').next().unwrap(), is_blocking));
        assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{keys}");
        // Warnings do not keep an existing connector from starting.
        sink.start().await;
    }
}
