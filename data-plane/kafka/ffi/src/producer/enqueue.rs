//! The native calls that carry records.

use std::ffi::{c_int, c_void};
use std::ptr;
use std::time::Duration;

use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use super::lanes::LaneIndex;
use super::sticky::UNASSIGNED;
use super::{CHUNK, MESSAGE_OVERHEAD_BYTES, RecordRef, cost_of};
use crate::Header;
use crate::native::{Client, Topic};

const NO_ERROR: sys::rd_kafka_resp_err_t = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;

/// The result of enqueuing a run of records.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) taken: usize,
    /// Why the next record was not accepted, if enqueuing must stop.
    pub(super) halt: Option<Halt>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Halt {
    Full,
    UnknownTopic,
    Fatal,
}

/// The partition that is passed to librdkafka for a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    /// The record's explicit partition, or [`UNASSIGNED`] if the partitioner decides.
    Given(i32),
    /// The topic's current sticky partition, or [`UNASSIGNED`] if a new one must be chosen.
    Sticky(i32),
}

impl Target {
    fn for_record(topic: &Topic, record: &RecordRef<'_>) -> Self {
        match record.partition {
            Some(partition) => Self::Given(partition),
            None if topic.sticky().is_for(record.key) => Self::Sticky(topic.sticky().partition()),
            None => Self::Given(UNASSIGNED),
        }
    }

    fn partition(self) -> i32 {
        let (Self::Given(partition) | Self::Sticky(partition)) = self;
        partition
    }
}

/// Enqueues as many leading records as one native call can take: either a run of plain records for the same topic and
/// partition, or a single record with a timestamp or headers, which the batch call does not support.
pub(super) fn run<'r, R>(
    topic: Option<&Topic>,
    lane: LaneIndex,
    records: &'r [R],
    view: &impl Fn(&'r R) -> RecordRef<'r>,
    refused: &mut Vec<(u64, usize, RDKafkaErrorCode)>,
) -> Run {
    let first = view(&records[0]);
    let Some(topic) = topic else {
        refused.push((first.token, cost_of(&first), RDKafkaErrorCode::InvalidTopic));
        return Run { taken: 1, halt: None };
    };
    let target = Target::for_record(topic, &first);
    if !is_plain(&first) {
        return single(topic, target, lane, &first, refused);
    }
    let most = if target == Target::Sticky(UNASSIGNED) {
        1
    } else {
        CHUNK
    };
    // A `Vec`, because a fixed array would be initialized in full even for a run of one record.
    let mut messages = Vec::with_capacity(most);
    let has_same_target = |record: &RecordRef<'_>| match record.partition {
        Some(_) => record.partition == first.partition,
        None => {
            first.partition.is_none() && topic.sticky().is_for(record.key) == topic.sticky().is_for(first.key)
        }
    };
    let mut bytes = 0;
    for record in records.iter().take(most) {
        let record = view(record);
        if !is_plain(&record) || record.topic != first.topic || !has_same_target(&record) {
            break;
        }
        let message = message_of(lane, &record);
        bytes += message.len + message.key_len;
        messages.push(message);
    }
    let count = messages.len();
    // SAFETY: the topic is alive, `count` messages are initialized, and their data is borrowed for the call, which
    // copies it (`F_COPY`). The partition is passed once instead of per message (`F_PARTITION`), because with that flag
    // librdkafka 2.12 leaks a message whose partition does not exist, along with its queue space.
    let accepted = unsafe {
        sys::rd_kafka_produce_batch(
            topic.ptr(),
            target.partition(),
            sys::RD_KAFKA_MSG_F_COPY,
            messages.as_mut_ptr(),
            c_int::try_from(count).expect("a chunk is small"),
        )
    };
    if matches!(target, Target::Sticky(_)) {
        topic.sticky().used(bytes);
    }
    if usize::try_from(accepted) == Ok(count) {
        return Run {
            taken: count,
            halt: None,
        };
    }
    for (taken, (message, record)) in messages.iter().zip(records).enumerate() {
        match judge(message.err, target, topic, &view(record), refused) {
            Judged::Done => {}
            Judged::Again => return Run { taken, halt: None },
            Judged::Halt(halt) => {
                return Run {
                    taken,
                    halt: Some(halt),
                };
            }
        }
    }
    Run {
        taken: count,
        halt: None,
    }
}

