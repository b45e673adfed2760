//! Decides when a unit that was found active elsewhere may start, and explains its wait. This module does no I/O.

use std::time::Duration;

use tokio::time::Instant;
use towpath_config::validation::OWNERSHIP_POLICY;
use towpath_kafka_api::{ForeignMember, KafkaConnectState};

/// How long Kafka Connect's tasks get to stop and commit: its default graceful timeout plus its offset flush timeout.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// A rival that disappears within this time may have been dead all along. A killed consumer stays in its group for one
/// session, 45 seconds by default. If it was waiting in a rebalance, that session begins only when the other killed members
/// have expired. A rival that was seen for longer was alive, and may only be restarting.
const MAX_EXPIRY: Duration = Duration::from_secs(120);

/// Evidence that a connector is active outside this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Rival {
    KafkaConnect { group_id: String, host: String },
    Consumer(ForeignMember),
}

/// The result of one check.
#[derive(Clone, Debug, Default)]
pub(super) struct Sighting {
    /// `None` if the check failed.
    pub(super) kafka_connect: Option<KafkaConnectState>,
    pub(super) consumer: Option<ForeignMember>,
    /// Whether the check of Kafka Connect failed with a transient error.
    pub(super) must_retry_kafka_connect: bool,
    /// Whether the check of the consumer group failed with a transient error.
    pub(super) must_retry_group: bool,
}

impl Sighting {
    pub(super) fn rival(&self) -> Option<Rival> {
        if let Some(KafkaConnectState::Active { group_id, host }) = self.kafka_connect.clone() {
            return Some(Rival::KafkaConnect { group_id, host });
        }
        self.consumer.clone().map(Rival::Consumer)
    }

    pub(super) fn must_retry(&self) -> bool {
        self.must_retry_kafka_connect || self.must_retry_group
    }
}

/// A rival, and when it was seen.
#[derive(Clone, Debug)]
pub(super) struct Conflict {
    rival: Rival,
    first_seen: Instant,
    last_seen: Instant,
    /// Whether Kafka Connect ran the connector, so that its config topic can end the conflict.
    was_in_kafka_connect: bool,
    /// Whether the rival has left without saying that it will not return.
    awaits_restart: bool,
}

impl Conflict {
    pub(super) fn new(rival: Rival, now: Instant) -> Self {
        Self {
            was_in_kafka_connect: matches!(rival, Rival::KafkaConnect { .. }),
            rival,
            first_seen: now,
            last_seen: now,
            awaits_restart: false,
        }
    }

    /// Applies a check. Returns `None` if the conflict is over.
    pub(super) fn update(mut self, sighting: &Sighting, now: Instant) -> Option<Self> {
        if let Some(rival) = sighting.rival() {
            self.was_in_kafka_connect |= matches!(rival, Rival::KafkaConnect { .. });
            self.rival = rival;
            self.last_seen = now;
            self.awaits_restart = false;
            return Some(self);
        }
        if sighting.must_retry() {
            return Some(self);
        }

        let seen_for = self.last_seen - self.first_seen;
        let is_stopped =
            self.was_in_kafka_connect && sighting.kafka_connect == Some(KafkaConnectState::Inactive);
        self.awaits_restart = !is_stopped && seen_for > MAX_EXPIRY;

        let settle_time = if is_stopped {
            SETTLE_TIME
        } else {
            seen_for.min(SETTLE_TIME)
        };
        (self.awaits_restart || now - self.last_seen < settle_time).then_some(self)
    }

    /// Says why the connector does not run here.
    pub(super) fn cause(&self) -> String {
        match (&self.rival, self.awaits_restart) {
            (Rival::KafkaConnect { group_id, host }, false) => format!(
                "it is running or paused in Kafka Connect (`group.id` \"{group_id}\", a worker at {host}), so it does \
                 not run here"
            ),
            (Rival::KafkaConnect { group_id, .. }, true) => format!(
                "Kafka Connect's workers (`group.id` \"{group_id}\") have left, but would run the connector again if \
                 they returned, so it does not run here"
            ),
            (Rival::Consumer(ForeignMember { group, member }), false) => format!(
                "consumer group \"{group}\" has a member outside this cluster (client \"{}\" at {}), so the task does \
                 not join and take its records",
                member.client_id, member.host
            ),
            (Rival::Consumer(ForeignMember { group, member }), true) => format!(
                "the other members of consumer group \"{group}\" (client \"{}\" at {}) have left, but may only be \
                 restarting, so the task does not join and take their records",
                member.client_id, member.host
            ),
        }
    }

