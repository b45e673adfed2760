//! Apicurio's wire formats: the schema ID is in a header, or follows a zero byte at the start of the message.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{ConverterRole, RawHeader};

use super::{ApicurioFormat, ApicurioId, IdKind, IdSize};
use crate::subject::side;

const MAGIC_BYTE: u8 = 0;
const BINARY: &[u8] = b"BINARY";

const NO_ID: &str =
    "Unknown magic byte! The message has no Apicurio ID header and does not begin with a schema id";
const NO_PREFIX: &str = "Unknown magic byte! The message does not begin with a schema id; if the id is in a header, set \
    `apicurio.registry.headers.enabled=true`";
const TRUNCATED: &str = "the message ends within its schema id";
const NOT_EIGHT_BYTES: &str = "the message does not begin with an 8-byte schema id; if the id has 4 bytes, set \
    `apicurio.registry.as-confluent=true` and the producer's `apicurio.registry.use-id`";

/// Writes and reads the schema IDs of keys or of values.
#[derive(Debug)]
pub(crate) struct Framing {
    format: ApicurioFormat,
    global_id_header: Arc<str>,
    content_id_header: Arc<str>,
    encoding_header: Arc<str>,
}

impl Framing {
    pub(crate) fn new(format: ApicurioFormat, role: ConverterRole) -> Self {
        let header = |name: &str| format!("apicurio.{}.{name}", side(role)).into();
        Self {
            format,
            global_id_header: header("globalId"),
            content_id_header: header("contentId"),
            encoding_header: header("encoding"),
        }
    }

    pub(crate) fn id_kind(&self) -> IdKind {
        self.format.id_kind
    }

    /// Adds the headers or writes the prefix. Without `headers`, it always writes the prefix.
    pub(crate) fn write(&self, id: i32, headers: Option<&mut Vec<RawHeader>>, out: &mut Vec<u8>) {
        let long = i64::from(id).to_be_bytes();
        if let Some(headers) = headers.filter(|_| self.format.uses_headers) {
            let name = self.id_header(self.format.id_kind);
            headers.push((Arc::clone(name), Some(Bytes::copy_from_slice(&long))));
            headers.push((
                Arc::clone(&self.encoding_header),
                Some(Bytes::from_static(BINARY)),
            ));
            return;
        }
        out.push(MAGIC_BYTE);
        match self.format.id_size {
            IdSize::FourBytes => out.extend(id.to_be_bytes()),
            IdSize::EightBytes => out.extend(long),
        }
    }

    /// Returns a message's schema ID and the offset of its payload.
    ///
    /// # Errors
    /// A description of why the message has no valid ID.
    pub(crate) fn read(
        &self,
        headers: &[RawHeader],
        bytes: &[u8],
    ) -> Result<(ApicurioId, usize), &'static str> {
        if self.format.uses_headers
            && let Some(id) = self.read_headers(headers)?
        {
            return Ok((id, 0));
        }

        let Some((&MAGIC_BYTE, rest)) = bytes.split_first() else {
            return Err(if self.format.uses_headers {
                NO_ID
            } else {
                NO_PREFIX
            });
        };

        let (number, size) = match self.format.id_size {
            IdSize::FourBytes => (i32::from_be_bytes(*rest.first_chunk().ok_or(TRUNCATED)?), 4),
            IdSize::EightBytes => (read_long(rest).ok_or(NOT_EIGHT_BYTES)?, 8),
        };
        let kind = self.format.id_kind;
        Ok((ApicurioId { kind, number }, 1 + size))
    }

    /// Reads the schema ID from the headers. A header's name determines the kind of ID, regardless of the
    /// configuration. The content ID takes precedence.
    fn read_headers(&self, headers: &[RawHeader]) -> Result<Option<ApicurioId>, &'static str> {
        let last = |wanted: &str| {
            let (_, value) = headers.iter().rfind(|(name, _)| **name == *wanted)?;
            value.as_deref()
        };
        let with_value = |kind| Some((kind, last(self.id_header(kind))?));
        let Some((kind, value)) = with_value(IdKind::Content).or_else(|| with_value(IdKind::Global)) else {
            return Ok(None);
        };
        if last(&self.encoding_header).is_some_and(|encoding| encoding != BINARY) {
            return Err(
                "the message's encoding header is not BINARY, and other Avro encodings are not supported",
            );
        }
        let number = read_long(value).ok_or("the message's Apicurio ID header does not hold a schema id")?;
        Ok(Some(ApicurioId { kind, number }))
    }

    fn id_header(&self, kind: IdKind) -> &Arc<str> {
        match kind {
            IdKind::Global => &self.global_id_header,
            IdKind::Content => &self.content_id_header,
        }
    }
}

/// Reads an 8-byte ID. A registry counts its IDs from 1, so a number beyond 31 bits means that the bytes are not an ID.
fn read_long(bytes: &[u8]) -> Option<i32> {
    i64::from_be_bytes(*bytes.first_chunk()?).try_into().ok()
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    fn framing(id_kind: IdKind, id_size: IdSize, uses_headers: bool) -> Framing {
        let format = ApicurioFormat {
            artifact_type: "AVRO",
            id_kind,
            id_size,
            uses_headers,
        };
        Framing::new(format, ConverterRole::Key)
    }

    #[test]
    fn apicurio_ids_round_trip_and_damaged_messages_do_not_panic() {
        let mut random = SmallRng::seed_from_u64(48);
        for _ in 0..5_000 {
            let kind = [IdKind::Global, IdKind::Content][random.random_range(0..2)];
            let size = [IdSize::FourBytes, IdSize::EightBytes][random.random_range(0..2)];
            let framing = framing(kind, size, random.random());
            let number = random.random_range(0..=i32::MAX);
            let mut headers = Vec::new();
            let mut bytes = Vec::new();
            framing.write(
                number,
                random.random_bool(0.5).then_some(&mut headers),
                &mut bytes,
            );
            let start = bytes.len();
            bytes.extend(random.random::<[u8; 9]>());
            assert_eq!(
                framing.read(&headers, &bytes),
                Ok((ApicurioId { kind, number }, start))
            );

            bytes.truncate(random.random_range(0..12));
            for (_, value) in &mut headers {
                *value = value.take().filter(|_| random.random_bool(0.8));
                if let Some(value) = value {
                    value.truncate(random.random_range(0..12));
                }
            }
            if let Ok((_, start)) = framing.read(&headers, &bytes) {
                assert!(start <= bytes.len());
            }
        }
    }

    #[test]
    fn apicurio_message_in_another_format_is_rejected_with_the_key_to_set() {
        let defaults = framing(IdKind::Global, IdSize::EightBytes, true);
        let error = defaults.read(&[], b"\0\0\0\0\x01\x06one").unwrap_err();
        assert!(error.contains("as-confluent=true"), "{error}");

        let mut headers = Vec::new();
        defaults.write(1, Some(&mut headers), &mut Vec::new());
        let prefix_only = framing(IdKind::Global, IdSize::EightBytes, false);
        let error = prefix_only.read(&headers, b"\x06one").unwrap_err();
        assert!(error.contains("headers.enabled=true"), "{error}");

        headers.push(("apicurio.key.encoding".into(), Some(Bytes::from_static(b"JSON"))));
        assert!(defaults.read(&headers, b"{}").unwrap_err().contains("encoding"));
    }
}
