//! The `write` spans of a sink task, each of which lasts from `put` until the record is written or has failed. The task
//! loop and the plugin's background tasks share these spans.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use towpath_clock::now;
use towpath_connect::record::SinkPlace;
use towpath_connect::report::Outgoing;
use towpath_connect::trace::{BatchTrace, ClientSpan, SinkTracer};
use towpath_connect::{SinkTaskContext, Topic, TopicPartitionOffsets};
use towpath_telemetry::RecordTraces;
use towpath_telemetry::spans::{CommonAttributes, Failure, Span, Spans, TraceContext};
use towpath_types::ConnectorName;

use super::request::RequestSpan;
use super::{Consumed, MAX_LINKS, Period, TaskTraces, span};

/// The maximum number of open `write` spans of a task. Further records get no span. The limit is half of the exporter's
/// default queue size, because a commit can end all open spans at once.
const MAX_OPEN_WRITES: usize = 8192;

const UNCONFIRMED: Failure<'static> = Failure {
    kind: "unconfirmed",
    message: "the sink did not confirm the write; the record will be redelivered",
};
const REJECTED: Failure<'static> = Failure {
    kind: "rejected",
    message: "the sink reported that it cannot write the record",
};

/// A record's topic, partition and offset.
type Key = (Topic, i32, i64);

#[derive(Clone)]
pub(crate) struct Writes(Arc<Shared>);

struct Shared {
    exporter: Arc<RecordTraces>,
    connector: ConnectorName,
    attributes: CommonAttributes,
    /// A std mutex: never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: BTreeMap<Key, Write>,
    /// The open spans whose records the sink has marked as written, each with the time of marking. These spans end only
    /// after the sink's reports of failed records have been collected, because a reported failure takes precedence.
    written: Vec<(Key, SystemTime)>,
    /// The encoding buffer, reused between spans.
    spans: Spans,
}

struct Write {
    context: TraceContext,
    since: SystemTime,
}

impl Writes {
    pub(crate) fn new(task: &TaskTraces) -> Self {
        Self(Arc::new(Shared {
            exporter: Arc::clone(&task.exporter),
            connector: task.connector.clone(),
            attributes: task.task_attributes.clone(),
            state: Mutex::default(),
        }))
    }

    /// Starts the spans of records that are about to be passed to `put`.
    pub(crate) fn begin<'a>(&self, records: impl Iterator<Item = &'a Consumed>) {
        let mut state = self.state();
        let since = now();
        for record in records {
            let key = (
                Topic::clone(&record.message.topic),
                record.partition,
                record.offset,
            );
            // End any span that is still open for this record. Such a span exists if the sink has sought back to a
            // record that it had not confirmed.
            self.end(&mut state, &key, since, Some(UNCONFIRMED));

            if state.open.len() < MAX_OPEN_WRITES {
                let context = record.message.context.child();
                state.open.insert(key, Write { context, since });
            }
        }
    }

    /// Collects the task's reports. Ends the spans of reported records as failed, and then those of written records.
    pub(crate) fn take_outgoing(&self, task: &SinkTaskContext) -> Outgoing {
        // Lock first, so that the sink cannot report and mark a record between the two steps.
        let mut state = self.state();
        let outgoing = task.take_outgoing();
        let reported = outgoing.reported.iter().map(|reported| reported.record.place());
        for place in reported.chain(&outgoing.failed_at) {
            self.end(&mut state, &key_of(place), now(), Some(REJECTED));
        }
        self.end_written(&mut state);
        outgoing
    }

    /// Ends the spans of the records before `offsets`, which `pre_commit` has returned.
    pub(crate) fn confirm(&self, offsets: &TopicPartitionOffsets) {
        let mut state = self.state();
        let to = now();
        for (partition, next) in offsets {
            let key = |offset| (Topic::clone(&partition.topic), partition.partition, offset);
            let confirmed = state.open.range(key(i64::MIN)..key(*next));
            for key in confirmed.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                self.end(&mut state, &key, to, None);
            }
        }
    }

    /// Ends the spans of the selected partitions, whose unwritten records will be redelivered.
    pub(crate) fn abandon(&self, is_selected: impl Fn(&Topic, i32) -> bool, failure: Option<Failure<'_>>) {
        let mut state = self.state();
        let to = now();
        self.end_written(&mut state);
        let keys = state.open.keys();
        let selected = keys.filter(|(topic, partition, _)| is_selected(topic, *partition));
        for key in selected.cloned().collect::<Vec<_>>() {
            self.end(&mut state, &key, to, Some(failure.unwrap_or(UNCONFIRMED)));
        }
    }

    fn end_written(&self, state: &mut State) {
        for (key, to) in std::mem::take(&mut state.written) {
            self.end(state, &key, to, None);
        }
    }

    /// Exports a record's span, if it is open.
    fn end(&self, state: &mut State, key: &Key, to: SystemTime, failure: Option<Failure<'_>>) {
        let Some(Write { context, since }) = state.open.remove(key) else {
            return;
        };
        let name = ["write ", self.0.connector.as_str()];
        state.spans.push(&Span {
            common: &self.0.attributes,
            failure,
            ..span(&context, &name, Period { from: since, to })
        });
        (self.0.exporter.export)(&state.spans);
        state.spans.clear();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Writes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writes").finish_non_exhaustive()
    }
}

