//! Static group membership for sink tasks.
//!
//! A crashed worker cannot leave its groups, and a group waits for the session timeout (45 s by default) before it
//! reassigns a lost member's partitions. So each task gets its own `group.instance.id`: a restarted task takes over its
//! partitions at once, without a rebalance, and any earlier instance is fenced. A task that stops cleanly leaves the
//! group, as in Kafka Connect, so that its partitions are reassigned at once.
//!
//! An instance id ends with a *tag* that is derived from the worker configuration. A broker starts a static member's ID
//! with its instance id, so the tag shows which members of a group are this cluster's tasks. With
//! `group.protocol=consumer`, tasks are dynamic members, and the tag ends their `client.id` instead.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use towpath_connect::ConfigMap;
use towpath_kafka_api::{ClientOwner, GroupMember};

use crate::config::Settings;

const KEY: &str = "group.instance.id";
const CLIENT_ID: &str = "client.id";
const CLIENT_ID_PREFIX: &str = "connector-consumer-";
/// The Java client's length limit for instance ids, which is the same as for topic names.
const MAX_LEN: usize = 249;
/// The worker settings that identify a Connect cluster. The order of the `control.plane.endpoints` list is ignored.
const OF_CLUSTER: [&str; 2] = ["group.id", "control.plane.endpoints"];
/// Settings that distinguish standalone processes on the same host.
const OF_PROCESS: [&str; 2] = ["offset.storage.file.filename", "listeners"];
/// The length of a worker's tag.
const TAG_LEN: usize = 8;
/// The length of the random tag of [`Lost::ToAnother`].
const RANDOM_TAG_LEN: usize = 16;
/// The lengths of the parts of a UUID, with which a broker ends a member ID.
const UUID_PARTS: [usize; 5] = [8, 4, 4, 4, 12];
const HOST_NAME: &str = "/proc/sys/kernel/hostname";

/// If an instance id is fenced twice within this time, another Connect cluster is assumed to be using it.
const CONFLICT_WINDOW: Duration = Duration::from_secs(300);

/// Whether the consumer leaves its group when it is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnClose {
    Leave,
    /// Do not leave explicitly. If the user configured static membership, the member stays until its session times out,
    /// as with the Java client. Also used when there is no instance id.
    AsConfigured,
}

/// A member of a sink's group.
#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) group_type: GroupType,
    /// A static member's `group.instance.id`. A classic group does not report it.
    pub(crate) instance_id: Option<String>,
    pub(crate) details: GroupMember,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum GroupType {
    Classic,
    /// A group of KIP-848, which can have members of both protocols.
    Consumer,
}

/// Assigns instance ids to a worker's sink tasks.
#[derive(Debug)]
pub(crate) struct InstanceIds {
    /// The suffix of every instance id in this cluster.
    cluster: String,
    /// The tags of this cluster's workers. They differ if the workers' `control.plane.endpoints` do.
    tags: Mutex<Tags>,
    /// Which instance ids were fenced, and when.
    lost: Mutex<HashMap<String, Lost>>,
}

#[derive(Debug, Default)]
struct Tags {
    known: HashSet<String>,
    /// Whether some worker's tag is unknown, because that worker or the leader has the previous release.
    is_incomplete: bool,
}

#[derive(Clone, Copy, Debug)]
enum Lost {
    Once(Instant),
    /// Another Connect cluster uses the same instance id. Holds the random suffix that replaces the cluster suffix.
    ToAnother(u64),
}

/// The instance id of one task.
#[derive(Clone, Debug)]
pub(crate) struct InstanceId {
    instance_ids: Arc<InstanceIds>,
    name: String,
    pub(crate) on_close: OnClose,
}

impl InstanceIds {
    /// Derives the id suffix of the cluster or standalone process from the worker configuration.
    pub(crate) fn from_worker_config(worker: &ConfigMap) -> Self {
        let host = std::fs::read_to_string(HOST_NAME).unwrap_or_default();
        Self {
            cluster: cluster(worker, &host),
            tags: Mutex::default(),
            lost: Mutex::default(),
        }
    }

