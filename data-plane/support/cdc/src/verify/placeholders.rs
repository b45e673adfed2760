//! The forms that `unavailable.value.placeholder` takes in events, depending on the column's type.

use bytes::Bytes;
use md5::{Digest as _, Md5};
use towpath_connect::{Map, Value};

use crate::modes::{BinaryMode, ValueModes};

pub(super) fn placeholders(modes: &ValueModes) -> Vec<Value> {
    let bytes: &Bytes = &modes.placeholder;
    let text = &*String::from_utf8_lossy(bytes);
    let mut forms = vec![
        Value::from(text),
        Value::Bytes(bytes.clone()),
        modes.binary.encode(bytes.clone()),
        // Bytes in JSON without a schema.
        BinaryMode::Base64.encode(bytes.clone()),
        // The two forms of an `hstore`.
        Value::Map(Map::from_entries(vec![(text.into(), text.into())])),
        Value::string(serde_json::json!({ text: text }).to_string()),
    ];
    let uuid = uuid::Builder::from_md5_bytes(Md5::digest(bytes).into()).into_uuid();
    let elements = forms.clone().into_iter().chain([Value::string(uuid.to_string())]);
    forms.extend(elements.map(|element| Value::Array(vec![element])));
    forms.push(Value::Array(
        bytes.iter().map(|byte| Value::Int8(byte.cast_signed())).collect(),
    ));
    forms
}
