//! Reads topic IDs, which distinguish a recreated topic from its predecessor.

use std::any::Any;
use std::collections::HashMap;
use std::ffi::CString;
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka_sys as sys;

use super::admin::{Options, Replies};
use super::{Event, Queue, elements, text};

/// The number of topics per request. librdkafka's time to process a response is quadratic in this number.
const TOPICS_PER_REQUEST: usize = 500;

/// The ID of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicId(i64, i64);

impl TopicId {
    /// The ID that brokers before Kafka 2.8 report.
    const UNKNOWN: Self = Self(0, 0);

    /// Returns the ID in hexadecimal, or `None` if the broker has reported none.
    pub fn to_hex(self) -> Option<String> {
        (self != Self::UNKNOWN).then(|| format!("{:016x}{:016x}", self.0, self.1))
    }

    /// Whether both IDs are known and differ, which shows that the topic was recreated. An ID that only appears after a
    /// broker upgrade does not count.
    pub fn contradicts(self, other: Self) -> bool {
        self != other && self != Self::UNKNOWN && other != Self::UNKNOWN
    }
}

#[derive(Clone, Copy, Debug)]
pub struct TopicDescription {
    pub id: TopicId,
    pub partitions: usize,
}

/// Descriptions, by name, of the topics that exist and that the client may describe.
pub type TopicDescriptions = HashMap<String, TopicDescription>;

/// Returns the cluster's ID from the last metadata response. It is empty if there is none.
pub fn cluster_id<C: ClientContext>(client: &Client<C>) -> String {
    let rk = client.native_ptr();
    // SAFETY: the client is alive. With a timeout of 0 the call does not block.
    let raw = unsafe { sys::rd_kafka_clusterid(rk, 0) };
    // SAFETY: null or a C string.
    let id = unsafe { text(raw) }.into_owned();
    // SAFETY: the string is ours, and has been copied.
    unsafe { sys::rd_kafka_mem_free(rk, raw.cast()) };
    id
}

/// Describes one topic, or returns `None` if no broker responds. Blocks the thread.
pub fn describe_topic<C: ClientContext>(
    client: &Client<C>,
    name: &str,
    timeout: Duration,
) -> Option<TopicDescriptions> {
    // SAFETY: the client is borrowed and outlives the queue.
    let replies = unsafe { Replies::new(client.native_ptr()) };
    // SAFETY: the client and the queue are alive.
    unsafe { describe(client.native_ptr(), &[name.to_owned()], timeout, replies.ptr()) };
    let reply = replies.wait(timeout)?;
    descriptions_in(&reply)
}

/// Describes topics with the client that `client_of` finds in `owner`, or returns `None` if no broker responds. The
/// names must be distinct.
pub fn describe_topics_with<T: Send + Sync + 'static, C: ClientContext + 'static>(
    owner: &Arc<T>,
    client_of: fn(&T) -> &Client<C>,
    names: &[String],
    timeout: Duration,
) -> impl Future<Output = Option<TopicDescriptions>> + Send + use<T, C> {
    // SAFETY: the client lives as long as `owner`.
    unsafe {
        describe_topics(
            client_of(owner).native_ptr(),
            Arc::clone(owner) as _,
            names,
            timeout,
        )
    }
}

/// Describes the topics, or returns `None` if no broker responds. It creates no
/// topic and occupies no thread. The names must be distinct.
///
/// # Safety
/// `client` keeps `rk` alive.
pub(crate) unsafe fn describe_topics(
    rk: *mut sys::rd_kafka_t,
    client: Arc<dyn Any + Send + Sync>,
    names: &[String],
    timeout: Duration,
) -> impl Future<Output = Option<TopicDescriptions>> + Send + use<> {
    // SAFETY: guaranteed by the caller.
    let replies = unsafe { Queue::create(rk, Arc::default(), client) };
    let mut unanswered = 0;
    for names in names.chunks(TOPICS_PER_REQUEST) {
        // SAFETY: `replies` keeps the client alive.
        unsafe { describe(rk, names, timeout, replies.ptr()) };
        unanswered += 1;
    }

    async move {
        let mut all = HashMap::new();
        while unanswered > 0 {
            let reply = replies.poll().map(|reply| descriptions_in(&reply));
            if let Some(found) = reply {
                all.extend(found?);
                unanswered -= 1;
            } else {
                replies.ready().notified().await;
            }
        }
        Some(all)
    }
}

