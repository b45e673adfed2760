//! The native calls that carry records.

use std::ffi::{c_int, c_void};
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::Payload;
use crate::Header;
use crate::native::{Client, Topic};

pub(super) const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;

/// The maximum number of records per native call, so that their descriptors stay in the CPU cache.
const CHUNK: usize = 128;

/// Upper bounds on the framing of a record and of a header in a batch: their varints and attributes.
const RECORD_FRAMING_BYTES: usize = 20;
const HEADER_FRAMING_BYTES: usize = 6;
/// The bytes that librdkafka adds for a record, and the minimum that it adds for each header, before it compares the
/// size with `message.max.bytes`.
const CHECKED_RECORD_BYTES: usize = 36;
const CHECKED_HEADER_BYTES: usize = 2;

/// A record on its way from a lane to librdkafka.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outgoing<'a> {
    /// Identifies the lane and the record in the delivery report.
    pub(super) opaque: u64,
    pub(super) partition: i32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<Payload<'a>>,
    pub(super) timestamp: Option<i64>,
    pub(super) headers: Option<&'a Arc<[Header]>>,
}

/// A record that librdkafka did not accept, and for which it therefore produces no delivery report.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rejected {
    pub(super) opaque: u64,
    /// The size of the key and value.
    pub(super) bytes: usize,
    pub(super) code: RDKafkaErrorCode,
}

impl Outgoing<'_> {
    /// The size of the key and value.
    pub(super) fn bytes(&self) -> usize {
        self.key.map_or(0, <[u8]>::len) + self.value_bytes().map_or(0, <[u8]>::len)
    }

    fn value_bytes(&self) -> Option<&[u8]> {
        self.value.map(Payload::bytes)
    }

    fn header_list(&self) -> &[Header] {
        self.headers.map_or(&[], |headers| headers)
    }

    /// An upper bound on the record's size in an uncompressed batch.
    pub(super) fn batch_bytes(&self) -> usize {
        self.framed_bytes(RECORD_FRAMING_BYTES, HEADER_FRAMING_BYTES)
    }

    /// Whether librdkafka is certain to reject the record as too large.
    pub(super) fn exceeds(&self, message_max_bytes: usize) -> bool {
        self.framed_bytes(CHECKED_RECORD_BYTES, CHECKED_HEADER_BYTES) > message_max_bytes
    }

    fn framed_bytes(&self, per_record: usize, per_header: usize) -> usize {
        let header =
            |(name, value): &Header| per_header + name.len() + value.as_deref().map_or(0, <[u8]>::len);
        per_record + self.bytes() + self.header_list().iter().map(header).sum::<usize>()
    }

    pub(super) fn rejected(&self, code: RDKafkaErrorCode) -> Rejected {
        Rejected {
            opaque: self.opaque,
            bytes: self.bytes(),
            code,
        }
    }

    /// Whether the batch call can take the record. It supports neither timestamps nor headers, and copies values.
    fn is_plain(&self) -> bool {
        self.timestamp.is_none() && self.headers.is_none() && !matches!(self.value, Some(Payload::Shared(_)))
    }
}

/// Enqueues records of one partition, in order. Returns how many of them it added to `rejected`.
pub(super) fn all(topic: &Topic, records: &[Outgoing<'_>], rejected: &mut Vec<Rejected>) -> usize {
    let before = rejected.len();
    let mut reject = |record: &Outgoing<'_>, code| rejected.push(record.rejected(of_known_partition(code)));
    for run in records.chunk_by(|one, other| one.is_plain() && other.is_plain()) {
        if run[0].is_plain() {
            run.chunks(CHUNK)
                .for_each(|chunk| plain(topic, chunk, &mut reject));
        } else if let Err(code) = single(topic, &run[0]) {
            reject(&run[0], code);
        }
    }
    rejected.len() - before
}

/// Converts the error of a record whose partition existed when the record was accepted. If that partition is now
/// unknown, the topic was deleted or recreated.
pub(super) fn of_known_partition(code: RDKafkaErrorCode) -> RDKafkaErrorCode {
    match code {
        RDKafkaErrorCode::UnknownPartition => RDKafkaErrorCode::UnknownTopicOrPartition,
        code => code,
    }
}

/// Enqueues a chunk of plain records of one partition with the batch call.
fn plain(topic: &Topic, records: &[Outgoing<'_>], reject: &mut impl FnMut(&Outgoing<'_>, RDKafkaErrorCode)) {
    let mut messages: Vec<_> = records.iter().map(message_of).collect();
    let count = c_int::try_from(messages.len()).expect("a chunk is small");
    // SAFETY: the topic is alive, `count` messages are initialized, and their data is borrowed for the call, which
    // copies it (`F_COPY`). The partition is passed once instead of per message (`F_PARTITION`), because with that flag
    // librdkafka leaks a message whose partition does not exist, along with its queue space.
    let accepted = unsafe {
        sys::rd_kafka_produce_batch(
            topic.ptr(),
            records[0].partition,
            sys::RD_KAFKA_MSG_F_COPY,
            messages.as_mut_ptr(),
            count,
        )
    };
    if accepted < count {
        for (message, record) in messages.iter().zip(records) {
            if message.err != NO_ERROR {
                reject(record, message.err.into());
            }
        }
    }
}

fn message_of(record: &Outgoing<'_>) -> sys::rd_kafka_message_t {
    let (payload, len) = raw(record.value_bytes());
    let (key, key_len) = raw(record.key);
    sys::rd_kafka_message_t {
        err: NO_ERROR,
        rkt: ptr::null_mut(),
        partition: 0,
        payload,
        len,
        key,
        key_len,
        offset: 0,
        _private: as_pointer(record.opaque),
    }
}

/// Converts optional bytes to a pointer and a length. Null and empty stay distinct, because an empty slice has a
/// non-null pointer.
fn raw(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| {
        (bytes.as_ptr().cast_mut().cast::<c_void>(), bytes.len())
    })
}

