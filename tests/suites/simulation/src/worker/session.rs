//! The worker's side of a session: reconnecting, heartbeats, the lease, and answers to its requests.

use std::collections::BTreeMap;

use rand::RngExt;
use towpath_types::{Epoch, UnitId};
use towpath_wire::assignment::Assignment;
use towpath_wire::v1;
use towpath_wire::v1::control_message::Message as Inbound;
use towpath_wire::v1::worker_message::Message as Outbound;

use super::runs::Wanted;
use super::{Act, Clock, Process};
use crate::agenda::{LinkId, Millis};
use crate::group::NODES;

/// The same timeouts as in the real worker.
const REGISTRATION_TIMEOUT_MS: Millis = 5_000;
const MAX_RECONNECT_MS: Millis = 1_000;
const SESSION_STOP_MS: Millis = 1_000;

#[derive(Debug)]
pub(super) enum Session {
    Disconnected {
        node: usize,
        retry: Millis,
        tries: u32,
    },
    /// Waiting for the connection to open.
    Opening {
        node: usize,
        link: Option<LinkId>,
        since: Millis,
        tries: u32,
    },
    Open(Stream),
    /// The worker has sent its goodbye and waits a limited time for the response.
    Leaving {
        link: LinkId,
        until: Millis,
    },
}

/// What a run offered to commit.
type Offered = (UnitId, Epoch, u64);

#[derive(Debug)]
pub(super) struct Stream {
    node: usize,
    link: LinkId,
    lease: Millis,
    interval: Millis,
    next_heartbeat: Millis,
    sent_heartbeats: BTreeMap<u64, Millis>,
    next_id: u64,
    assignment: Assignment,
    commit: Option<(u64, Vec<Offered>)>,
    reads: BTreeMap<u64, (UnitId, Epoch)>,
}

impl Session {
    pub(super) fn disconnected_at(node: usize, now: Millis) -> Self {
        Self::Disconnected {
            node,
            retry: now,
            tries: 0,
        }
    }

    pub(super) fn due(&self, clock: &Clock) -> Option<Millis> {
        match self {
            Self::Disconnected { retry, .. } => Some(*retry),
            Self::Opening { since, .. } => Some(since + clock.takes(REGISTRATION_TIMEOUT_MS)),
            Self::Open(stream) => Some(
                stream
                    .next_heartbeat
                    .min(stream.silent(clock).unwrap_or(Millis::MAX)),
            ),
            Self::Leaving { until, .. } => Some(*until),
        }
    }

    fn link(&self) -> Option<LinkId> {
        match self {
            Self::Disconnected { .. } => None,
            Self::Opening { link, .. } => *link,
            Self::Open(stream) => Some(stream.link),
            Self::Leaving { link, .. } => Some(*link),
        }
    }
}

impl Stream {
    /// The time at which the connection counts as dead if no heartbeat is acknowledged.
    fn silent(&self, clock: &Clock) -> Option<Millis> {
        let oldest = self.sent_heartbeats.values().min()?;
        Some(oldest + clock.takes(self.lease))
    }

    fn take_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    fn say(&self, acts: &mut Vec<Act>, message: Outbound) {
        let message = v1::WorkerMessage {
            message: Some(message),
        };
        acts.push(Act::Say(self.link, Box::new(message)));
    }
}

impl Process {
    /// Opens a session, keeps it alive, or gives it up.
    pub(super) fn keep_session(&mut self, identity: &v1::Register, now: Millis) {
        match &mut self.session {
            Session::Disconnected { .. } | Session::Opening { .. }
                if self.is_leaving && self.runs.is_empty() =>
            {
                self.acts.push(Act::Exit);
            }
            Session::Leaving { until, .. } if *until <= now => self.acts.push(Act::Exit),
            Session::Disconnected { node, retry, tries } if *retry <= now => {
                let node = *node;
                let tries = *tries;
                self.session = Session::Opening {
                    node,
                    link: None,
                    since: now,
                    tries,
                };
                self.acts.push(Act::Open(node));
            }
            Session::Opening { since, .. } if *since + self.clock.takes(REGISTRATION_TIMEOUT_MS) <= now => {
                self.end_session(None, now);
            }
            Session::Open(stream) if stream.silent(&self.clock).is_some_and(|at| at <= now) => {
                self.end_session(None, now);
            }
            Session::Open(stream) if stream.next_heartbeat <= now => {
                stream.next_heartbeat = now + self.clock.takes(stream.interval);
                let sequence = stream.take_id();
                stream.sent_heartbeats.insert(sequence, now);
                let heartbeat = v1::Heartbeat {
                    sequence,
                    kafka_cluster_id: identity.kafka_cluster_id.clone(),
                };
                stream.say(&mut self.acts, Outbound::Heartbeat(heartbeat));
            }
            Session::Disconnected { .. }
            | Session::Opening { .. }
            | Session::Open(_)
            | Session::Leaving { .. } => {}
        }
    }

