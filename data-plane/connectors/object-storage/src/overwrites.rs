//! Identifies where a sink's objects go, so that a recreated topic does not replace the deleted topic's objects there.

use crate::settings::Values;

/// The keys that choose where objects go, in all connector classes.
const DESTINATION_KEYS: [&str; 7] = [
    "s3.bucket.name",
    "gcs.bucket.name",
    "azblob.container.name",
    "aws.s3.bucket.name",
    "topics.dir",
    "aws.s3.prefix",
    "file.name.template",
];

/// Returns a checksum of the destination's settings. It is a checksum because the settings may come from secrets.
pub(crate) fn destination(values: &Values<'_>) -> String {
    let settings = DESTINATION_KEYS.map(|key| values.optional(key).unwrap_or_default());
    crc32fast::hash(settings.join("\n").as_bytes()).to_string()
}
