//! Lists groups with their members. Unlike the `rdkafka` crate, this returns the part of a listing that has arrived when
//! a broker does not respond, and does not leak it.

use std::ffi::{CString, c_int};
use std::ptr;
use std::time::Duration;

use rdkafka::client::{Client, ClientContext};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka_sys as sys;

use crate::ErrorCode;
use crate::native::{elements, text};

/// The groups that the brokers have listed.
#[derive(Debug)]
pub struct GroupList {
    /// Each group's name and members.
    pub groups: Vec<(String, Vec<ListedMember>)>,
    /// Whether every broker has responded. If not, the groups that the others coordinate are missing.
    pub is_complete: bool,
}

/// A member of a listed group.
#[derive(Debug)]
pub struct ListedMember {
    pub id: String,
    pub client_id: String,
    pub host: String,
}

/// Asks every broker for one group, or for all that the client may describe. Blocks the thread.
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

/// # Safety
/// The group is part of a live list.
unsafe fn copy_group(group: &sys::rd_kafka_group_info) -> (String, Vec<ListedMember>) {
    // SAFETY: every text of a group is null or a C string that lives as long as the list.
    let copy = |field| unsafe { text(field) }.into_owned();
    // SAFETY: the group has `member_cnt` members.
    let members = unsafe { elements(group.members, count(group.member_cnt)) };

    let members = members.iter().map(|member| ListedMember {
        id: copy(member.member_id.cast_const()),
        client_id: copy(member.client_id.cast_const()),
        host: copy(member.client_host.cast_const()),
    });
    (copy(group.group.cast_const()), members.collect())
}

fn count(count: c_int) -> usize {
    usize::try_from(count).unwrap_or(0)
}