    /// Sends the registration once the connection is open.
    pub(crate) fn connected(&mut self, link: LinkId, identity: &v1::Register) {
        let Session::Opening { link: opening, .. } = &mut self.session else {
            return;
        };
        *opening = Some(link);
        self.outbox.begin_session();
        let running = self.runs.iter().map(|(unit, run)| v1::RunningUnit {
            unit: Some(unit.into()),
            epoch: run.epoch.get(),
        });
        let register = v1::Register {
            running: running.collect(),
            protocol: towpath_types::Protocol::CURRENT.get(),
            ..identity.clone()
        };
        let message = v1::WorkerMessage {
            message: Some(Outbound::Register(register)),
        };
        self.acts.push(Act::Say(link, Box::new(message)));
    }

    /// Handles a connection that could not be opened or has broken.
    pub(crate) fn disconnected(&mut self, link: LinkId, leader: Option<usize>, now: Millis) {
        match &self.session {
            Session::Leaving { link: own, .. } if *own == link => self.acts.push(Act::Exit),
            session if session.link() == Some(link) => self.end_session(leader, now),
            _ => {}
        }
    }

    fn end_session(&mut self, leader: Option<usize>, now: Millis) {
        if let Some(link) = self.session.link() {
            self.acts.push(Act::Close(link));
        }

        let before = std::mem::replace(&mut self.session, Session::disconnected_at(0, now));
        let (node, tries) = match before {
            Session::Disconnected { node, tries, .. } | Session::Opening { node, tries, .. } => {
                (node, tries + 1)
            }
            Session::Open(stream) => {
                // The requests in flight on this stream will never be answered.
                for (unit, epoch) in stream.reads.into_values() {
                    self.read_again(&unit, epoch);
                }
                for (unit, epoch, _) in stream.commit.into_iter().flat_map(|(_, units)| units) {
                    self.offer_again(&unit, epoch);
                }
                (stream.node, 0)
            }
            Session::Leaving { .. } => (0, 0),
        };

        let wait = (50 << tries.min(5)).min(MAX_RECONNECT_MS);
        let wait = self.rng.random_range(wait / 2..=wait);
        self.has_assignment = false;
        self.early_lease = None;
        self.session = Session::Disconnected {
            node: leader.unwrap_or((node + 1) % NODES),
            retry: now + self.clock.takes(wait),
            tries,
        };
    }

    pub(crate) fn receive(&mut self, link: LinkId, message: v1::ControlMessage, now: Millis) {
        if self.session.link() != Some(link) {
            return;
        }
        match message.message {
            Some(Inbound::Confirm(_)) => {
                let confirmed = v1::WorkerMessage {
                    message: Some(Outbound::Confirmed(v1::Confirmed {})),
                };
                self.acts.push(Act::Say(link, Box::new(confirmed)));
            }
            Some(Inbound::Registered(registered)) => self.registered(link, &registered, now),
            Some(Inbound::HeartbeatAck(ack)) => {
                if let Session::Open(stream) = &mut self.session
                    && let Some(sent) = stream.sent_heartbeats.remove(&ack.sequence)
                {
                    stream
                        .sent_heartbeats
                        .retain(|sequence, _| *sequence > ack.sequence);
                    // Count from when the heartbeat was sent, which is no later than when the leader received it.
                    let until = sent + self.clock.takes(stream.lease);
                    self.set_lease(until);
                }
            }
            Some(Inbound::AssignmentChange(change)) => {
                if let Session::Open(stream) = &mut self.session
                    && stream.assignment.apply(change)
                {
                    self.wanted = Wanted::from_assignment(&stream.assignment);
                    self.must_confirm_releases = true;
                    self.mark_assignment_received();
                }
            }
            Some(Inbound::OffsetCommitted(answer)) => self.committed(&answer),
            Some(Inbound::OffsetsFound(answer)) => self.found(answer),
            Some(Inbound::Request(v1::WorkerRequest {
                request_id, request, ..
            })) => {
                let answer = request.and_then(|request| self.answer(request, now));
                if let (Session::Open(stream), Some(_)) = (&self.session, &answer) {
                    stream.say(
                        &mut self.acts,
                        Outbound::Answer(v1::WorkerAnswer { request_id, answer }),
                    );
                }
            }
            Some(
                Inbound::RateShares(_)
                | Inbound::GapReportHandled(_)
                | Inbound::Verdicts(_)
                | Inbound::CopyReport(_),
            )
            | None => {}
        }
    }