    pub(crate) fn tag(&self) -> &str {
        &self.cluster
    }

    /// Takes the tags of the connected workers. A worker of the previous release has an empty tag, and a leader of that
    /// release sends an empty list.
    pub(crate) fn add_tags(&self, connected: Vec<String>) {
        let mut tags = self.tags.lock().unwrap_or_else(PoisonError::into_inner);
        tags.is_incomplete = connected.is_empty() || connected.iter().any(String::is_empty);
        tags.known
            .extend(connected.into_iter().filter(|tag| !tag.is_empty()));
    }

    /// Whether a member is certainly not a task of this cluster. `settings` are those of the consumer of `owner`, before
    /// [`Self::name`] has changed them.
    pub(crate) fn is_foreign(&self, member: &Member, settings: &Settings, owner: &ClientOwner) -> bool {
        let client_id = &member.details.client_id;
        match (member.group_type, &member.instance_id) {
            (GroupType::Classic, _) => match without_uuid(&member.details.id) {
                // Brokers other than Kafka may form their member IDs differently.
                None => false,
                // A dynamic member is named after its client, and every task in a classic group is a static member.
                Some(name) => name == client_id || self.is_foreign_instance(name, settings),
            },
            (GroupType::Consumer, Some(name)) => self.is_foreign_instance(name, settings),
            // If the user sets the client IDs, they have no tag, and those on other workers are unknown.
            (GroupType::Consumer, None) => {
                (is_classic(settings) || has_default_client_id(settings, owner))
                    && self.is_foreign_client(client_id)
            }
        }
    }

    fn is_foreign_instance(&self, name: &str, settings: &Settings) -> bool {
        // If the user sets the instance ids, those on other workers are unknown.
        if settings.get(KEY).is_some() || !name.chars().all(is_allowed) {
            return false;
        }

        let tag = tag_of(name);
        let is_random = tag.len() == RANDOM_TAG_LEN && is_hex(tag);
        let tags = self.tags.lock().unwrap_or_else(PoisonError::into_inner);
        let may_be_unreported = tags.is_incomplete && tag.len() == TAG_LEN && is_hex(tag);
        tag != self.cluster && !tags.known.contains(tag) && !is_random && !may_be_unreported
    }

    fn is_foreign_client(&self, client_id: &str) -> bool {
        let tag = tag_of(client_id);
        let tags = self.tags.lock().unwrap_or_else(PoisonError::into_inner);
        // The previous release does not tag its client IDs.
        let may_be_untagged = tags.is_incomplete && client_id.starts_with(CLIENT_ID_PREFIX);
        tag != self.cluster && !tags.known.contains(tag) && !may_be_untagged
    }

    /// Sets the task's `group.instance.id` in `settings`, or with `group.protocol=consumer` tags its `client.id`. A value
    /// that the user has set is kept.
    pub(crate) fn name(self: &Arc<Self>, settings: &mut Settings, owner: &ClientOwner) -> InstanceId {
        // With `group.protocol=consumer`, a new member cannot take over an instance id that is in use, so an id would
        // only block restarts.
        let is_classic = is_classic(settings);
        if !is_classic && has_default_client_id(settings, owner) {
            settings.set(
                CLIENT_ID,
                format!("{}-{}", default_client_id(owner), self.cluster),
            );
        }

        let mut instance = InstanceId {
            instance_ids: Arc::clone(self),
            name: String::new(),
            on_close: OnClose::AsConfigured,
        };
        if is_classic && settings.get(KEY).is_none() {
            instance.name = instance_id(owner, &self.cluster);
            instance.on_close = OnClose::Leave;
            let lost = self.lost.lock().unwrap_or_else(PoisonError::into_inner);
            let name = match lost.get(&instance.name) {
                Some(Lost::ToAnother(own)) => instance_id(owner, &format!("{own:0RANDOM_TAG_LEN$x}")),
                Some(Lost::Once(_)) | None => instance.name.clone(),
            };
            settings.set(KEY, name);
        }
        instance
    }
}