fn is_plain(record: &RecordRef<'_>) -> bool {
    record.timestamp.is_none() && record.headers.is_empty()
}

/// What happens to a record after an attempt to enqueue it.
enum Judged {
    /// The record was enqueued or permanently rejected.
    Done,
    /// The record must be retried with another partition.
    Again,
    /// The record was not accepted and stays with the caller.
    Halt(Halt),
}

fn judge(
    error: sys::rd_kafka_resp_err_t,
    target: Target,
    topic: &Topic,
    record: &RecordRef<'_>,
    refused: &mut Vec<(u64, usize, RDKafkaErrorCode)>,
) -> Judged {
    if error == NO_ERROR {
        return Judged::Done;
    }
    match (RDKafkaErrorCode::from(error), target) {
        (RDKafkaErrorCode::QueueFull, _) => Judged::Halt(Halt::Full),
        (RDKafkaErrorCode::UnknownTopic, _) => Judged::Halt(Halt::UnknownTopic),
        (RDKafkaErrorCode::Fatal, _) => Judged::Halt(Halt::Fatal),
        // The topic was recreated with fewer partitions.
        (RDKafkaErrorCode::UnknownPartition, Target::Sticky(0..)) => {
            topic.sticky().forget();
            Judged::Again
        }
        (code, _) => {
            refused.push((record.token, cost_of(record), code));
            Judged::Done
        }
    }
}

fn message_of(lane: LaneIndex, record: &RecordRef<'_>) -> sys::rd_kafka_message_t {
    let ((payload, len), (key, key_len)) = (raw(record.value), raw(record.key));
    sys::rd_kafka_message_t {
        err: NO_ERROR,
        rkt: ptr::null_mut(),
        partition: 0,
        payload,
        len,
        key,
        key_len,
        offset: 0,
        _private: opaque(lane, record.token),
    }
}

/// Preserves the difference between null and empty: an empty slice has a non-null pointer.
fn raw(bytes: Option<&[u8]>) -> (*mut c_void, usize) {
    bytes.map_or((ptr::null_mut(), 0), |bytes| {
        (bytes.as_ptr().cast_mut().cast::<c_void>(), bytes.len())
    })
}

/// Packs the lane and the token into a pointer, which is never dereferenced.
fn opaque(lane: LaneIndex, token: u64) -> *mut c_void {
    const { assert!(usize::BITS == u64::BITS, "an opaque must hold a lane and a token") };
    #[expect(clippy::cast_possible_truncation, reason = "usize has 64 bits, see above")]
    ptr::without_provenance_mut(lane.opaque(token) as usize)
}

