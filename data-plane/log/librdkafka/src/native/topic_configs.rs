//! Reads the configurations of topics, with any client.

use std::collections::{BTreeMap, HashMap};
use std::ffi::CString;
use std::sync::Arc;
use std::time::Duration;

use rdkafka_sys as sys;

use super::admin::{Options, Replies};
use super::{Event, elements, text};

/// The number of topics per `DescribeConfigs` request. The response has about 3 kB for each.
const TOPICS_PER_REQUEST: usize = 250;

/// The configuration of a topic, by key.
pub type TopicConfig = BTreeMap<String, String>;

/// Asks `broker`, or the controller if that is -1, for the configurations of these topics. The names must be distinct.
/// Blocks the thread.
///
/// # Safety
/// The client is alive.
pub(crate) unsafe fn topic_configs(
    rk: *mut sys::rd_kafka_t,
    names: &[Arc<str>],
    broker: i32,
    timeout: Duration,
) -> HashMap<Arc<str>, TopicConfig> {
    // SAFETY: the client outlives the queue.
    let replies = unsafe { Replies::new(rk) };
    let requests = names.chunks(TOPICS_PER_REQUEST);
    for names in requests.clone() {
        // SAFETY: the client is alive.
        unsafe { describe_configs(rk, names, broker, timeout, &replies) };
    }

    let events = requests.map_while(|_| replies.wait(timeout.saturating_mul(2)));
    events.flat_map(|event| configs_in(&event)).collect()
}

/// # Safety
/// The client is alive.
unsafe fn describe_configs(
    rk: *mut sys::rd_kafka_t,
    names: &[Arc<str>],
    broker: i32,
    timeout: Duration,
    replies: &Replies,
) {
    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONFIGS;
    // SAFETY: the client outlives the options.
    let options = unsafe { Options::new(rk, operation, timeout) }.for_broker(broker);
    let kind = sys::rd_kafka_ResourceType_t::RD_KAFKA_RESOURCE_TOPIC;
    let names = names.iter().filter_map(|name| CString::new(&**name).ok());
    // SAFETY: a C string that is copied.
    let resources = names.map(|name| unsafe { sys::rd_kafka_ConfigResource_new(kind, name.as_ptr()) });
    let mut resources: Vec<_> = resources.filter(|resource| !resource.is_null()).collect();
    let first = resources.as_mut_ptr();
    let count = resources.len();
    // SAFETY: everything is alive, there are `count` resources, and librdkafka copies them.
    unsafe { sys::rd_kafka_DescribeConfigs(rk, first, count, options.ptr(), replies.ptr()) };
    // SAFETY: the resources are ours and not used after this.
    unsafe { sys::rd_kafka_ConfigResource_destroy_array(first, count) };
}

fn configs_in(event: &Event) -> Vec<(Arc<str>, TopicConfig)> {
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_DescribeConfigs_result(event.ptr()) };
    if result.is_null() {
        return Vec::new();
    }

    let mut count = 0;
    // SAFETY: the result lives as long as the event.
    let resources = unsafe { sys::rd_kafka_DescribeConfigs_result_resources(result, &raw mut count) };
    // SAFETY: an array of `count` resources that lives as long as the event.
    let resources = unsafe { elements(resources, count) };

    let configs = resources.iter().filter_map(|&resource| {
        // SAFETY: the resource is alive. A resource that the client may not read has no entries.
        let entries = unsafe { sys::rd_kafka_ConfigResource_configs(resource, &raw mut count) };
        // SAFETY: an array of `count` entries that lives as long as the event.
        let entries = unsafe { elements(entries, count) };
        // SAFETY: the resource is alive and owns the returned name.
        let topic = unsafe { sys::rd_kafka_ConfigResource_name(resource) };
        // SAFETY: a C string that lives as long as the resource.
        let topic = Arc::from(unsafe { text(topic) });
        // SAFETY: the entries are alive.
        let pairs = entries.iter().map(|&entry| unsafe { read_entry(entry) });
        (!entries.is_empty()).then(|| (topic, pairs.collect()))
    });
    configs.collect()
}

/// # Safety
/// The entry is alive.
unsafe fn read_entry(entry: *const sys::rd_kafka_ConfigEntry_t) -> (String, String) {
    // SAFETY: the entry is alive and owns the returned name.
    let name = unsafe { sys::rd_kafka_ConfigEntry_name(entry) };
    // SAFETY: a C string that lives as long as the entry.
    let name = unsafe { text(name) };
    // SAFETY: the entry is alive and owns the returned value, which may be null.
    let value = unsafe { sys::rd_kafka_ConfigEntry_value(entry) };
    // SAFETY: null, or a C string that lives as long as the entry.
    let value = unsafe { text(value) };
    (name.into_owned(), value.into_owned())
}