    /// Says what to do.
    pub(super) fn fix(&self, connector: &str) -> String {
        let restart = format!("`kcctl restart connector {} --tasks all`", shell_word(connector));
        match (&self.rival, self.awaits_restart) {
            (_, true) => format!("if they have stopped for good, run {restart}"),
            (Rival::KafkaConnect { .. }, false) => format!(
                "to run it here, stop it in Kafka Connect, and it starts automatically; if you shut Kafka Connect down \
                 instead, then run {restart}. To leave it there, stop or delete it here"
            ),
            (Rival::Consumer(_), false) => format!(
                "to take over, stop the other consumers and then run {restart}. To read all records independently, \
                 give the connector another name or `consumer.override.group.id`. To share the partitions, set \
                 `{OWNERSHIP_POLICY}=shared`"
            ),
        }
    }
}

fn shell_word(text: &str) -> String {
    if text
        .chars()
        .all(|letter| letter.is_alphanumeric() || "._-".contains(letter))
    {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use towpath_kafka_api::GroupMember;

    use super::*;

    fn kafka_connect(state: KafkaConnectState) -> Sighting {
        Sighting {
            kafka_connect: Some(state),
            ..Sighting::default()
        }
    }

    fn with_consumer(sighting: &Sighting) -> Sighting {
        let member = GroupMember {
            id: "app-1".to_owned(),
            client_id: "app".to_owned(),
            host: "10.0.0.1".to_owned(),
        };
        Sighting {
            consumer: Some(ForeignMember {
                group: "connect-a".to_owned(),
                member,
            }),
            ..sighting.clone()
        }
    }

    /// Checks once a second, through phases that end at the given seconds. Returns the second at which the unit starts.
    fn starts_at(phases: &[(&Sighting, u64)]) -> Option<u64> {
        let began = Instant::now();
        let mut conflict = Conflict::new(phases[0].0.rival().unwrap(), began);
        for second in 1.. {
            let (sighting, _) = phases.iter().find(|(_, end)| second <= *end)?;
            match conflict.update(sighting, began + Duration::from_secs(second)) {
                Some(lasting) => conflict = lasting,
                None => return Some(second),
            }
        }
        None
    }

    #[test]
    fn unit_starts_automatically_only_if_its_rival_was_stopped_or_has_expired() {
        let active = kafka_connect(KafkaConnectState::Active {
            group_id: "g".to_owned(),
            host: "10.0.0.2".to_owned(),
        });
        let inactive = kafka_connect(KafkaConnectState::Inactive);
        let no_workers = kafka_connect(KafkaConnectState::WithoutWorkers);
        let consumer = with_consumer(&inactive);
        let orphan = with_consumer(&no_workers);
        let outage = Sighting {
            must_retry_kafka_connect: true,
            ..Sighting::default()
        };

        let check = |what: &str, phases: &[(&Sighting, u64)], expected| {
            assert_eq!(starts_at(phases), expected, "{what}");
        };
        check(
            "a consumer that is just leaving",
            &[(&consumer, 0), (&inactive, 9)],
            Some(1),
        );
        check(
            "a killed consumer",
            &[(&consumer, 45), (&inactive, 999)],
            Some(55),
        );
        check(
            "consumers that were killed during a rebalance",
            &[(&consumer, 90), (&inactive, 999)],
            Some(100),
        );
        check("a killed worker", &[(&active, 8), (&no_workers, 999)], Some(16));
        check("stopped at once", &[(&active, 0), (&inactive, 999)], Some(10));
        check(
            "a sink that stops slowly",
            &[(&active, 300), (&consumer, 304), (&inactive, 999)],
            Some(314),
        );
        check(
            "workers leave, then an import",
            &[(&active, 300), (&no_workers, 400), (&inactive, 999)],
            Some(401),
        );

        check(
            "a brief restart",
            &[(&consumer, 20), (&inactive, 25), (&consumer, 999)],
            None,
        );
        check("a long restart", &[(&consumer, 300), (&inactive, 999)], None);
        check(
            "a crash of Kafka Connect",
            &[(&active, 300), (&orphan, 335), (&no_workers, 999)],
            None,
        );
        check("an outage of Kafka", &[(&active, 5), (&outage, 999)], None);
    }
}
