//! Per-lane bookkeeping for a shared producer: buffer space, records in flight, and the routing of delivery reports. It
//! does no I/O.

use std::sync::Arc;

use rdkafka_sys::types::RDKafkaErrorCode;
use tokio::sync::Notify;

use super::window::Window;
use super::{Delivery, MAX_TOKEN, MESSAGE_OVERHEAD_BYTES, Position, TOKEN_BITS};
use crate::error::SendError;

/// The number of lane indexes that fit next to the token in an opaque.
const MAX_LANES: usize = 1 << (u64::BITS - TOKEN_BITS);

/// One quarter of the buffer is reserved and split evenly between the lanes, so each can send even when records for
/// stuck partitions fill the rest. The rest is first come, first served.
const RESERVED_PART: usize = 4;

/// The capacity that a mailbox keeps after it is drained. Memory above this is released after a burst.
const MAILBOX_KEEPS: usize = 4096;

/// The index of a lane. It is reused only after the last delivery report of its previous user has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LaneIndex(u16);

impl LaneIndex {
    /// Returns the opaque value that librdkafka carries with a message.
    pub(super) fn opaque(self, token: u64) -> u64 {
        u64::from(self.0) << TOKEN_BITS | token
    }

    fn split_opaque(opaque: u64) -> (Self, u64) {
        (Self((opaque >> TOKEN_BITS) as u16), opaque & MAX_TOKEN)
    }

    fn slot(self) -> usize {
        usize::from(self.0)
    }
}

#[derive(Debug)]
struct Lane {
    mailbox: Vec<Delivery>,
    in_flight: usize,
    booked: usize,
    closed: bool,
    delivered: Arc<Notify>,
    /// The total number of records that have been reported.
    reported: u64,
    /// The background flush continues until `reported` reaches this.
    flush_until: u64,
    /// Whether a background flush is running.
    is_flushing: bool,
}

/// Whether the caller must start a background flush.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlushAction {
    /// Start flushing, and continue while [`Lanes::keep_flushing`] returns `true`.
    Begin,
    /// A flush is already running, or nothing is in flight.
    Nothing,
}

#[derive(Debug)]
pub(super) struct Lanes {
    slots: Vec<Option<Lane>>,
    free: Vec<LaneIndex>,
    limit: usize,
    /// The in-flight limit of each lane.
    window: Window,
    /// The bytes reserved by all lanes.
    booked: usize,
    /// How many lanes are not closed.
    open: usize,
    /// The total number of completed messages. A waiter compares it to detect that space was freed.
    drained: u64,
}