/// # Safety
/// The client and the queue are alive.
unsafe fn describe(
    rk: *mut sys::rd_kafka_t,
    names: &[String],
    timeout: Duration,
    replies: *mut sys::rd_kafka_queue_t,
) {
    let names: Vec<_> = names
        .iter()
        .filter_map(|name| CString::new(name.as_str()).ok())
        .collect();
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();

    // SAFETY: the client outlives the options.
    let mut options = unsafe {
        Options::new(
            rk,
            sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS,
            timeout,
        )
    };
    // SAFETY: the client is alive.
    if let Some(broker) = unsafe { substitute_for_controller(rk) } {
        options = options.for_broker(broker);
    }

    // SAFETY: the pointers are C strings, which the call copies.
    let topics =
        unsafe { sys::rd_kafka_TopicCollection_of_topic_names(pointers.as_mut_ptr(), pointers.len()) };
    // SAFETY: everything is alive, and librdkafka copies the topics and options. It always sends one reply.
    unsafe { sys::rd_kafka_DescribeTopics(rk, topics, options.ptr(), replies) };
    // SAFETY: the collection is ours and not used after this.
    unsafe { sys::rd_kafka_TopicCollection_destroy(topics) };
}

/// Returns another broker to send the request to, if the controller is not one of the brokers. librdkafka sends it to
/// the controller by default, but in librdkafka's mock cluster the controller is not a broker.
///
/// # Safety
/// The client is alive.
unsafe fn substitute_for_controller(rk: *mut sys::rd_kafka_t) -> Option<i32> {
    let mut count = 0;
    // SAFETY: the client is alive.
    let list = unsafe { sys::rd_kafka_brokers_learned_ids(rk, &raw mut count) };
    // SAFETY: the list has `count` elements.
    let brokers = unsafe { elements(list, count) }.to_vec();
    // SAFETY: the list is ours, and nothing borrows from it.
    unsafe { sys::rd_kafka_mem_free(ptr::null_mut(), list.cast()) };
    // SAFETY: the client is alive. With a timeout of 0 the call does not block.
    let controller = unsafe { sys::rd_kafka_controllerid(rk, 0) };
    brokers
        .first()
        .copied()
        .filter(|_| !brokers.contains(&controller))
}

fn descriptions_in(reply: &Event) -> Option<TopicDescriptions> {
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_DescribeTopics_result(reply.ptr()) };
    if result.is_null() || reply.error() != sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR {
        return None;
    }

    let mut count = 0;
    // SAFETY: the result lives as long as the event.
    let topics = unsafe { sys::rd_kafka_DescribeTopics_result_topics(result, &raw mut count) };
    // SAFETY: the array has `count` elements, which live as long as the event.
    let topics = unsafe { elements(topics, count) };

    let described = topics
        .iter()
        .filter(|topic| !topic.is_null())
        .filter_map(|&topic| {
            // SAFETY: the description is alive.
            if !unsafe { sys::rd_kafka_TopicDescription_error(topic) }.is_null() {
                return None;
            }

            // SAFETY: the description is alive and owns its name.
            let name = unsafe { sys::rd_kafka_TopicDescription_name(topic) };
            // SAFETY: the description is alive and owns its ID.
            let id = unsafe { sys::rd_kafka_TopicDescription_topic_id(topic) };
            // SAFETY: the ID is alive.
            let high = unsafe { sys::rd_kafka_Uuid_most_significant_bits(id) };
            // SAFETY: as above.
            let low = unsafe { sys::rd_kafka_Uuid_least_significant_bits(id) };
            let id = TopicId(high, low);
            let mut partitions = 0;
            // SAFETY: the description is alive, and the call writes only the count.
            unsafe { sys::rd_kafka_TopicDescription_partitions(topic, &raw mut partitions) };
            // SAFETY: the name is a C string.
            Some((
                unsafe { text(name) }.into_owned(),
                TopicDescription { id, partitions },
            ))
        });
    Some(described.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broker_upgrade_that_introduces_topic_ids_is_not_a_recreation() {
        assert!(!TopicId::UNKNOWN.contradicts(TopicId(1, 2)));
        assert!(!TopicId(1, 2).contradicts(TopicId::UNKNOWN));
        assert!(TopicId(1, 2).contradicts(TopicId(1, 3)));
    }
}
