//! Blocking wrappers around the plugins' readers, which close them when they are dropped.

use std::time::Duration;

use towpath_connect::verify::{
    Deletion, Doubt, RowKey, RowReader, SourceRow, SourceTable, TargetChange, TargetReader, TargetRow,
};
use towpath_connect::{OffsetMap, SinkRecord, Value};

use crate::context::{Context, Outcome};
use crate::effect::Notation;
use crate::host::Side;

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Source<'a> {
    context: &'a Context<'a>,
    reader: Box<dyn RowReader>,
}

impl<'a> Source<'a> {
    pub(crate) fn open(context: &'a Context<'a>) -> Outcome<Self> {
        let reader = context.host.row_reader()?;
        context.notation.get_or_init(|| Notation::from_reader(&*reader));
        let mut source = Self { context, reader };
        source.adopt_offset()?;
        Ok(source)
    }

    /// See [`RowReader::adopt_offset`].
    pub(crate) fn adopt_offset(&mut self) -> Outcome<bool> {
        let offset = self.context.host.source_offset(&self.reader.partition())?;
        Ok(offset.is_some_and(|offset| self.reader.adopt_offset(&offset)))
    }

    pub(crate) fn tables(&mut self) -> Outcome<Vec<String>> {
        self.context.call(Side::Source, self.reader.tables())
    }

    pub(crate) fn hidden_tables(&mut self) -> Outcome<Vec<(String, String)>> {
        let hidden = self
            .context
            .call(Side::Source, self.reader.hidden_tables(&[], None))?;
        if !hidden.iter().any(|(name, _)| name.ends_with(".*")) {
            return Ok(hidden);
        }

        let host = self.context.host;
        let all = towpath_kafka_api::Subscription::Pattern(".*".to_owned());
        let partitions = host.topic_reader()?.partitions(&all)?;
        let mut topics: Vec<_> = partitions
            .iter()
            .map(|partition| partition.topic.to_string())
            .collect();
        topics.dedup();
        let offset = host.source_offset(&self.reader.partition())?;
        self.context
            .call(Side::Source, self.reader.hidden_tables(&topics, offset.as_ref()))
    }

    pub(crate) fn doubts(&self, table: &str) -> Vec<Doubt> {
        self.reader.doubts(table)
    }

    pub(crate) fn describe(&mut self, table: &str) -> Outcome<SourceTable> {
        self.context.call(Side::Source, self.reader.open(table))
    }

    pub(crate) fn scan(&mut self, table: &str) -> Outcome<Vec<SourceRow>> {
        self.context.call(Side::Source, self.reader.scan(table))
    }

    pub(crate) fn fetch(&mut self, table: &str, keys: &[RowKey]) -> Outcome<Vec<SourceRow>> {
        self.context.call(Side::Source, self.reader.fetch(table, keys))
    }

    pub(crate) fn deletion(&mut self, table: &str, values: &[Value]) -> Outcome<Option<Deletion>> {
        self.context
            .call(Side::Source, self.reader.deletion(table, values))
    }

    pub(crate) fn await_visibility(&mut self) -> Outcome<()> {
        self.context.call(Side::Source, self.reader.await_visibility())
    }

    pub(crate) fn position(&mut self) -> Outcome<OffsetMap> {
        self.context.call(Side::Source, self.reader.position())
    }

    /// Returns why the connector has not committed an offset at or after `position`, or `None` if it has.
    pub(crate) fn lag(&self, position: &OffsetMap) -> Outcome<Option<String>> {
        match self.context.host.source_offset(&self.reader.partition())? {
            Some(committed) => Ok(self.reader.lag(&committed, position)?),
            None => Ok(Some("has not committed an offset".to_owned())),
        }
    }
}

impl Drop for Source<'_> {
    fn drop(&mut self) {
        close(self.context, Side::Source, self.reader.close());
    }
}

pub(crate) struct Target<'a> {
    context: &'a Context<'a>,
    reader: Box<dyn TargetReader>,
}

impl<'a> Target<'a> {
    pub(crate) fn open(context: &'a Context<'a>) -> Outcome<Option<Self>> {
        let mut reader = context.host.target_reader()?;
        if let Some(reader) = reader.as_mut().filter(|_| context.notation().has_exact_text) {
            reader.compare_text_exactly();
        }
        Ok(reader.map(|reader| Self { context, reader }))
    }

    pub(crate) fn changes(&mut self, records: &[SinkRecord]) -> Outcome<Vec<TargetChange>> {
        self.context.call(Side::Sink, self.reader.changes(records))
    }

    pub(crate) fn omitted_columns(&self, target: &str) -> Vec<(String, String)> {
        self.reader.omitted_columns(target)
    }

    pub(crate) fn rounded_columns(&self, target: &str) -> Vec<(String, String)> {
        self.reader.rounded_columns(target)
    }

    pub(crate) fn scan(&mut self, target: &str) -> Outcome<Vec<TargetRow>> {
        self.context.call(Side::Sink, self.reader.scan(target))
    }

    pub(crate) fn fetch(&mut self, target: &str, keys: &[RowKey]) -> Outcome<Vec<TargetRow>> {
        self.context.call(Side::Sink, self.reader.fetch(target, keys))
    }
}

impl Drop for Target<'_> {
    fn drop(&mut self) {
        close(self.context, Side::Sink, self.reader.close());
    }
}

/// Closes a reader, even if the verification was cancelled. On a timeout, dropping the reader closes its sockets.
pub(crate) fn close(context: &Context<'_>, side: Side, closing: impl Future<Output = ()>) {
    let closing = tokio::time::timeout(CLOSE_TIMEOUT, context.host.scope(side).around(closing));
    let _timed_out = context.host.runtime().block_on(closing);
}