impl InstanceId {
    /// Records that another member fenced this id. A single fencing is caused by a newer run of the task. A second one
    /// within [`CONFLICT_WINDOW`] suggests another cluster with the same settings, so the task switches to a random
    /// suffix.
    pub(crate) fn mark_fenced(&self) {
        let now = Instant::now();
        let mut lost = self
            .instance_ids
            .lost
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let next = match lost.get(&self.name) {
            Some(Lost::Once(last)) if now - *last < CONFLICT_WINDOW => {
                tracing::warn!(
                    place = self.name,
                    "another cluster with the same `group.id` has a connector of this name: both share its partitions from now on"
                );
                Lost::ToAnother(RandomState::new().hash_one(now))
            }
            Some(Lost::ToAnother(own)) => Lost::ToAnother(*own),
            Some(Lost::Once(_)) | None => Lost::Once(now),
        };
        lost.insert(self.name.clone(), next);
    }
}

/// Returns the client ID that a sink task's consumer has in Kafka Connect.
pub(crate) fn default_client_id(owner: &ClientOwner) -> String {
    format!("{CLIENT_ID_PREFIX}{}-{}", owner.connector, owner.task)
}

fn has_default_client_id(settings: &Settings, owner: &ClientOwner) -> bool {
    settings.get(CLIENT_ID) == Some(default_client_id(owner).as_str())
}

fn is_classic(settings: &Settings) -> bool {
    let protocol = settings.get("group.protocol");
    protocol.is_none_or(|protocol| protocol == "classic")
}

fn tag_of(name: &str) -> &str {
    name.rsplit('-').next().unwrap_or_default()
}

fn cluster(worker: &ConfigMap, host: &str) -> String {
    let mut hash = Sha256::new();
    let mut add = |key: &str| {
        let mut items: Vec<_> = worker
            .get(key)
            .unwrap_or_default()
            .split(',')
            .map(str::trim)
            .collect();
        items.sort_unstable();
        hash.update(items.join(","));
        hash.update([0]);
    };

    OF_CLUSTER.iter().for_each(|key| add(key));
    if worker.get("group.id").is_none() {
        OF_PROCESS.iter().for_each(|key| add(key));
        hash.update(host.trim());
    }

    hex::encode(&hash.finalize()[..TAG_LEN / 2])
}

/// Builds the instance id. It includes the connector name and cluster suffix, because connectors can share a group.
fn instance_id(owner: &ClientOwner, whose: &str) -> String {
    let end = format!("-{}-{whose}", owner.task);
    let connector = owner.connector.chars();
    let connector = connector.map(|letter| if is_allowed(letter) { letter } else { '_' });
    connector.take(MAX_LEN - end.len()).chain(end.chars()).collect()
}

