//! The metadata that the sink stores with an object, from which a later task learns who wrote it and where its batch
//! ended.

use object_store::{Attribute, Attributes};
use towpath_connect::sink::TopicChange;

use crate::stamp::{self, Stamp};

/// Like [`stamp::KEY`], these keys have neither a hyphen nor an underscore.
const TOPIC_KEY: &str = "towpathtopic";
const EARLY_END_KEY: &str = "towpathend";

#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    /// Identifies the object's content. An upload with a stamp never replaces an object.
    pub(crate) stamp: Option<Stamp>,
    /// An upload with a topic ID never replaces an object that has another.
    pub(crate) topic_id: Option<String>,
    /// The last offset of a batch that was closed because of the topic's retention. A replay must end there too.
    pub(crate) early_end: Option<i64>,
}

impl Metadata {
    pub(crate) fn from_attributes(attributes: &Attributes) -> Self {
        let text = |key: &'static str| {
            attributes
                .get(&Attribute::Metadata(key.into()))
                .map(AsRef::as_ref)
        };
        Self {
            stamp: text(stamp::KEY).and_then(Stamp::parse),
            topic_id: text(TOPIC_KEY).map(str::to_owned),
            early_end: text(EARLY_END_KEY).and_then(|text| text.parse().ok()),
        }
    }

    pub(crate) fn to_attributes(&self) -> Attributes {
        let entries = [
            (stamp::KEY, self.stamp.map(|stamp| stamp.to_string())),
            (TOPIC_KEY, self.topic_id.clone()),
            (EARLY_END_KEY, self.early_end.map(|end| end.to_string())),
        ];
        let attribute =
            |(key, text): (&'static str, Option<String>)| Some((Attribute::Metadata(key.into()), text?));
        entries.into_iter().filter_map(attribute).collect()
    }

    /// Whether the object is known to hold the records of another topic than `topic_id`.
    pub(crate) fn has_other_topic(&self, topic_id: Option<&str>) -> bool {
        let ids = self.topic_id.as_deref().zip(topic_id);
        ids.is_some_and(|(stored, current)| TopicChange::between(stored, current).is_some())
    }
}
