//! Alters and deletes the offsets of consumer groups that have no members, which the `rdkafka` crate cannot do. These
//! calls block the thread.

use std::ffi::CString;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::error::KafkaResult;
use rdkafka::{Offset, TopicPartitionList};
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use crate::TopicPartition;
use crate::error::GroupOffsetsError;
use crate::native::admin::{Options, Replies};
use crate::native::{Event, text};

/// A change to the offsets of a group.
#[derive(Debug, Clone, Copy)]
pub enum GroupOffsets<'a> {
    Set(&'a [(TopicPartition, i64)]),
    Delete(&'a [TopicPartition]),
}

/// Changes the offsets of a group. The broker may accept some partitions and reject others.
///
/// # Errors
/// If the group has members, its coordinator is unreachable, or a partition is rejected. The error names the first
/// rejected partition.
pub fn change_group_offsets<C: ClientContext>(
    client: &Client<C>,
    group: &str,
    change: GroupOffsets<'_>,
    timeout: Duration,
) -> Result<(), GroupOffsetsError> {
    let refused = |code, reason: &str| GroupOffsetsError {
        group: group.to_owned(),
        code,
        reason: reason.to_owned(),
    };
    let invalid = |_| {
        refused(
            RDKafkaErrorCode::InvalidArgument,
            "a partition or offset is invalid",
        )
    };

    let name = CString::new(group)
        .map_err(|_| refused(RDKafkaErrorCode::InvalidGroupId, "the group name is invalid"))?;
    let list = change.list().map_err(invalid)?;

    let rk = client.native_ptr();
    // SAFETY: the client is borrowed and outlives both the options and the queue.
    let options = unsafe { Options::new(rk, change.operation(), timeout) };
    // SAFETY: as above.
    let queue = unsafe { Replies::new(rk) };
    change.send(client, &name, &list, &options, &queue);

    // librdkafka fails a request that is not sent or answered within `timeout`, so the longer wait is only a safeguard.
    let event = queue
        .wait(timeout.saturating_mul(2))
        .ok_or_else(|| refused(RDKafkaErrorCode::OperationTimedOut, "the request timed out"))?;
    if event.error() != sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Err(refused(
            RDKafkaErrorCode::from(event.error()),
            &event.error_text(),
        ));
    }
    change
        .judge(&event)
        .map_err(|(code, reason)| refused(code, &reason))
}

impl GroupOffsets<'_> {
    fn list(self) -> KafkaResult<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        match self {
            Self::Set(offsets) => {
                for (entry, offset) in offsets {
                    list.add_partition_offset(&entry.topic, entry.partition, Offset::Offset(*offset))?;
                }
            }
            Self::Delete(partitions) => {
                for entry in partitions {
                    list.add_partition(&entry.topic, entry.partition);
                }
            }
        }
        Ok(list)
    }

    fn operation(self) -> sys::rd_kafka_admin_op_t {
        match self {
            Self::Set(_) => sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_ALTERCONSUMERGROUPOFFSETS,
            Self::Delete(_) => sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DELETECONSUMERGROUPOFFSETS,
        }
    }

    fn send<C: ClientContext>(
        self,
        client: &Client<C>,
        group: &CString,
        list: &TopicPartitionList,
        options: &Options,
        replies: &Replies,
    ) {
        let rk = client.native_ptr();
        let list = list.ptr();
        let options = options.ptr();
        let queue = replies.ptr();
        match self {
            Self::Set(_) => {
                // SAFETY: a C string and a list that live for the call, which copies them.
                let mut request =
                    unsafe { sys::rd_kafka_AlterConsumerGroupOffsets_new(group.as_ptr(), list) };
                // SAFETY: everything is alive, there is one request, and librdkafka copies it.
                unsafe { sys::rd_kafka_AlterConsumerGroupOffsets(rk, &raw mut request, 1, options, queue) };
                // SAFETY: the request is ours and not used after this.
                unsafe { sys::rd_kafka_AlterConsumerGroupOffsets_destroy(request) };
            }
            Self::Delete(_) => {
                // SAFETY: a C string and a list that live for the call, which copies them.
                let mut request =
                    unsafe { sys::rd_kafka_DeleteConsumerGroupOffsets_new(group.as_ptr(), list) };
                // SAFETY: everything is alive, there is one request, and librdkafka copies it.
                unsafe { sys::rd_kafka_DeleteConsumerGroupOffsets(rk, &raw mut request, 1, options, queue) };
                // SAFETY: the request is ours and not used after this.
                unsafe { sys::rd_kafka_DeleteConsumerGroupOffsets_destroy(request) };
            }
        }
    }

    /// Returns the group's error, or else the first partition error.
    fn judge(self, event: &Event) -> Result<(), (RDKafkaErrorCode, String)> {
        let Some(group) = self.group_result(event) else {
            return Err((
                RDKafkaErrorCode::BadMessage,
                "the response contains no group".to_owned(),
            ));
        };

        // SAFETY: the result, and everything that it points to, lives as long as the borrowed event.
        let error = unsafe { sys::rd_kafka_group_result_error(group) };
        if !error.is_null() {
            // SAFETY: the error is not null and is owned by the result.
            let code = unsafe { sys::rd_kafka_error_code(error) };
            // SAFETY: as above.
            let lent = unsafe { sys::rd_kafka_error_string(error) };
            // SAFETY: a C string that lives as long as the error.
            let reason = unsafe { text(lent) }.into_owned();
            return Err((RDKafkaErrorCode::from(code), reason));
        }

        // SAFETY: the result lives as long as the borrowed event.
        let list = unsafe { sys::rd_kafka_group_result_partitions(group) };
        // SAFETY: null, or a list that lives as long as the event.
        let Some(list) = (unsafe { list.as_ref() }) else {
            return Ok(());
        };
        let count = usize::try_from(list.cnt).unwrap_or(0);
        if count == 0 {
            return Ok(());
        }

        // SAFETY: a list that is not empty has `cnt` elements.
        let partitions = unsafe { std::slice::from_raw_parts(list.elems, count) };
        let no_error = sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR;
        match partitions.iter().find(|partition| partition.err != no_error) {
            None => Ok(()),
            Some(refused) => {
                // SAFETY: each element has the name of its topic.
                let topic = unsafe { text(refused.topic) };
                let code = RDKafkaErrorCode::from(refused.err);
                Err((code, format!("topic \"{topic}\" partition {}", refused.partition)))
            }
        }
    }

    fn group_result(self, event: &Event) -> Option<*const sys::rd_kafka_group_result_t> {
        let mut count = 0;
        let groups = match self {
            Self::Set(_) => {
                // SAFETY: the event is alive. The result is null for other event types.
                let result = unsafe { sys::rd_kafka_event_AlterConsumerGroupOffsets_result(event.ptr()) };
                if result.is_null() {
                    return None;
                }
                // SAFETY: the result lives as long as the event.
                unsafe { sys::rd_kafka_AlterConsumerGroupOffsets_result_groups(result, &raw mut count) }
            }
            Self::Delete(_) => {
                // SAFETY: the event is alive. The result is null for other event types.
                let result = unsafe { sys::rd_kafka_event_DeleteConsumerGroupOffsets_result(event.ptr()) };
                if result.is_null() {
                    return None;
                }
                // SAFETY: the result lives as long as the event.
                unsafe { sys::rd_kafka_DeleteConsumerGroupOffsets_result_groups(result, &raw mut count) }
            }
        };

        if count == 0 || groups.is_null() {
            return None;
        }
        // SAFETY: an array that is not empty.
        Some(unsafe { *groups })
    }
}
