//! Lists groups and their members. These calls block the thread.
//!
//! Unlike the `rdkafka` crate, [`list_groups`] returns the part of a listing that has arrived when a broker does not
//! respond, and does not leak it.

use std::collections::HashSet;
use std::ffi::{CString, c_int};
use std::ptr;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka_sys as sys;

use crate::ErrorCode;
use crate::native::admin::{Options, Replies};
use crate::native::{Event, elements, text};

/// The groups that the brokers have listed.
#[derive(Debug)]
pub struct GroupList {
    pub groups: Vec<ListedGroup>,
    /// `false` if a broker has not responded. Groups can be missing even if it is `true`, because librdkafka forgets a
    /// broker's error when another broker responds later. [`list_group_names`] does not.
    pub is_complete: bool,
}

/// A group, as the classic protocol describes it.
#[derive(Debug)]
pub struct ListedGroup {
    pub name: String,
    /// The ID of the broker that has listed the group.
    pub coordinator: i32,
    /// Whether the coordinator has no classic group of this name. The group then has another protocol, such as
    /// `group.protocol=consumer`, or has just been deleted. [`describe_groups`] returns its members.
    pub is_dead: bool,
    pub members: Result<Vec<ListedMember>, ErrorCode>,
}

/// A member of a group.
#[derive(Debug)]
pub struct ListedMember {
    pub id: String,
    /// A static member's `group.instance.id`. Only [`describe_groups`] reports it.
    pub instance_id: Option<String>,
    pub client_id: String,
    pub host: String,
}

/// A group's name, and its members or the reason why they are unknown.
pub type DescribedGroup = (String, Result<Vec<ListedMember>, ErrorCode>);

/// Asks every broker for one group, or for all that the client may describe.
///
/// # Errors
/// If a request fails, or no group has arrived when the timeout ends.
pub fn list_groups<C: ClientContext>(
    client: &Client<C>,
    group: Option<&str>,
    timeout: Duration,
) -> KafkaResult<GroupList> {
    let group = group.map(CString::new).transpose()?;
    let name = group.as_ref().map_or(ptr::null(), |name| name.as_ptr());
    let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);

    let mut list = ptr::null();
    // SAFETY: the client is borrowed, and the name is null or a C string that lives for the call.
    let code = unsafe { sys::rd_kafka_list_groups(client.native_ptr(), name, &raw mut list, millis) };
    let code = ErrorCode::from(code);
    // SAFETY: null, or a list that we own until it is destroyed below.
    let Some(listed) = (unsafe { list.as_ref() }) else {
        return Err(KafkaError::GroupListFetch(code));
    };

    // SAFETY: the list has `group_cnt` groups.
    let groups = unsafe { elements(listed.groups, count(listed.group_cnt)) };
    // SAFETY: the groups are alive.
    let groups = groups.iter().map(|group| unsafe { copy_group(group) }).collect();
    // SAFETY: the list is ours and not used after this.
    unsafe { sys::rd_kafka_group_list_destroy(list) };

    Ok(GroupList {
        groups,
        is_complete: code == ErrorCode::NoError,
    })
}

/// Returns the names of all consumer groups that the client may describe.
///
/// # Errors
/// If any broker fails to list its groups, as it does while it is loading some of them.
pub fn list_group_names<C: ClientContext>(
    client: &Client<C>,
    timeout: Duration,
) -> Result<HashSet<String>, ErrorCode> {
    let rk = client.native_ptr();
    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_LISTCONSUMERGROUPS;
    // SAFETY: the client is borrowed and outlives both the options and the queue.
    let options = unsafe { Options::new(rk, operation, timeout) };
    // SAFETY: as above.
    let replies = unsafe { Replies::new(rk) };
    // SAFETY: everything is alive, and librdkafka copies the options.
    unsafe { sys::rd_kafka_ListConsumerGroups(rk, options.ptr(), replies.ptr()) };

    let event = await_result(&replies, timeout)?;
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_ListConsumerGroups_result(event.ptr()) };
    if result.is_null() {
        return Err(ErrorCode::BadMessage);
    }

    let mut len = 0;
    // SAFETY: the result, and everything that it points to, lives as long as the event.
    let errors = unsafe { sys::rd_kafka_ListConsumerGroups_result_errors(result, &raw mut len) };
    // SAFETY: the array has `len` errors.
    if let Some(&error) = unsafe { elements(errors, len) }.first() {
        // SAFETY: the error is part of the result.
        return Err(unsafe { sys::rd_kafka_error_code(error) }.into());
    }

    // SAFETY: the result is alive.
    let groups = unsafe { sys::rd_kafka_ListConsumerGroups_result_valid(result, &raw mut len) };
    // SAFETY: the array has `len` groups.
    let names = unsafe { elements(groups, len) }.iter().map(|&group| {
        // SAFETY: the group is part of the result.
        let name = unsafe { sys::rd_kafka_ConsumerGroupListing_group_id(group) };
        // SAFETY: a C string that lives as long as the group.
        unsafe { text(name) }.into_owned()
    });
    Ok(names.collect())
}

