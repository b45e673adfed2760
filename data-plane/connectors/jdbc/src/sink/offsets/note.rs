//! Divides a partition's [note](SinkTaskContext::target_note) between its two users, so that neither overwrites the other.

use towpath_connect::{SinkTaskContext, TopicPartition};

const SEPARATOR: char = ';';

#[derive(Debug)]
pub(crate) struct Note {
    /// See [`super::presence`].
    pub(super) presence: String,
    /// The ID of the task run that has reported missing rows and has not cleared that loss, or an empty string.
    pub(crate) missing_rows: String,
}

impl Note {
    pub(crate) fn read(context: &SinkTaskContext, partition: &TopicPartition) -> Self {
        let text = context.target_note(partition).unwrap_or_default();
        let (presence, missing_rows) = text.split_once(SEPARATOR).unwrap_or((&text, ""));
        Self {
            presence: presence.to_owned(),
            missing_rows: missing_rows.to_owned(),
        }
    }

    pub(crate) fn update(
        context: &SinkTaskContext,
        partition: &TopicPartition,
        change: impl FnOnce(&mut Self),
    ) {
        let mut note = Self::read(context, partition);
        change(&mut note);

        let text = format!("{}{SEPARATOR}{}", note.presence, note.missing_rows);
        context.set_target_note(partition, text.trim_end_matches(SEPARATOR).to_owned());
    }
}