    fn registered(&mut self, link: LinkId, registered: &v1::Registered, now: Millis) {
        let Session::Opening { node, since, .. } = self.session else {
            return;
        };
        let lease = Millis::from(registered.lease_ms);
        self.session = Session::Open(Stream {
            node,
            link,
            lease,
            interval: Millis::from(registered.heartbeat_interval_ms),
            next_heartbeat: now,
            sent_heartbeats: BTreeMap::new(),
            next_id: 0,
            assignment: Assignment::default(),
            commit: None,
            reads: BTreeMap::new(),
        });
        self.set_lease(since + self.clock.takes(lease));
    }

    fn committed(&mut self, answer: &v1::OffsetCommitted) {
        let Session::Open(stream) = &mut self.session else {
            return;
        };
        let Some((_, units)) = stream.commit.take_if(|(id, _)| *id == answer.request_id) else {
            return;
        };
        for (unit, epoch, offset) in units {
            if answer.error.is_some() {
                self.offer_again(&unit, epoch);
            } else if !answer.refused.contains(&v1::UnitId::from(&unit)) {
                self.acts.push(Act::Committed { unit, offset });
            }
        }
    }

    fn found(&mut self, answer: v1::OffsetsFound) {
        let Session::Open(stream) = &mut self.session else {
            return;
        };
        let Some((unit, epoch)) = stream.reads.remove(&answer.request_id) else {
            return;
        };
        if answer.error.is_some() {
            return self.read_again(&unit, epoch);
        }
        let partition = partition_of(&unit);
        let found = answer
            .offsets
            .iter()
            .find(|offset| offset.partition_json == partition);
        let offset = found.and_then(|found| offset_of(found.offset_json.as_deref()?));
        self.resume_at(&unit, epoch, offset.unwrap_or(0));
    }

    /// Sends all pending messages.
    pub(super) fn flush(&mut self, now: Millis) {
        let Session::Open(stream) = &mut self.session else {
            return;
        };

        let reports = self.outbox.take_reports();
        if !reports.is_empty() {
            stream.say(&mut self.acts, Outbound::UnitReports(v1::UnitReports { reports }));
        }
        for configs in self.outbox.take_configs() {
            let part = v1::TaskConfigsPart {
                configs: Some(configs),
                more: false,
            };
            stream.say(&mut self.acts, Outbound::TaskConfigsPart(part));
        }

        for unit in std::mem::take(&mut self.outbox.reads) {
            let Some(run) = self.runs.get(&unit) else { continue };
            let request_id = stream.take_id();
            let connector = unit.connector_name().as_str().to_owned();
            stream.reads.insert(request_id, (unit, run.epoch));
            let read = v1::OffsetRead {
                request_id,
                connector,
            };
            stream.say(&mut self.acts, Outbound::OffsetRead(read));
        }

        if stream.commit.is_none() && !self.outbox.commits.is_empty() {
            let commits = std::mem::take(&mut self.outbox.commits);
            let request_id = stream.take_id();
            let units = commits.iter().map(|(unit, (epoch, offset))| v1::UnitOffsets {
                unit: Some(unit.into()),
                epoch: epoch.get(),
                offsets: vec![v1::Offset {
                    partition_json: partition_of(unit),
                    offset_json: Some(format!("{{\"n\":{offset}}}")),
                }],
                in_kafka: Vec::new(),
                without_transactions: false,
            });
            let message = v1::OffsetCommit {
                request_id,
                units: units.collect(),
            };
            stream.say(&mut self.acts, Outbound::OffsetCommit(message));

            let waiting = commits
                .into_iter()
                .map(|(unit, (epoch, offset))| (unit, epoch, offset));
            stream.commit = Some((request_id, waiting.collect()));
        }

        if self.is_leaving && self.runs.is_empty() && stream.commit.is_none() {
            stream.say(&mut self.acts, Outbound::Goodbye(v1::Goodbye {}));
            self.session = Session::Leaving {
                link: stream.link,
                until: now + self.clock.takes(SESSION_STOP_MS),
            };
        }
    }
}

/// The one source partition of a task.
pub(crate) fn partition_of(unit: &UnitId) -> String {
    let number = unit.task_number().map_or(0, towpath_types::TaskNumber::get);
    format!("{{\"task\":{number}}}")
}

/// Parses the position from the JSON offset of a [`partition_of`] partition.
pub(crate) fn offset_of(text: &str) -> Option<u64> {
    text.strip_prefix("{\"n\":")?.strip_suffix('}')?.parse().ok()
}
