//! Lists the members of sinks' consumer groups. Tasks that start together share their requests.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use towpath_kafka_api::{ClientError, GroupMember};
use towpath_librdkafka::list_groups;

use super::{Admin, MOCK_CLUSTER};
use crate::config::Settings;
use crate::groups::to_member;
use crate::shared_request::SharedRequest;

/// The timeout of a listing. It is short, because a task waits for it, and a listing asks every broker.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The most groups that are requested one by one. Each request transfers the names of all groups, so for more, a
/// single request describes them all.
const MAX_SINGLE_GROUPS: usize = 8;

const WHAT: &str = "the consumer group's members could not be listed";

struct Listed {
    members: HashMap<String, Vec<GroupMember>>,
    /// Whether every broker has responded, so that a missing group does not exist.
    is_complete: bool,
}

/// The listings that tasks are waiting for, by client settings. A std mutex: never held across an await.
#[derive(Default)]
pub(crate) struct MemberListings(Mutex<HashMap<Settings, Weak<Listing>>>);

struct Listing {
    /// The groups of the waiting callers. A std mutex: never held across an await.
    wanted: Mutex<Vec<Weak<str>>>,
    request: SharedRequest<Arc<Listed>>,
}

impl MemberListings {
    /// Returns a group's current members. A group with `group.protocol=consumer` appears to have none.
    pub(crate) async fn members(&self, admin: &Admin, group: &str) -> Result<Vec<GroupMember>, ClientError> {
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
        match listed.members.get(&*name) {
            Some(members) => Ok(members.clone()),
            None if listed.is_complete => Ok(Vec::new()),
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

/// Uses the group listing, because librdkafka's DescribeConsumerGroups uses freed memory after a timeout.
async fn list(admin: Admin, groups: BTreeSet<Arc<str>>) -> Result<Arc<Listed>, ClientError> {
    let listed = admin.ask(WHAT, move |client| {
        let deadline = Instant::now() + TIMEOUT;
        let client = client.inner();
        let mut listed = Listed {
            members: HashMap::new(),
            is_complete: true,
        };

        // The built-in broker does not support the request.
        let cluster = client.fetch_cluster_id(TIMEOUT);
        if cluster.is_some_and(|id| id.starts_with(MOCK_CLUSTER)) {
            return Ok(listed);
        }

        let filters = if groups.len() <= MAX_SINGLE_GROUPS {
            groups.iter().map(|group| Some(&**group)).collect()
        } else {
            vec![None]
        };
        for filter in filters {
            let list = list_groups(client, filter, deadline.saturating_duration_since(Instant::now()))?;
            for (name, members) in list.groups {
                let known = listed.members.entry(name).or_default();
                known.extend(members.into_iter().map(to_member));
            }
            if !list.is_complete {
                listed.is_complete = false;
                break;
            }
        }
        Ok(listed)
    });
    listed.await.map(Arc::new)
}