/// Enqueues one record that has a timestamp or headers.
fn single(
    topic: &Topic,
    target: Target,
    lane: LaneIndex,
    record: &RecordRef<'_>,
    refused: &mut Vec<(u64, usize, RDKafkaErrorCode)>,
) -> Run {
    use sys::rd_kafka_vtype_t as vtype;
    let mem = |bytes| {
        let (ptr, size) = raw(bytes);
        sys::rd_kafka_vu_s__bindgen_ty_1 {
            mem: sys::rd_kafka_vu_s__bindgen_ty_1__bindgen_ty_1 { ptr, size },
        }
    };
    let arg = |vtype, u| sys::rd_kafka_vu_t { vtype, u };
    type Arg = sys::rd_kafka_vu_s__bindgen_ty_1;
    let headers = Headers::new(record.headers);
    let args = [
        arg(vtype::RD_KAFKA_VTYPE_RKT, Arg { rkt: topic.ptr() }),
        arg(
            vtype::RD_KAFKA_VTYPE_PARTITION,
            Arg {
                i32_: target.partition(),
            },
        ),
        arg(
            vtype::RD_KAFKA_VTYPE_MSGFLAGS,
            Arg {
                i: sys::RD_KAFKA_MSG_F_COPY,
            },
        ),
        arg(vtype::RD_KAFKA_VTYPE_VALUE, mem(record.value)),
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
                ptr: opaque(lane, record.token),
            },
        ),
        arg(vtype::RD_KAFKA_VTYPE_HEADERS, Arg { headers: headers.0 }),
    ];
    // The headers are the last argument, so that they can be omitted.
    let count = args.len() - usize::from(headers.0.is_null());
    let client = topic.client().ptr();
    // SAFETY: client and topic are alive, `count` arguments are set with the union field their type names, and what they
    // point to is borrowed for the call, which copies it (`F_COPY`).
    let error = unsafe { sys::rd_kafka_produceva(client, args.as_ptr(), count) };
    if matches!(target, Target::Sticky(_)) {
        topic.sticky().used(cost_of(record) - MESSAGE_OVERHEAD_BYTES);
    }
    if error.is_null() {
        headers.taken();
        return Run { taken: 1, halt: None };
    }
    // SAFETY: the error is ours until it is destroyed.
    let code = unsafe { sys::rd_kafka_error_code(error) };
    // SAFETY: as above; it is not used after this.
    unsafe { sys::rd_kafka_error_destroy(error) };
    match judge(code, target, topic, record, refused) {
        Judged::Done => Run { taken: 1, halt: None },
        Judged::Again => Run { taken: 0, halt: None },
        Judged::Halt(halt) => Run {
            taken: 0,
            halt: Some(halt),
        },
    }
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

/// The metadata of a topic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Described {
    pub(super) partitions: i32,
    /// The leader of one of its partitions, or -1 if none has a leader.
    pub(super) leader: i32,
}

/// Fetches a topic's metadata. Returns `None` if the topic does not exist. Blocks for up to `timeout`.
pub(super) fn describe(
    client: &Client,
    topic: &Topic,
    timeout: Duration,
) -> Result<Option<Described>, RDKafkaErrorCode> {
    let mut metadata = ptr::null::<sys::rd_kafka_metadata_t>();
    let timeout = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
    // SAFETY: client and topic are alive, and `metadata` is written only on success.
    let error = unsafe { sys::rd_kafka_metadata(client.ptr(), 0, topic.ptr(), &raw mut metadata, timeout) };
    if error != NO_ERROR {
        return Err(RDKafkaErrorCode::from(error));
    }
    // SAFETY: the call succeeded, so there is metadata, which is ours until it is destroyed.
    let found = unsafe { &*metadata };
    let answer = if found.topic_cnt == 1 {
        // SAFETY: the array has `topic_cnt` entries.
        described(unsafe { &*found.topics })
    } else {
        Ok(None)
    };
    // SAFETY: it is ours and not used after this.
    unsafe { sys::rd_kafka_metadata_destroy(metadata) };
    answer
}

fn described(topic: &sys::rd_kafka_metadata_topic_t) -> Result<Option<Described>, RDKafkaErrorCode> {
    match RDKafkaErrorCode::from(topic.err) {
        RDKafkaErrorCode::NoError => {}
        RDKafkaErrorCode::UnknownTopicOrPartition | RDKafkaErrorCode::LeaderNotAvailable => return Ok(None),
        code => return Err(code),
    }
    let partitions = match usize::try_from(topic.partition_cnt) {
        Ok(count @ 1..) => {
            // SAFETY: the array has `partition_cnt` entries, which live as long as the topic.
            unsafe { std::slice::from_raw_parts(topic.partitions, count) }
        }
        _ => &[],
    };
    let leader = partitions.iter().map(|partition| partition.leader).max();
    Ok(Some(Described {
        partitions: topic.partition_cnt,
        leader: leader.unwrap_or(-1),
    }))
}

/// Sends all queued records without lingering. Blocks until all are reported, or for at most `limit`.
pub(super) fn flush(client: &Client, limit: Duration) {
    let limit = c_int::try_from(limit.as_millis()).unwrap_or(c_int::MAX);
    // SAFETY: the client is alive. A timeout is not an error here, so the result is ignored.
    let _all_sent = unsafe { sys::rd_kafka_flush(client.ptr(), limit) };
}