/// Asks a coordinator for the members of consumer groups of either protocol. The names must be distinct.
///
/// The caller must name the coordinator. If librdkafka looks it up, it resumes a request that has timed out once the
/// coordinator is back, and then uses freed memory.
///
/// # Errors
/// If there is no result for any group.
pub fn describe_groups<C: ClientContext>(
    client: &Client<C>,
    coordinator: i32,
    groups: &[String],
    timeout: Duration,
) -> Result<Vec<DescribedGroup>, ErrorCode> {
    // librdkafka would ignore such an ID, and look up the coordinator.
    if coordinator < 0 {
        return Err(ErrorCode::CoordinatorNotAvailable);
    }
    let names: Result<Vec<_>, _> = groups.iter().map(|name| CString::new(name.as_str())).collect();
    let names = names.map_err(|_| ErrorCode::InvalidGroupId)?;
    let mut pointers: Vec<_> = names.iter().map(|name| name.as_ptr()).collect();

    let rk = client.native_ptr();
    let operation = sys::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBECONSUMERGROUPS;
    // SAFETY: the client is borrowed and outlives both the options and the queue.
    let options = unsafe { Options::new(rk, operation, timeout) }.for_broker(coordinator);
    // SAFETY: as above.
    let replies = unsafe { Replies::new(rk) };
    let first = pointers.as_mut_ptr();
    // SAFETY: everything is alive, and librdkafka copies the names and the options.
    unsafe { sys::rd_kafka_DescribeConsumerGroups(rk, first, names.len(), options.ptr(), replies.ptr()) };

    let event = await_result(&replies, timeout)?;
    // SAFETY: the event is alive. The result is null for other event types.
    let result = unsafe { sys::rd_kafka_event_DescribeConsumerGroups_result(event.ptr()) };
    if result.is_null() {
        return Err(ErrorCode::BadMessage);
    }

    let mut len = 0;
    // SAFETY: the result, and everything that it points to, lives as long as the event.
    let described = unsafe { sys::rd_kafka_DescribeConsumerGroups_result_groups(result, &raw mut len) };
    // SAFETY: the array has `len` groups.
    let described = unsafe { elements(described, len) }.iter();
    // SAFETY: the groups are alive.
    Ok(described.map(|&group| unsafe { copy_described(group) }).collect())
}

fn await_result(replies: &Replies, timeout: Duration) -> Result<Event, ErrorCode> {
    // librdkafka fails a request that is not answered within `timeout`, so the longer wait is only a safeguard.
    let event = replies.wait(timeout.saturating_mul(2));
    let event = event.ok_or(ErrorCode::OperationTimedOut)?;
    match ErrorCode::from(event.error()) {
        ErrorCode::NoError => Ok(event),
        code => Err(code),
    }
}

/// # Safety
/// The group is part of a live list.
unsafe fn copy_group(group: &sys::rd_kafka_group_info) -> ListedGroup {
    // SAFETY: every text of a group is null or a C string that lives as long as the list.
    let copy = |field| unsafe { text(field) }.into_owned();
    // SAFETY: the group has `member_cnt` members.
    let members = unsafe { elements(group.members, count(group.member_cnt)) };

    let members = members.iter().map(|member| ListedMember {
        id: copy(member.member_id.cast_const()),
        instance_id: None,
        client_id: copy(member.client_id.cast_const()),
        host: copy(member.client_host.cast_const()),
    });
    ListedGroup {
        name: copy(group.group.cast_const()),
        coordinator: group.broker.id,
        is_dead: copy(group.state.cast_const()) == "Dead",
        members: match ErrorCode::from(group.err) {
            ErrorCode::NoError => Ok(members.collect()),
            code => Err(code),
        },
    }
}

/// # Safety
/// The group is part of a live result.
unsafe fn copy_described(group: *const sys::rd_kafka_ConsumerGroupDescription_t) -> DescribedGroup {
    // SAFETY: the group is alive.
    let name = unsafe { sys::rd_kafka_ConsumerGroupDescription_group_id(group) };
    // SAFETY: a C string that lives as long as the group.
    let name = unsafe { text(name) }.into_owned();

    // SAFETY: the group is alive.
    let error = unsafe { sys::rd_kafka_ConsumerGroupDescription_error(group) };
    if !error.is_null() {
        // SAFETY: the error is part of the group.
        return (name, Err(unsafe { sys::rd_kafka_error_code(error) }.into()));
    }

    // SAFETY: the group is alive.
    let len = unsafe { sys::rd_kafka_ConsumerGroupDescription_member_count(group) };
    let members = (0..len).map(|index| {
        // SAFETY: the group has `len` members.
        let member = unsafe { sys::rd_kafka_ConsumerGroupDescription_member(group, index) };
        // SAFETY: the member is part of the group.
        unsafe { copy_member(member) }
    });
    (name, Ok(members.collect()))
}

/// # Safety
/// The member is part of a live result.
unsafe fn copy_member(member: *const sys::rd_kafka_MemberDescription_t) -> ListedMember {
    let copy = |field: unsafe extern "C" fn(_) -> _| {
        // SAFETY: the member is alive.
        let lent = unsafe { field(member) };
        // SAFETY: null, or a C string that lives as long as the member.
        unsafe { text(lent) }.into_owned()
    };
    ListedMember {
        id: copy(sys::rd_kafka_MemberDescription_consumer_id),
        instance_id: Some(copy(sys::rd_kafka_MemberDescription_group_instance_id))
            .filter(|id| !id.is_empty()),
        client_id: copy(sys::rd_kafka_MemberDescription_client_id),
        host: copy(sys::rd_kafka_MemberDescription_host),
    }
}

fn count(count: c_int) -> usize {
    usize::try_from(count).unwrap_or(0)
}
