//! Converts between the typed offsets of the gRPC API and the JSON that the state and the workers use.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Number, Value, json};
use towpath_types::ConnectorKind;
use towpath_wire::v1;
use towpath_wire::v1::offset_value::Kind;

use crate::error::ApiError;

#[derive(Deserialize)]
struct SinkPartition {
    kafka_topic: String,
    kafka_partition: i32,
}

#[derive(Deserialize)]
struct SinkPosition {
    kafka_offset: i64,
}

/// Builds the response to a request that set `typed`.
pub(super) fn response(
    kind: ConnectorKind,
    offsets: &[v1::Offset],
) -> Result<v1::GetOffsetsResponse, ApiError> {
    let mut response = v1::GetOffsetsResponse::default();
    let internal = |error: serde_json::Error| ApiError::Internal(Box::new(error));
    for offset in offsets {
        if kind == ConnectorKind::Sink {
            response.sink_offsets.push(sink_offset(offset).map_err(internal)?);
        } else {
            response
                .source_offsets
                .push(source_offset(offset).map_err(internal)?);
        }
    }
    Ok(response)
}

/// Converts the typed offsets of a request to JSON. They must match the kind of the connector, which would otherwise
/// store a sink's offsets as source offsets.
pub(super) fn changes(
    kind: ConnectorKind,
    request: v1::AlterOffsetsRequest,
) -> Result<Vec<v1::Offset>, ApiError> {
    let is_sink = kind == ConnectorKind::Sink;
    let (field, has_other_kind) = if is_sink {
        ("sink", !request.source_offsets.is_empty())
    } else {
        ("source", !request.sink_offsets.is_empty())
    };
    if has_other_kind || !request.offsets.is_empty() {
        return Err(invalid(format!(
            "Connector {} is a {field}: set either `{field}_offsets` or `offsets`, and no other list of offsets",
            request.name
        )));
    }
    if is_sink {
        Ok(request.sink_offsets.iter().map(sink_json).collect())
    } else {
        request.source_offsets.into_iter().map(source_json).collect()
    }
}

fn sink_offset(offset: &v1::Offset) -> Result<v1::SinkOffset, serde_json::Error> {
    let partition: SinkPartition = serde_json::from_str(&offset.partition_json)?;
    let position: Option<SinkPosition> =
        serde_json::from_str(offset.offset_json.as_deref().unwrap_or("null"))?;
    Ok(v1::SinkOffset {
        topic: partition.kafka_topic,
        partition: partition.kafka_partition,
        offset: position.map(|position| position.kafka_offset),
    })
}

fn source_offset(offset: &v1::Offset) -> Result<v1::SourceOffset, serde_json::Error> {
    Ok(v1::SourceOffset {
        partition: fields(&offset.partition_json)?,
        offset: fields(offset.offset_json.as_deref().unwrap_or("null"))?,
    })
}

fn fields(json: &str) -> Result<Option<v1::OffsetFields>, serde_json::Error> {
    let members: Option<BTreeMap<String, Value>> = serde_json::from_str(json)?;
    Ok(members.map(|members| v1::OffsetFields {
        fields: members
            .into_iter()
            .map(|(name, value)| (name, v1::OffsetValue { kind: kind_of(value) }))
            .collect(),
    }))
}

fn kind_of(value: Value) -> Option<Kind> {
    match value {
        Value::Null => None,
        Value::Bool(flag) => Some(Kind::BoolValue(flag)),
        Value::Number(number) => number
            .as_i64()
            .map(Kind::IntValue)
            .or_else(|| number.as_f64().map(Kind::DoubleValue)),
        Value::String(text) => Some(Kind::StringValue(text)),
        // Pass a nested value as JSON text. This is only a fallback, because workers commit only primitive values.
        nested @ (Value::Array(_) | Value::Object(_)) => Some(Kind::StringValue(nested.to_string())),
    }
}

fn sink_json(offset: &v1::SinkOffset) -> v1::Offset {
    v1::Offset {
        partition_json: json!({"kafka_partition": offset.partition, "kafka_topic": offset.topic}).to_string(),
        offset_json: offset
            .offset
            .map(|next| json!({"kafka_offset": next}).to_string()),
    }
}

fn source_json(offset: v1::SourceOffset) -> Result<v1::Offset, ApiError> {
    let partition = offset.partition.map(fields_json).transpose()?;
    Ok(v1::Offset {
        partition_json: partition.unwrap_or_else(|| "null".to_owned()),
        offset_json: offset.offset.map(fields_json).transpose()?,
    })
}

/// Converts offset fields to JSON, sorted by name, because a protobuf map has no order and equal requests should store
/// equal text.
fn fields_json(message: v1::OffsetFields) -> Result<String, ApiError> {
    let mut members = Map::new();
    for (name, field) in message.fields.into_iter().collect::<BTreeMap<_, _>>() {
        let value = match field.kind {
            None => Value::Null,
            Some(Kind::BoolValue(flag)) => Value::Bool(flag),
            Some(Kind::IntValue(number)) => Value::from(number),
            Some(Kind::DoubleValue(number)) => Value::Number(Number::from_f64(number).ok_or_else(|| {
                invalid(format!(
                    "The offset field `{name}` is {number}, but it must be a finite number"
                ))
            })?),
            Some(Kind::StringValue(text)) => Value::String(text),
        };
        members.insert(name, value);
    }
    Ok(Value::Object(members).to_string())
}

fn invalid(message: String) -> ApiError {
    ApiError::Refused {
        status: StatusCode::BAD_REQUEST,
        message,
    }
}
