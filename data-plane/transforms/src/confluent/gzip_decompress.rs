//! GzipDecompress: replaces a key or value of gzip bytes with the decompressed bytes.

use std::io::Read;

use flate2::read::MultiGzDecoder;
use towpath_builtins::transforms::Side;
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{ConnectRecord, ConnectorError, Result, Value};

/// The limit on the decompressed size. Gzip expands up to a thousandfold, which could exhaust the worker's memory.
const MAX_MB: usize = 64;

#[derive(Debug)]
pub(super) struct GzipDecompress(pub(super) Side);

impl Transform for GzipDecompress {
    fn apply(&mut self, mut record: ConnectRecord, _origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        let (name, value) = match self.0 {
            Side::Key => ("key", &mut record.key),
            Side::Value => ("value", &mut record.value),
        };
        match value {
            Value::Null => {}
            Value::Bytes(bytes) => *bytes = decompress(name, bytes)?.into(),
            other => {
                return Err(ConnectorError::data(format!(
                    "GzipDecompress needs bytes, but the {name} is a {}; set `{name}.converter` to ByteArrayConverter",
                    other.java_class()
                )));
            }
        }
        Ok(Some(record))
    }
}

fn decompress(name: &str, compressed: &[u8]) -> Result<Vec<u8>> {
    let limit = MAX_MB << 20;
    let mut out = Vec::new();
    MultiGzDecoder::new(compressed)
        .take(limit as u64 + 1)
        .read_to_end(&mut out)
        .map_err(|cause| {
            ConnectorError::data(format!("the {name} is not valid gzip data")).with_source(cause)
        })?;

    if out.len() > limit {
        return Err(ConnectorError::data(format!(
            "the {name} is larger than {MAX_MB} MB when decompressed; send smaller records"
        )));
    }
    Ok(out)
}