/// Whether an instance id may contain this character.
fn is_allowed(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-')
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the `NAME` of a member ID that has the form `NAME-UUID`.
fn without_uuid(member_id: &str) -> Option<&str> {
    UUID_PARTS.iter().rev().try_fold(member_id, |rest, len| {
        let (rest, part) = rest.rsplit_once('-')?;
        (part.len() == *len && is_hex(part)).then_some(rest)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owner(connector: &str, task: u32) -> ClientOwner {
        ClientOwner {
            connector: connector.into(),
            task,
            overrides: ConfigMap::new(),
        }
    }

    fn instance_ids(worker: &[(&str, &str)]) -> Arc<InstanceIds> {
        Arc::new(InstanceIds::from_worker_config(&worker.iter().copied().collect()))
    }

    fn name_in(instance_ids: &Arc<InstanceIds>) -> (String, InstanceId) {
        let mut settings = Settings::default();
        let instance = instance_ids.name(&mut settings, &owner("orders", 3));
        assert_eq!(instance.on_close, OnClose::Leave);
        (settings.get(KEY).unwrap().to_owned(), instance)
    }

    fn classic_member(name: &str, client_id: &str) -> Member {
        Member {
            group_type: GroupType::Classic,
            instance_id: None,
            details: GroupMember {
                id: format!("{name}-0b5e7a52-9c1d-4e0f-8a33-5d2f6c7e9b10"),
                client_id: client_id.to_owned(),
                host: String::new(),
            },
        }
    }

    #[test]
    fn group_instance_id_is_stable_and_differs_between_clusters() {
        let cluster = |group, endpoints| {
            let settings = [("group.id", group), ("control.plane.endpoints", endpoints)];
            name_in(&instance_ids(&settings)).0
        };
        let own = cluster("a", "x:1,y:1");
        assert!(own.starts_with("orders-3-"), "{own}");
        assert_eq!(cluster("a", "y:1, x:1"), own, "the order does not matter");
        assert_ne!(cluster("b", "x:1,y:1"), own);
        assert_ne!(cluster("a", "z:1"), own);
        let process = |file| name_in(&instance_ids(&[("offset.storage.file.filename", file)])).0;
        assert_eq!(process("/a"), process("/a"));
        assert_ne!(process("/a"), process("/b"));
    }

    #[test]
    fn group_instance_id_changes_after_being_fenced_twice() {
        let instance_ids = instance_ids(&[("group.id", "a")]);
        let (name, instance) = name_in(&instance_ids);
        instance.mark_fenced();
        assert_eq!(
            name_in(&instance_ids).0,
            name,
            "a later run has taken it, for all that is known"
        );
        instance.mark_fenced();
        let (own, instance) = name_in(&instance_ids);
        assert_ne!(own, name);
        instance.mark_fenced();
        assert_eq!(name_in(&instance_ids).0, own);
    }

    #[test]
    fn member_is_foreign_only_if_it_cannot_be_a_task_of_this_cluster() {
        let ours = instance_ids(&[("group.id", "a"), ("control.plane.endpoints", "x:1")]);
        let changed = instance_ids(&[("group.id", "a"), ("control.plane.endpoints", "x:1,y:1")]);
        ours.add_tags(vec![changed.tag().to_owned()]);
        let other = name_in(&instance_ids(&[("group.id", "b")])).0;
        let client = "connector-consumer-orders-3";
        let is_foreign = |name: &str, settings: &Settings| {
            ours.is_foreign(&classic_member(name, client), settings, &owner("orders", 3))
        };

        let mut configured = Settings::default();
        configured.set(KEY, "mine");
        for (what, name, by_default, with_configured_id) in [
            ("a crashed run", name_in(&ours).0, false, false),
            ("a worker with other endpoints", name_in(&changed).0, false, false),
            (
                "another connector",
                instance_id(&owner("b", 0), ours.tag()),
                false,
                false,
            ),
            (
                "a task that was fenced twice",
                "orders-0-00000000000000ff".to_owned(),
                false,
                false,
            ),
            (
                "another kind of broker",
                format!("host:c:group:I:{client}"),
                false,
                false,
            ),
            ("Kafka Connect", client.to_owned(), true, true),
            ("another Towpath cluster", other, true, false),
            ("a static consumer", "app-1".to_owned(), true, false),
        ] {
            assert_eq!(is_foreign(&name, &Settings::default()), by_default, "{what}");
            assert_eq!(is_foreign(&name, &configured), with_configured_id, "{what}");
        }
        assert_eq!(without_uuid("0x7f3a4c001b20"), None);
    }

    #[test]
    fn unknown_tag_is_foreign_only_once_every_worker_has_reported_its_own() {
        let ours = instance_ids(&[("group.id", "a")]);
        let other = instance_ids(&[("group.id", "a"), ("control.plane.endpoints", "x:1")]);
        let is_foreign = |name: &str| {
            let member = classic_member(name, "client");
            ours.is_foreign(&member, &Settings::default(), &owner("orders", 3))
        };

        let own = || ours.tag().to_owned();
        for (what, tags, expected) in [
            ("a leader of the previous release", vec![], false),
            (
                "a worker of the previous release",
                vec![String::new(), own()],
                false,
            ),
            ("a complete upgrade", vec![own()], true),
        ] {
            ours.add_tags(tags);
            assert_eq!(is_foreign(&name_in(&other).0), expected, "{what}");
            assert!(is_foreign("client") && is_foreign("app-1"), "{what}");
        }
    }

    #[test]
    fn member_of_a_consumer_protocol_group_is_foreign_only_if_it_cannot_be_a_task_of_this_cluster() {
        const CONNECT: &str = "connector-consumer-orders-3";
        let task = owner("orders", 3);
        let settings = |protocol: &str, client_id: &str| {
            let mut settings = Settings::default();
            settings.set("group.protocol", protocol);
            settings.set(CLIENT_ID, client_id);
            settings
        };
        let client_id_in = |instance_ids: &Arc<InstanceIds>, client_id: &str| {
            let mut settings = settings("consumer", client_id);
            instance_ids.name(&mut settings, &task);
            settings.get(CLIENT_ID).unwrap().to_owned()
        };
        let [ours, changed, other] = ["a", "b", "c"].map(|group| instance_ids(&[("group.id", group)]));
        let [own, peer, foreign] = [&ours, &changed, &other].map(|ids| client_id_in(ids, CONNECT));
        assert_eq!(client_id_in(&ours, "mine"), "mine");

        let own_instance = Some(name_in(&ours).0);
        let foreign_instance = Some(name_in(&other).0);
        // The flags say whether the member is foreign by default, to a task with a configured client ID, and during an
        // upgrade.
        for (what, instance_id, client_id, expected) in [
            ("a task", None, own.as_str(), [false; 3]),
            ("another worker's task", None, peer.as_str(), [false; 3]),
            ("a classic task", own_instance, CONNECT, [false; 3]),
            ("an application", None, "app", [true, false, true]),
            ("a static application", Some("app-1".to_owned()), "app", [true; 3]),
            ("Kafka Connect", None, CONNECT, [true, false, false]),
            ("another cluster", None, foreign.as_str(), [true, false, false]),
            ("its classic task", foreign_instance, CONNECT, [true, true, false]),
        ] {
            let member = Member {
                group_type: GroupType::Consumer,
                instance_id,
                ..classic_member("", client_id)
            };
            let is_foreign =
                |protocol, client_id| ours.is_foreign(&member, &settings(protocol, client_id), &task);

            ours.add_tags(vec![changed.tag().to_owned()]);
            let by_default = is_foreign("consumer", CONNECT);
            let with_configured_id = is_foreign("consumer", "mine");
            assert_eq!(is_foreign("classic", "mine"), by_default, "{what}");

            ours.add_tags(vec![String::new()]);
            let during_upgrade = is_foreign("consumer", CONNECT);
            assert_eq!(
                [by_default, with_configured_id, during_upgrade],
                expected,
                "{what}"
            );
        }
    }

    #[test]
    fn configured_group_instance_id_is_kept() {
        let mut settings = Settings::default();
        settings.set(KEY, "mine");
        let instance = instance_ids(&[]).name(&mut settings, &owner("orders", 3));
        assert_eq!(instance.on_close, OnClose::AsConfigured);
        assert_eq!(settings.get(KEY), Some("mine"));
    }

    #[test]
    fn consumer_group_protocol_gets_no_group_instance_id() {
        let mut settings = Settings::default();
        settings.set("group.protocol", "consumer");
        let instance = instance_ids(&[]).name(&mut settings, &owner("orders", 3));
        assert_eq!(instance.on_close, OnClose::AsConfigured);
        assert_eq!(settings.get(KEY), None);
    }

    #[test]
    fn group_instance_id_is_valid_for_any_connector_name() {
        assert_eq!(instance_id(&owner("a/b c%ü", 12), "me"), "a_b_c__-12-me");
        let long = instance_id(&owner(&"x".repeat(400), 1234), "me");
        assert_eq!(long.len(), MAX_LEN);
        assert!(long.ends_with("x-1234-me"));
    }
}
