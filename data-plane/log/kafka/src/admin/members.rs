//! Lists the members of sinks' consumer groups. Tasks that start together share their requests.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use rdkafka::error::KafkaResult;
use towpath_kafka_api::ClientError;
use towpath_librdkafka::{
    DescribedGroup, ErrorCode, GroupList, ListedGroup, ListedMember, describe_groups, list_group_names,
    list_groups,
};

use super::{Admin, KafkaAdmin, MOCK_CLUSTER};
use crate::config::Settings;
use crate::errors::client_error;
use crate::groups::to_member;
use crate::membership::{GroupType, Member};
use crate::shared_request::SharedRequest;

/// The timeout of each step of a listing. It is short, because a task waits for it, and a listing asks every broker.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The most groups that are requested one by one. Each request transfers the names of all groups, so for more, a
/// single request describes them all.
const MAX_SINGLE_GROUPS: usize = 8;

const WHAT: &str = "the consumer group's members could not be listed";

/// Each group's members. A group that does not exist has none. A group is absent if a broker has not responded.
type Listed = HashMap<String, Result<Vec<Member>, ErrorCode>>;

/// The listings that tasks are waiting for, by client settings. A std mutex: never held across an await.
#[derive(Default)]
pub(crate) struct MemberListings(Mutex<HashMap<Settings, Weak<Listing>>>);

struct Listing {
    /// The groups of the waiting callers. A std mutex: never held across an await.
    wanted: Mutex<Vec<Weak<str>>>,
    request: SharedRequest<Arc<Listed>>,
}

impl MemberListings {
    /// Returns a group's current members.
    pub(crate) async fn members(&self, admin: &Admin, group: &str) -> Result<Vec<Member>, ClientError> {
        let listing = self.listing(&admin.settings);
        let name = Arc::<str>::from(group);
        let wanted = || listing.wanted.lock().unwrap_or_else(PoisonError::into_inner);
        wanted().push(Arc::downgrade(&name));

        let start = || {
            let mut wanted = wanted();
            wanted.retain(|name| name.strong_count() > 0);
            list(admin.clone(), wanted.iter().filter_map(Weak::upgrade).collect()).boxed()
        };
        let listed = listing.request.get(Instant::now(), start).await?;
        match listed.get(&*name) {
            Some(members) => members.clone().map_err(|code| client_error(WHAT, code)),
            None => Err(ClientError::Retriable(format!(
                "{WHAT}: a broker did not respond"
            ))),
        }
    }

    fn listing(&self, settings: &Settings) -> Arc<Listing> {
        let mut listings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        listings.retain(|_, listing| listing.strong_count() > 0);
        if let Some(listing) = listings.get(settings).and_then(Weak::upgrade) {
            return listing;
        }

        let listing = Arc::new(Listing {
            wanted: Mutex::default(),
            request: SharedRequest::new(Duration::ZERO),
        });
        listings.insert(settings.clone(), Arc::downgrade(&listing));
        listing
    }
}

async fn list(admin: Admin, groups: BTreeSet<Arc<str>>) -> Result<Arc<Listed>, ClientError> {
    let listed = admin.ask(WHAT, move |admin| {
        let deadline = Instant::now() + TIMEOUT;
        let client = admin.inner();

        // The built-in broker does not support the request.
        let cluster = client.fetch_cluster_id(TIMEOUT);
        if cluster.is_some_and(|id| id.starts_with(MOCK_CLUSTER)) {
            let empty = groups.iter().map(|group| (group.to_string(), Ok(Vec::new())));
            return Ok(empty.collect());
        }

        let list = list_wanted(admin, &groups, deadline)?;
        let mut listed = describe(admin, list.groups);
        if list.is_complete {
            confirm_missing(admin, &groups, &mut listed);
        }
        Ok(listed)
    });
    listed.await.map(Arc::new)
}

/// Asks every broker for the groups. This also finds their coordinators, which [`describe_groups`] needs.
fn list_wanted(admin: &KafkaAdmin, groups: &BTreeSet<Arc<str>>, deadline: Instant) -> KafkaResult<GroupList> {
    let filters = if groups.len() <= MAX_SINGLE_GROUPS {
        groups.iter().map(|group| Some(&**group)).collect()
    } else {
        vec![None]
    };

    let mut wanted = GroupList {
        groups: Vec::new(),
        is_complete: true,
    };
    for filter in filters {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let mut list = list_groups(admin.inner(), filter, timeout)?;
        list.groups.retain(|group| groups.contains(group.name.as_str()));
        wanted.groups.append(&mut list.groups);
        if !list.is_complete {
            wanted.is_complete = false;
            break;
        }
    }
    Ok(wanted)
}

/// Returns the members of listed groups. The listing has those of classic groups, and the others are requested.
fn describe(admin: &KafkaAdmin, groups: Vec<ListedGroup>) -> Listed {
    let mut listed = Listed::new();
    let mut by_coordinator = BTreeMap::<_, Vec<_>>::new();
    for group in groups {
        if group.is_dead && group.members.is_ok() {
            let names = by_coordinator.entry(group.coordinator).or_default();
            names.push(group.name);
        } else {
            add(&mut listed, (group.name, group.members), GroupType::Classic);
        }
    }

    let deadline = Instant::now() + TIMEOUT;
    for (coordinator, names) in by_coordinator {
        let timeout = deadline.saturating_duration_since(Instant::now());
        let described = describe_groups(admin.inner(), coordinator, &names, timeout)
            .unwrap_or_else(|code| names.into_iter().map(|name| (name, Err(code))).collect());
        for group in described {
            add(&mut listed, group, GroupType::Consumer);
        }
    }
    listed
}

fn add(listed: &mut Listed, (name, members): DescribedGroup, group_type: GroupType) {
    let convert = |mut member: ListedMember| Member {
        group_type,
        instance_id: member.instance_id.take(),
        details: to_member(member),
    };

    // Two brokers can list a group while its coordinator moves.
    let known = listed.entry(name).or_insert(Ok(Vec::new()));
    match (known, members) {
        (Ok(known), Ok(members)) => known.extend(members.into_iter().map(convert)),
        (known, Err(code)) => *known = Err(code),
        (Err(_), Ok(_)) => {}
    }
}

/// Adds the groups that do not exist. A group is also missing from a listing while its coordinator is loading it, and
/// only the listing of names reliably reports that.
fn confirm_missing(admin: &KafkaAdmin, groups: &BTreeSet<Arc<str>>, listed: &mut Listed) {
    let missing = groups.iter().filter(|group| !listed.contains_key(&***group));
    let missing: Vec<_> = missing.map(ToString::to_string).collect();
    if missing.is_empty() {
        return;
    }

    let names = list_group_names(admin.inner(), TIMEOUT);
    for group in missing {
        let members = match &names {
            // The group has been loaded or created since the first listing.
            Ok(names) if names.contains(&group) => Err(ErrorCode::CoordinatorLoadInProgress),
            Ok(_) => Ok(Vec::new()),
            Err(code) => Err(*code),
        };
        listed.insert(group, members);
    }
}
