//! Warns that MirrorMaker 2 does not keep the source topic's compression. Setting the key explicitly, even to its
//! default, silences the warning.

use towpath_connect::ConfigMap;

use super::{Warning, WarningKind};

const MIRROR_SOURCE: &str = "org.apache.kafka.connect.mirror.MirrorSourceConnector";
/// The key that sets the compression of the copied records. The worker's producer writes them, so MirrorMaker's own
/// `producer.*` keys do not apply.
const COMPRESSION: &str = "producer.override.compression.type";
const WORKER_COMPRESSION: &str = "producer.compression.type";

pub(super) fn check(config: &ConfigMap, class: &str, worker: Option<&ConfigMap>) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if class != MIRROR_SOURCE {
        return warnings;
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