impl Lanes {
    pub(super) fn new(limit: usize, window: Window) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            limit,
            window,
            booked: 0,
            open: 0,
            drained: 0,
        }
    }

    pub(super) fn open(&mut self) -> Result<(LaneIndex, Arc<Notify>), SendError> {
        let delivered = Arc::new(Notify::new());
        let lane = Lane {
            mailbox: Vec::new(),
            in_flight: 0,
            booked: 0,
            closed: false,
            delivered: Arc::clone(&delivered),
            reported: 0,
            flush_until: 0,
            is_flushing: false,
        };
        let index = match self.free.pop() {
            Some(index) => index,
            None => {
                let too_many = |_| SendError::TooManyLanes { count: MAX_LANES };
                let index = LaneIndex(u16::try_from(self.slots.len()).map_err(too_many)?);
                self.slots.push(None);
                index
            }
        };
        self.slots[index.slot()] = Some(lane);
        self.open += 1;
        Ok((index, delivered))
    }

    /// Closes a lane. Its index becomes free when its last delivery report has arrived.
    pub(super) fn close(&mut self, index: LaneIndex) {
        let lane = self.lane(index);
        lane.closed = true;
        lane.mailbox = Vec::new();
        self.open -= 1;
        self.retire(index);
    }

    pub(super) fn open_count(&self) -> usize {
        self.open
    }

    /// Reserves space for one record. A lane with nothing in flight always succeeds, so that a record larger than its
    /// share does not wait forever.
    pub(super) fn book(&mut self, index: LaneIndex, cost: usize) -> bool {
        let reserved = self.limit / RESERVED_PART;
        let first_come = self.booked + cost <= self.limit - reserved;
        let share = reserved / self.open.max(1);
        let window = self.window;
        let lane = self.lane(index);
        let bytes = lane.booked + cost - MESSAGE_OVERHEAD_BYTES * (lane.in_flight + 1);
        let fits = (first_come || lane.booked + cost <= share) && window.has_room(lane.in_flight, bytes);
        if !fits && lane.in_flight > 0 {
            return false;
        }
        lane.in_flight += 1;
        lane.booked += cost;
        self.booked += cost;
        true
    }

    /// Releases the space of records that librdkafka did not accept.
    pub(super) fn unbook(&mut self, index: LaneIndex, costs: impl Iterator<Item = usize>) {
        let (mut records, mut bytes) = (0, 0);
        for cost in costs {
            records += 1;
            bytes += cost;
        }
        let lane = self.lane(index);
        lane.in_flight -= records;
        lane.booked -= bytes;
        self.booked -= bytes;
    }

    /// Routes a delivery report to its lane. `bytes` is the size of the message's key and value.
    pub(super) fn deliver(&mut self, opaque: u64, bytes: usize, result: Result<Position, RDKafkaErrorCode>) {
        let (index, token) = LaneIndex::split_opaque(opaque);
        self.settle(index, MESSAGE_OVERHEAD_BYTES + bytes, Delivery { token, result });
    }

    /// Reports records that librdkafka permanently rejected on enqueue, each given as token, cost and error.
    pub(super) fn refuse(&mut self, index: LaneIndex, refused: &[(u64, usize, RDKafkaErrorCode)]) {
        for &(token, cost, error) in refused {
            self.settle(
                index,
                cost,
                Delivery {
                    token,
                    result: Err(error),
                },
            );
        }
    }

    fn settle(&mut self, index: LaneIndex, cost: usize, delivery: Delivery) {
        self.drained += 1;
        self.booked -= cost;
        let lane = self.lane(index);
        lane.booked -= cost;
        lane.in_flight -= 1;
        lane.reported += 1;
        if lane.closed {
            self.retire(index);
            return;
        }
        // Only the first report in an empty mailbox needs to wake the waiter.
        if lane.mailbox.is_empty() {
            lane.delivered.notify_one();
        }
        lane.mailbox.push(delivery);
    }

    pub(super) fn drain(&mut self, index: LaneIndex, out: &mut Vec<Delivery>) {
        let mailbox = &mut self.lane(index).mailbox;
        if out.is_empty() {
            std::mem::swap(mailbox, out);
        } else {
            out.append(mailbox);
        }
        mailbox.shrink_to(MAILBOX_KEEPS);
    }

    pub(super) fn has_deliveries(&mut self, index: LaneIndex) -> bool {
        !self.lane(index).mailbox.is_empty()
    }

    pub(super) fn in_flight(&mut self, index: LaneIndex) -> usize {
        self.lane(index).in_flight
    }

    /// Requests a flush of the records that are in flight now.
    pub(super) fn start_flush(&mut self, index: LaneIndex) -> FlushAction {
        let lane = self.lane(index);
        lane.flush_until = lane.reported + lane.in_flight as u64;
        if lane.is_flushing || lane.in_flight == 0 {
            return FlushAction::Nothing;
        }
        lane.is_flushing = true;
        FlushAction::Begin
    }

    /// Returns whether the background flush must continue. After `false`, it counts as stopped.
    pub(super) fn keep_flushing(&mut self, index: LaneIndex) -> bool {
        let Some(lane) = &mut self.slots[index.slot()] else {
            return false;
        };
        lane.is_flushing = !lane.closed && lane.reported < lane.flush_until;
        lane.is_flushing
    }

    pub(super) fn drained(&self) -> u64 {
        self.drained
    }

    fn retire(&mut self, index: LaneIndex) {
        let lane = self.lane(index);
        if lane.closed && lane.in_flight == 0 {
            self.slots[index.slot()] = None;
            self.free.push(index);
        }
    }

    fn lane(&mut self, index: LaneIndex) -> &mut Lane {
        let slot = self.slots.get_mut(index.slot()).and_then(Option::as_mut);
        slot.expect("a lane stays until it is closed and its last report has come")
    }
}

#[cfg(test)]
mod tests;
