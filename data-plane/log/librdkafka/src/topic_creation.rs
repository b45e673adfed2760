//! Creates topics. Unlike the `rdkafka` crate, this returns the broker's explanation of an error.

use std::ffi::{CString, c_int};
use std::ptr;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;

use crate::native::admin::Options;
use crate::native::{Event, Queue, elements, text};

/// A topic to create. For the two numbers, -1 means the broker's default.
#[derive(Debug)]
pub struct TopicRequest<'a> {
    pub name: &'a str,
    pub partitions: i32,
    pub replication_factor: i32,
    pub configs: Vec<(&'a str, &'a str)>,
}

#[derive(Debug)]
pub struct CreateTopics<'a> {
    /// At least one topic, with distinct names.
    pub topics: Vec<TopicRequest<'a>>,
    /// Whether the broker only checks the topics.
    pub validates_only: bool,
    pub timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
#[error("{code}: {reason}")]
pub struct TopicCreationError {
    pub code: RDKafkaErrorCode,
    pub reason: String,
}

type RejectedTopics = Vec<(String, TopicCreationError)>;

/// Sends the request with the client that `client_of` finds in `owner`, and returns the topics that were rejected.
pub async fn create_topics<T: Send + Sync + 'static, C: ClientContext + 'static>(
    owner: &Arc<T>,
    client_of: fn(&T) -> &Client<C>,
    request: &CreateTopics<'_>,
) -> Result<RejectedTopics, TopicCreationError> {
    // SAFETY: the client lives as long as `owner`.
    let replies = unsafe {
        Queue::create(
            client_of(owner).native_ptr(),
            Arc::default(),
            Arc::clone(owner) as _,
        )
    };
    send(client_of(owner), request, &replies).ok_or_else(|| TopicCreationError {
        code: RDKafkaErrorCode::InvalidConfig,
        reason: "the name, a setting, or the number of partitions or replicas is out of range".to_owned(),
    })?;

    loop {
        let outcome = replies.poll().map(|reply| outcome(&reply));
        match outcome {
            Some(outcome) => return outcome,
            None => replies.ready().notified().await,
        }
    }
}

struct NativeTopic(*mut sys::rd_kafka_NewTopic_t);

impl NativeTopic {
    fn new(request: &TopicRequest<'_>) -> Option<Self> {
        let name = CString::new(request.name).ok()?;
        let to_c = |&(key, value): &(&str, &str)| CString::new(key).ok().zip(CString::new(value).ok());
        let configs: Vec<_> = request.configs.iter().map(to_c).collect::<Option<_>>()?;

        let partitions = request.partitions;
        let replicas = request.replication_factor;
        // SAFETY: the call copies the name, and no error text is requested.
        let topic =
            unsafe { sys::rd_kafka_NewTopic_new(name.as_ptr(), partitions, replicas, ptr::null_mut(), 0) };
        if topic.is_null() {
            return None;
        }

        for (key, value) in configs {
            // SAFETY: the topic is ours, and the call copies both C strings.
            unsafe { sys::rd_kafka_NewTopic_set_config(topic, key.as_ptr(), value.as_ptr()) };
        }
        Some(Self(topic))
    }
}

impl Drop for NativeTopic {
    fn drop(&mut self) {
        // SAFETY: the topic is ours and not used after this.
        unsafe { sys::rd_kafka_NewTopic_destroy(self.0) };
    }
}

/// Sends the request, to which librdkafka always gives exactly one reply. Returns `None` instead if librdkafka cannot
/// express the request.
fn send<C: ClientContext>(client: &Client<C>, request: &CreateTopics<'_>, replies: &Queue) -> Option<()> {
    let topics: Vec<_> = request
        .topics
        .iter()
        .map(NativeTopic::new)
        .collect::<Option<_>>()?;
    let rk = client.native_ptr();
    let mut pointers: Vec<_> = topics.iter().map(|topic| topic.0).collect();

    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_CREATETOPICS;
    // SAFETY: the client is borrowed and outlives the options.
    let options = unsafe { Options::new(rk, operation, request.timeout) };
    let millis = c_int::try_from(request.timeout.as_millis()).unwrap_or(c_int::MAX);
    // SAFETY: the options are ours. An out-of-range timeout leaves the default.
    unsafe { sys::rd_kafka_AdminOptions_set_operation_timeout(options.ptr(), millis, ptr::null_mut(), 0) };
    let validates_only = c_int::from(request.validates_only);
    // SAFETY: the options are ours, and this request has the option.
    unsafe {
        sys::rd_kafka_AdminOptions_set_validate_only(options.ptr(), validates_only, ptr::null_mut(), 0)
    };

    // SAFETY: everything is alive, and librdkafka copies the topics.
    unsafe {
        sys::rd_kafka_CreateTopics(
            rk,
            pointers.as_mut_ptr(),
            pointers.len(),
            options.ptr(),
            replies.ptr(),
        );
    };
    Some(())
}

fn outcome(reply: &Event) -> Result<RejectedTopics, TopicCreationError> {
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_CreateTopics_result(reply.ptr()) };
    let code = RDKafkaErrorCode::from(reply.error());
    if result.is_null() || code != RDKafkaErrorCode::NoError {
        let reason = reply.error_text();
        return Err(TopicCreationError { code, reason });
    }

    let mut count = 0;
    let mut rejected = Vec::new();
    // SAFETY: the result lives as long as the event.
    let topics = unsafe { sys::rd_kafka_CreateTopics_result_topics(result, &raw mut count) };
    // SAFETY: the array has `count` elements, which live as long as the event.
    for &topic in unsafe { elements(topics, count) } {
        // SAFETY: the topic's result is alive.
        let code = RDKafkaErrorCode::from(unsafe { sys::rd_kafka_topic_result_error(topic) });
        if code != RDKafkaErrorCode::NoError {
            // SAFETY: as above.
            let reason = unsafe { sys::rd_kafka_topic_result_error_string(topic) };
            // SAFETY: null or a C string that the result owns.
            let reason = unsafe { text(reason) }.into_owned();
            // SAFETY: the topic's result is alive.
            let name = unsafe { sys::rd_kafka_topic_result_name(topic) };
            // SAFETY: a C string that the result owns.
            let name = unsafe { text(name) }.into_owned();
            rejected.push((name, TopicCreationError { code, reason }));
        }
    }
    Ok(rejected)
}
