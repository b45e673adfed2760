//! Decides whether one key or value has the format that a connector's converter reads or writes.

use serde_json::Value as Json;
use towpath_connect::{ConnectorError, ConverterRole, Result};
use towpath_kafka_api::ConsumedRecord;

use crate::answers::records::Subject;
use crate::answers::records::shown::{Decoder, serialized};

const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";
const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
const APICURIO: &str = "io.apicurio.registry.utils.converter.AvroConverter";
const CONFLUENT_PACKAGE: &str = "io.confluent.connect.";

/// # Errors
/// `Data` if the format differs. Any other kind means that the check was not possible.
pub(super) fn check(
    subject: &Subject<'_>,
    decoder: &mut Decoder,
    record: &ConsumedRecord,
    role: ConverterRole,
) -> Result<()> {
    let read = decoder.read(record, role)?;

    let side = role.name();
    // Also check the written format if the connector inherits the worker's converter, whose settings may differ from
    // those of the worker that ran the connector before. Reading is not proof enough, because a converter can read
    // formats that it does not write.
    let is_inherited = subject.config.get(&format!("{side}.converter")).is_none();
    let Some(bytes) = serialized(record, role).filter(|_| is_inherited) else {
        return Ok(());
    };

    let worker = &subject.environment.plugins.worker;
    let setting = |name: &str| worker.get(&format!("{side}.converter.{name}")).map(str::trim);
    let is_source = !subject.is_sink;
    let (class, converter) = decoder.converter(role);

    let difference = match class {
        JSON if setting("schemas.enable").is_some_and(|value| value.eq_ignore_ascii_case("false")) => {
            is_envelope(bytes)
                .then_some("they have `schema` and `payload`, but the worker sets `schemas.enable=false`")
        }
        JSON if is_source && read.schema.is_some() => {
            let written = converter.from_connect(&record.topic, read.schema.as_ref(), &read.value)?;
            (written.as_deref().and_then(parse) != parse(bytes)).then_some(
                "they would be written differently; check the worker's `decimal.format` and `replace.null.with.default`",
            )
        }
        STRING if bytes.first() == Some(&0) && setting("converter.encoding").is_none() => {
            Some("they are binary, but the worker's default is StringConverter")
        }
        STRING if is_source && is_envelope(bytes) => {
            Some("they have `schema` and `payload`, but the worker's default is StringConverter")
        }
        STRING if is_source => {
            let written = converter.from_connect(&record.topic, read.schema.as_ref(), &read.value)?;
            (written.as_ref() != Some(bytes))
                .then_some("they are not text in the worker's `converter.encoding`")
        }
        APICURIO if is_source => {
            let has_header = |name: &str| record.headers.iter().any(|(other, _)| **other == *name);
            apicurio_id_header(setting)
                .is_some_and(|id| !has_header(&format!("apicurio.{side}.{id}")))
                .then_some("the worker's Apicurio converter would put their schema ID in a header that they do not have")
        }
        _ if is_source && class.starts_with(CONFLUENT_PACKAGE) => {
            let header = format!("__{side}_schema_id");
            let has_header = record.headers.iter().any(|(name, _)| **name == *header);
            let writes_header = setting(&format!("{side}.schema.id.serializer"))
                .is_some_and(|class| class.ends_with("HeaderSchemaIdSerializer"));
            (has_header != writes_header)
                .then_some("the worker's `schema.id.serializer` would put their schema ID in another place")
        }
        _ => None,
    };

    difference.map_or(Ok(()), |difference| Err(ConnectorError::data(difference)))
}

/// Returns the last part of the name of the ID header that Apicurio's converter writes, or `None` if it writes a prefix.
/// Only Apicurio 2 writes headers, and it also reads messages that have a prefix or the other header.
fn apicurio_id_header<'a>(setting: impl Fn(&str) -> Option<&'a str>) -> Option<&'static str> {
    let get = |name: &str| setting(&format!("apicurio.registry.{name}")).unwrap_or_default();
    let is_version_2 =
        get("url").contains("/apis/registry/v2") && !get("id-handler").ends_with(".Default4ByteIdHandler");
    if !is_version_2 || get("headers.enabled").eq_ignore_ascii_case("false") {
        return None;
    }
    Some(if get("use-id").eq_ignore_ascii_case("contentId") {
        "contentId"
    } else {
        "globalId"
    })
}

fn parse(bytes: &[u8]) -> Option<Json> {
    serde_json::from_slice(bytes).ok()
}

/// Whether `JsonConverter` with `schemas.enable=true` could have written these bytes.
fn is_envelope(bytes: &[u8]) -> bool {
    matches!(parse(bytes), Some(Json::Object(members))
        if members.len() == 2 && members.contains_key("schema") && members.contains_key("payload"))
}
