//! Warns about the defaults that make MirrorMaker 2's copy differ from the source topic. Setting the key explicitly,
//! even to its default, silences the warning.

use towpath_connect::ConfigMap;

use super::{Warning, WarningKind};

const MIRROR_SOURCE: &str = "org.apache.kafka.connect.mirror.MirrorSourceConnector";
/// The keys from which MirrorMaker's consumer takes its isolation level. It ignores `source.cluster.isolation.level`.
const ISOLATION_LEVELS: [&str; 2] = ["source.consumer.isolation.level", "consumer.isolation.level"];
/// The key that sets the compression of the copied records. The worker's producer writes them, so MirrorMaker's own
/// `producer.*` keys do not apply.
const COMPRESSION: &str = "producer.override.compression.type";
const WORKER_COMPRESSION: &str = "producer.compression.type";

pub(super) fn check(config: &ConfigMap, class: &str, worker: Option<&ConfigMap>) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if class != MIRROR_SOURCE {
        return warnings;
    }
    if ISOLATION_LEVELS.iter().all(|key| config.get(key).is_none()) {
        let message = "by default, records of aborted transactions are copied, and are committed in the target topic; \
                       set this key to `read_committed`, or to `read_uncommitted` to keep the default";
        warnings.push(Warning::new(ISOLATION_LEVELS[0], message, WarningKind::Advisory));
    }
    if config.get(COMPRESSION).is_none()
        && worker.is_some_and(|worker| worker.get(WORKER_COMPRESSION).is_none())
    {
        let message = "by default, records are sent uncompressed even if the source topic's are compressed; set this \
                       key to a codec such as `zstd`, or to `none` to keep the default";
        warnings.push(Warning::new(COMPRESSION, message, WarningKind::Advisory));
    }
    warnings
}
