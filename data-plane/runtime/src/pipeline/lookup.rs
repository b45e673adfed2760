//! Lookups that a converter must make in an external service before it can convert a record.

use towpath_connect::{Converter, ErrorKind, Lookup};
use towpath_plugin_catalog::stages::Stage;

use super::Failure;

/// Returns the lookup that the failed record needs, or `None` if the failure is not caused by a pending lookup. If the
/// other converter (key or value) also has a pending lookup, the two run concurrently.
pub(super) fn lookup_for<'a>(
    failure: &Failure,
    key: &'a mut dyn Converter,
    value: &'a mut dyn Converter,
) -> Option<Lookup<'a>> {
    if failure.error.kind() != ErrorKind::Retriable {
        return None;
    }

    let (failed, other) = match failure.stage {
        Stage::KeyConverter => (key, value),
        Stage::ValueConverter => (value, key),
        Stage::TaskPoll
        | Stage::TaskPut
        | Stage::Transformation
        | Stage::HeaderConverter
        | Stage::KafkaProduce
        | Stage::KafkaConsume => return None,
    };

    let asked = failed.lookup()?;
    let Some(also) = other.lookup() else {
        return Some(asked);
    };
    Some(Box::pin(async move {
        // Ignore the other converter's result. A failed lookup is repeated when a record needs it.
        let (asked, _also) = futures::join!(asked, also);
        asked
    }))
}
