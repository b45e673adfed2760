//! The schema history topic, in memory.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use towpath_connect::Result;
use towpath_connect::topic_log::{TopicLog, TopicLogSettings, TopicLogs};

/// Holds `None` while the topic does not exist.
#[derive(Clone, Default)]
pub(crate) struct History(Arc<Mutex<Option<Vec<Bytes>>>>);

impl History {
    /// Replaces text in every record.
    pub(crate) fn replace(&self, from: &str, to: &str) {
        for value in self.0.lock().unwrap().iter_mut().flatten() {
            *value = String::from_utf8_lossy(value).replace(from, to).into();
        }
    }

    pub(crate) fn delete(&self) {
        *self.0.lock().unwrap() = None;
    }
}

#[async_trait]
impl TopicLogs for History {
    async fn open(&self, _settings: &TopicLogSettings) -> Result<Box<dyn TopicLog>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl TopicLog for History {
    async fn create(&mut self) -> Result<bool> {
        let mut topic = self.0.lock().unwrap();
        let is_new = topic.is_none();
        topic.get_or_insert_default();
        Ok(is_new)
    }

    async fn read(&mut self, take: &mut (dyn FnMut(Bytes) -> Result<()> + Send)) -> Result<()> {
        let values = self.0.lock().unwrap().clone();
        values.into_iter().flatten().try_for_each(take)
    }

    async fn append(&mut self, values: Vec<Bytes>) -> Result<()> {
        let mut topic = self.0.lock().unwrap();
        topic.as_mut().expect("the topic was not created").extend(values);
        Ok(())
    }
}
