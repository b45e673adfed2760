//! The class names and configuration keys of the test connectors, which are the same in both systems.

/// The class of the source.
pub(crate) const SOURCE: &str = "towpath.oracle.RecordSource";
/// The class of the sink.
pub(crate) const SINK: &str = "towpath.oracle.RecordSink";
/// The key for the file with a source's records, one JSON object per line.
pub(crate) const INPUT: &str = "oracle.input";
/// The key for the file in which a task logs what it has observed, one JSON object per line.
pub(crate) const JOURNAL: &str = "oracle.journal";
/// The key for the prefix that a source adds to each record's topic.
pub(crate) const TOPIC_PREFIX: &str = "oracle.topic.prefix";
/// The class of the transform that sends all records to one topic.
pub(crate) const FUNNEL: &str = "towpath.oracle.Funnel";
/// The header in which that transform stores a record's topic, partition and timestamp, separated by spaces.
pub(crate) const ORIGIN: &str = "oracle.origin";