impl SinkTracer for Writes {
    fn find(&self, records: &mut dyn Iterator<Item = &SinkPlace>) -> Option<Arc<dyn BatchTrace>> {
        let state = self.state();
        if state.open.is_empty() {
            return None;
        }

        let mut found = Vec::new();
        // The last record that was looked up, and the offsets from it to the next traced one. Records are usually in
        // order, so this avoids a lookup for most.
        let mut untraced: Option<(&SinkPlace, Range<i64>)> = None;
        for place in records {
            if let Some((last, offsets)) = &untraced
                && offsets.contains(&place.offset)
                && last.partition == place.partition
                && last.topic == place.topic
            {
                continue;
            }
            let key = key_of(place);
            let next = state.open.range(&key..).next();
            match next.filter(|((topic, partition, _), _)| *partition == key.1 && *topic == key.0) {
                Some((next, write)) if next.2 == key.2 => found.push((key, write.context.clone())),
                Some((next, _)) => untraced = Some((place, key.2..next.2)),
                None => untraced = Some((place, key.2..i64::MAX)),
            }
        }

        let mut found = found.into_iter();
        Some(Arc::new(TracedBatch {
            first: found.next()?,
            others: found.collect(),
            writes: self.clone(),
        }))
    }
}

#[derive(Debug)]
struct TracedBatch {
    first: (Key, TraceContext),
    others: Vec<(Key, TraceContext)>,
    writes: Writes,
}

impl BatchTrace for TracedBatch {
    fn client_span(&self, name: &str) -> Box<dyn ClientSpan> {
        let shared = &self.writes.0;
        let links = self.others.iter().take(MAX_LINKS);
        Box::new(RequestSpan {
            exporter: Arc::clone(&shared.exporter),
            context: self.first.1.child(),
            links: links.map(|(_, context)| context.clone()).collect(),
            name: name.to_owned(),
            attributes: shared.attributes.clone(),
            since: now(),
            is_ended: false,
        })
    }

    fn mark_written(&self) {
        let mut state = self.writes.state();
        let at = now();
        let room = MAX_OPEN_WRITES.saturating_sub(state.written.len());
        let records = std::iter::once(&self.first).chain(&self.others).take(room);
        state.written.extend(records.map(|(key, _)| (key.clone(), at)));
    }
}

fn key_of(place: &SinkPlace) -> Key {
    (Topic::clone(&place.topic), place.partition, place.offset)
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::{ScopeSpans, Span as DecodedSpan};
    use prost::Message as _;
    use towpath_connect::{ConfigMap, ConnectorError, RecordReference, TimestampType};
    use towpath_types::UnitId;

    use super::*;
    use crate::traces::Message;

    type Exported = Arc<Mutex<Vec<DecodedSpan>>>;

    /// Starts the spans of the records at these offsets of partition 0.
    fn begin(offsets: impl Iterator<Item = i64>) -> (Writes, SinkTaskContext, Exported) {
        let exported = Exported::default();
        let kept = Arc::clone(&exported);
        let exporter = Arc::new(RecordTraces {
            export: Box::new(move |spans| {
                let decoded = ScopeSpans::decode(spans.as_bytes()).unwrap();
                kept.lock().unwrap().extend(decoded.spans);
            }),
            ratio: 0.0,
        });

        let unit = UnitId::task(&ConnectorName::new("c").unwrap(), 0);
        let writes = Writes::new(&TaskTraces::new(Some(&exporter), &unit, &ConfigMap::new()).unwrap());

        let record = |offset| Consumed {
            message: Message {
                context: TraceContext::root(),
                topic: "t".into(),
                since: now(),
                is_tombstone: false,
            },
            partition: 0,
            offset,
        };
        writes.begin(offsets.map(record).collect::<Vec<_>>().iter());

        let task = SinkTaskContext::new("c", 0);
        task.set_tracer(Arc::new(writes.clone()));
        (writes, task, exported)
    }

    fn place(partition: i32, offset: i64) -> SinkPlace {
        SinkPlace {
            topic: "t".into(),
            partition,
            offset,
            timestamp_type: TimestampType::CreateTime,
        }
    }

    #[test]
    fn request_span_is_a_child_of_the_first_traced_record_and_links_the_others() {
        let (writes, task, exported) = begin([2, 3, 7].into_iter());
        assert!(task.trace(&[place(0, 1), place(1, 2), place(0, 4)]).is_none());
        let batch = [(1, 0), (0, 4), (0, 7), (0, 8), (0, 1), (0, 2)].map(|(at, offset)| place(at, offset));
        drop(task.trace(&batch).unwrap().client_span("POST"));
        writes.abandon(|_, _| true, None);
        let [request, second, _, seventh] = &exported.lock().unwrap().clone()[..] else {
            panic!("{exported:?}");
        };
        assert_eq!(request.parent_span_id, seventh.span_id);
        let links: Vec<_> = request.links.iter().map(|link| &link.span_id).collect();
        assert_eq!(links, [&second.span_id]);
        assert!(request.status.is_some(), "a dropped request was cancelled");
    }

    #[test]
    fn reported_record_keeps_its_error_when_its_batch_is_marked_written() {
        let (writes, task, exported) = begin(0..2);
        task.leave_out(
            &RecordReference::new(place(0, 0), None),
            ConnectorError::data("bad"),
        );
        task.mark_written(&[place(0, 0), place(0, 1)]);
        assert_eq!(writes.take_outgoing(&task).reported.len(), 1);
        let exported = exported.lock().unwrap();
        let failed: Vec<_> = exported.iter().map(|span| span.status.is_some()).collect();
        assert_eq!(failed, [true, false]);
    }

    #[test]
    fn open_spans_and_links_are_limited() {
        let (writes, task, exported) = begin(0..10_000);
        let batch: Vec<_> = (0..10_000).map(|offset| place(0, offset)).collect();
        task.trace(&batch).unwrap().client_span("POST").end(None);
        writes.abandon(|_, _| true, None);
        let exported = exported.lock().unwrap();
        assert_eq!(
            (exported[0].links.len(), exported.len()),
            (MAX_LINKS, 1 + MAX_OPEN_WRITES)
        );
    }
}
