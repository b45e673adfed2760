//! Reads the fields of a consumed or produced message.

use std::ffi::{CStr, c_void};
use std::ptr;
use std::sync::Arc;

use bytes::Bytes;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use crate::{Header, Headers, Timestamp, TimestampKind};

pub(crate) fn key(message: &sys::rd_kafka_message_t) -> Option<&[u8]> {
    // SAFETY: the key has `key_len` bytes and lives as long as the message.
    unsafe { slice(message.key, message.key_len) }
}

pub(crate) fn value(message: &sys::rd_kafka_message_t) -> Option<&[u8]> {
    // SAFETY: as above.
    unsafe { slice(message.payload, message.len) }
}

/// # Safety
/// `start` is null or has `len` bytes that live for `'a`.
unsafe fn slice<'a>(start: *const c_void, len: usize) -> Option<&'a [u8]> {
    if start.is_null() {
        return None;
    }
    // SAFETY: guaranteed by the caller.
    Some(unsafe { std::slice::from_raw_parts(start.cast::<u8>(), len) })
}

pub(crate) fn timestamp(message: &sys::rd_kafka_message_t) -> Option<Timestamp> {
    use sys::rd_kafka_timestamp_type_t as kind;
    let mut found = kind::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE;
    // SAFETY: the message is alive.
    let millis = unsafe { sys::rd_kafka_message_timestamp(message, &raw mut found) };
    let kind = match found {
        kind::RD_KAFKA_TIMESTAMP_NOT_AVAILABLE => return None,
        kind::RD_KAFKA_TIMESTAMP_CREATE_TIME => TimestampKind::Create,
        kind::RD_KAFKA_TIMESTAMP_LOG_APPEND_TIME => TimestampKind::LogAppend,
    };
    (millis >= 0).then_some(Timestamp { kind, millis })
}

/// Returns the message's headers. If they equal `previous`, the result shares them.
pub(crate) fn headers(
    message: &sys::rd_kafka_message_t,
    previous: Option<&Arc<[Header]>>,
) -> Result<Headers, RDKafkaErrorCode> {
    let mut list = ptr::null_mut();
    // SAFETY: the message is alive and keeps the list.
    let error = unsafe { sys::rd_kafka_message_headers(message, &raw mut list) };
    match RDKafkaErrorCode::from(error) {
        RDKafkaErrorCode::NoError => {}
        RDKafkaErrorCode::NoEnt => return Ok(None),
        code => return Err(code),
    }

    let all = (0..).map_while(|index| {
        let mut name = ptr::null();
        let mut value = ptr::null();
        let mut len = 0;
        // SAFETY: the list is alive, and an index past its end returns an error.
        let error =
            unsafe { sys::rd_kafka_header_get_all(list, index, &raw mut name, &raw mut value, &raw mut len) };
        (error == sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR).then(|| {
            // SAFETY: a header's name is a C string and lives as long as the list.
            let name = unsafe { CStr::from_ptr(name) }.to_bytes();
            // SAFETY: the value has `len` bytes and lives as long as the list.
            (name, unsafe { slice(value, len) })
        })
    });

    let known = previous.map_or(&[][..], |previous| previous).iter();
    if all
        .clone()
        .eq(known.map(|(name, value)| (name.as_bytes(), value.as_deref())))
    {
        return Ok(previous.cloned());
    }

    let copy = |(name, value): (&[u8], Option<&[u8]>)| {
        (
            String::from_utf8_lossy(name).into(),
            value.map(Bytes::copy_from_slice),
        )
    };
    let headers: Vec<Header> = all.map(copy).collect();
    Ok((!headers.is_empty()).then(|| headers.into()))
}
