//! Reads the headers of a consumed message.

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use crate::Headers;
use crate::native::message;

/// Returns the headers of a message, or an error if they cannot be parsed. `last` holds the most recently read headers.
pub(super) fn read(
    message: &sys::rd_kafka_message_t,
    last: &mut Headers,
) -> Result<Headers, RDKafkaErrorCode> {
    if has_none(message) {
        debug_assert_eq!(
            message::headers(message, None),
            Ok(None),
            "a message without headers by its bytes has none"
        );
        return Ok(None);
    }
    *last = message::headers(message, last.as_ref())?;
    Ok(last.clone())
}

/// Whether the record's raw bytes show that it has no headers.
///
/// Asking librdkafka takes a third of the time of consuming a small record, because it sets up a parser on each call.
/// So this reads the header count directly. In record format 2, the fields are laid out as `value length, value, header
/// count, headers`, and librdkafka's key and value pointers point into the fetched or decompressed buffer.
fn has_none(message: &sys::rd_kafka_message_t) -> bool {
    const VALUE_IS_NULL: u8 = 1; // the length -1 as a zigzag varint
    // Find the end of the value, or of the key if the value is null. Give up if that field is empty, because its
    // pointer does not point into the buffer.
    let (last, skipped) = match (message.payload.is_null(), message.len, message.key_len) {
        (false, 1.., _) => (message.payload.cast::<u8>().wrapping_add(message.len), 0),
        (true, _, 1..) => (message.key.cast::<u8>().wrapping_add(message.key_len), 1),
        _ => return false,
    };

    // SAFETY: the message is alive.
    let epoch = unsafe { sys::rd_kafka_message_leader_epoch(message) };
    if epoch < 0 {
        // Give up on older formats, where the buffer may end after the value. Only format 2 has a leader epoch.
        return false;
    }

    // SAFETY: in format 2 at least one byte follows value or key in the same buffer: the header count after a value,
    // the length of the null value after a key.
    let first = unsafe { last.read() };
    if skipped == 0 {
        return first == 0;
    }
    if first != VALUE_IS_NULL {
        return false;
    }
    // SAFETY: the header count follows the length of a null value.
    unsafe { last.wrapping_add(1).read() == 0 }
}