/// Converts an opaque into a pointer, which is never dereferenced.
fn as_pointer(opaque: u64) -> *mut c_void {
    const { assert!(usize::BITS == u64::BITS, "an opaque must hold a lane and a token") };
    #[expect(clippy::cast_possible_truncation, reason = "usize has 64 bits, see above")]
    ptr::without_provenance_mut(opaque as usize)
}

/// Enqueues one record, with its timestamp and headers.
pub(super) fn single(topic: &Topic, record: &Outgoing<'_>) -> Result<(), RDKafkaErrorCode> {
    use sys::rd_kafka_vtype_t as vtype;
    let mem = |bytes| {
        let (ptr, size) = raw(bytes);
        sys::rd_kafka_vu_s__bindgen_ty_1 {
            mem: sys::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 { ptr, size },
        }
    };
    let arg = |vtype, u| sys::rd_kafka_vu_t { vtype, u };
    type Arg = sys::rd_kafka_vu_s__bindgen_ty_1;

    let headers = Headers::new(record.header_list());
    let loans = topic.client().loans();
    let lent = match record.value {
        Some(Payload::Shared(value)) if loans.begin(value) => Some(value),
        _ => None,
    };
    let flags = lent.map_or(sys::RD_KAFKA_MSG_F_COPY, |_| 0);

    let args = [
        arg(vtype::RD_KAFKA_VTYPE_RKT, Arg { rkt: topic.ptr() }),
        arg(
            vtype::RD_KAFKA_VTYPE_PARTITION,
            Arg {
                i32_: record.partition,
            },
        ),
        arg(vtype::RD_KAFKA_VTYPE_MSGFLAGS, Arg { i: flags }),
        arg(vtype::RD_KAFKA_VTYPE_VALUE, mem(record.value_bytes())),
        arg(vtype::RD_KAFKA_VTYPE_KEY, mem(record.key)),
        arg(
            vtype::RD_KAFKA_VTYPE_TIMESTAMP,
            Arg {
                i64_: record.timestamp.unwrap_or(0),
            },
        ),
        arg(
            vtype::RD_KAFKA_VTYPE_OPAQUE,
            Arg {
                ptr: as_pointer(record.opaque),
            },
        ),
        arg(vtype::RD_KAFKA_VTYPE_HEADERS, Arg { headers: headers.0 }),
    ];
    // The headers are the last argument, so that they can be omitted.
    let count = args.len() - usize::from(headers.0.is_null());

    let client = topic.client().ptr();
    // SAFETY: client and topic are alive, `count` arguments are set with the union field their type names, and what they
    // point to is borrowed for the call, which copies it. Without `F_COPY` the value is only read, and `loans` keeps it.
    let error = unsafe { sys::rd_kafka_produceva(client, args.as_ptr(), count) };
    if error.is_null() {
        headers.taken();
        return Ok(());
    }

    if let Some(value) = lent {
        loans.cancel(value);
    }
    // SAFETY: the error is ours until it is destroyed.
    let code = unsafe { sys::rd_kafka_error_code(error) };
    // SAFETY: as above; it is not used after this.
    unsafe { sys::rd_kafka_error_destroy(error) };
    Err(code.into())
}

/// A native header list, which librdkafka takes ownership of only if it accepts the message. Null if empty.
struct Headers(*mut sys::rd_kafka_headers_t);

impl Headers {
    fn new(headers: &[Header]) -> Self {
        if headers.is_empty() {
            return Self(ptr::null_mut());
        }
        // SAFETY: the call takes no pointers.
        let list = unsafe { sys::rd_kafka_headers_new(headers.len()) };
        for (name, value) in headers {
            let (value, len) = raw(value.as_deref());
            let sizes = (isize::try_from(name.len()), isize::try_from(len));
            let (Ok(name_len), Ok(len)) = sizes else {
                unreachable!("a slice is never longer than isize::MAX")
            };
            // SAFETY: the list is ours; name and value are borrowed for the call, which copies them.
            unsafe { sys::rd_kafka_header_add(list, name.as_ptr().cast(), name_len, value, len) };
        }
        Self(list)
    }

    fn taken(self) {
        std::mem::forget(self);
    }
}

impl Drop for Headers {
    fn drop(&mut self) {
        if !self.0.is_null() {
            // SAFETY: the list is ours, librdkafka did not take it.
            unsafe { sys::rd_kafka_headers_destroy(self.0) };
        }
    }
}

/// Sends all queued records without lingering. Blocks until all are reported, or for at most `limit`.
pub(super) fn flush(client: &Client, limit: Duration) {
    let limit = c_int::try_from(limit.as_millis()).unwrap_or(c_int::MAX);
    // SAFETY: the client is alive. A timeout is not an error here, so the result is ignored.
    let _all_sent = unsafe { sys::rd_kafka_flush(client.ptr(), limit) };
}

/// Fails the records that are not on their way to a broker, with `PurgeQueue`. Does not block.
pub(super) fn purge(client: &Client) {
    // SAFETY: the client is alive. The call fails only for a consumer or unknown flags.
    let _purged = unsafe {
        sys::rd_kafka_purge(
            client.ptr(),
            sys::RD_KAFKA_PURGE_F_QUEUE | sys::RD_KAFKA_PURGE_F_NON_BLOCKING,
        )
    };
}
