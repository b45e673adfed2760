//! Converts the headers of records. A source often gives all of its records the same headers, so a stateless converter
//! converts repeated headers only once.

use std::sync::Arc;

use bytes::Bytes;
use towpath_connect::{HeaderConverter, Headers, RawHeader, Result};
use towpath_kafka_api::RawHeaders;

#[derive(Debug)]
pub(super) struct HeaderStage {
    converter: Box<dyn HeaderConverter>,
    is_stateless: bool,
    /// The last record's headers, before and after serialization.
    last: (Headers, RawHeaders),
    /// The serialized headers of the current source record. The key and value converters may change these headers.
    pub(super) current: Vec<RawHeader>,
    /// Whether `current` equals the serialized form in `last`.
    is_current_last: bool,
}

impl HeaderStage {
    pub(super) fn new(converter: Box<dyn HeaderConverter>) -> Self {
        Self {
            is_stateless: converter.is_stateless(),
            converter,
            last: Default::default(),
            current: Vec::new(),
            is_current_last: true,
        }
    }

    pub(super) fn is_stateless(&self) -> bool {
        self.is_stateless
    }

    /// Serializes the headers of a source record into [`Self::current`].
    #[inline]
    pub(super) fn begin(&mut self, topic: &str, headers: &Headers) -> Result<()> {
        let was_last = std::mem::take(&mut self.is_current_last);
        if !(self.is_stateless && headers.is_shared_with(&self.last.0)) {
            self.current = self.serialize(topic, headers)?;
            self.last = (headers.clone(), self.current.clone().into());
        } else if !was_last {
            self.current = self.last.1.to_vec();
        }
        Ok(())
    }

    /// Returns the headers in [`Self::current`], after the converters have run.
    #[inline]
    pub(super) fn finish(&mut self) -> RawHeaders {
        let place = |bytes: &Bytes| (bytes.as_ptr(), bytes.len());
        let is_same = |(one, other): (&RawHeader, &RawHeader)| {
            Arc::ptr_eq(&one.0, &other.0) && one.1.as_ref().map(place) == other.1.as_ref().map(place)
        };
        let last = &self.last.1;
        self.is_current_last =
            self.current.len() == last.len() && self.current.iter().zip(&**last).all(is_same);
        if self.is_current_last {
            last.clone()
        } else {
            std::mem::take(&mut self.current).into()
        }
    }

    pub(super) fn serialize(&mut self, topic: &str, headers: &Headers) -> Result<Vec<RawHeader>> {
        let mut converted = Vec::with_capacity(headers.iter().len());
        for header in headers.iter() {
            let key = &header.key;
            let schema = header.schema.as_ref();
            let bytes = self
                .converter
                .from_connect_header(topic, key, schema, &header.value)?;
            converted.push((Arc::clone(key), bytes));
        }
        Ok(converted)
    }

    #[inline]
    pub(super) fn deserialize(&mut self, topic: &str, raw: &RawHeaders) -> Result<Headers> {
        if raw.is_empty() {
            return Ok(Headers::new());
        }
        if !(self.is_stateless && raw.is_shared_with(&self.last.1)) {
            let mut headers = Headers::new();
            for (key, bytes) in &**raw {
                let converted = self.converter.to_connect_header(topic, key, bytes.as_ref())?;
                headers.add(Arc::clone(key), converted.schema, converted.value);
            }
            self.last = (headers, raw.clone());
        }
        Ok(self.last.0.clone())
    }
}
