//! The serialized headers of a record. Consecutive records often have equal headers, and then share one list.

use std::ops::Deref;
use std::sync::Arc;

use crate::RawHeader;

/// An immutable list of headers that is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawHeaders(Option<Arc<[RawHeader]>>);

impl RawHeaders {
    /// Returns the shared list, or `None` if it is empty.
    #[inline]
    pub fn as_shared(&self) -> Option<&Arc<[RawHeader]>> {
        self.0.as_ref()
    }

    /// Whether one list is a clone of the other. Unlike `==`, this does not compare the headers.
    #[inline]
    pub fn is_shared_with(&self, other: &Self) -> bool {
        std::ptr::eq(self.as_ptr(), other.as_ptr()) && self.len() == other.len()
    }
}

impl Deref for RawHeaders {
    type Target = [RawHeader];

    #[inline]
    fn deref(&self) -> &[RawHeader] {
        self.0.as_deref().unwrap_or_default()
    }
}

impl From<Option<Arc<[RawHeader]>>> for RawHeaders {
    #[inline]
    fn from(shared: Option<Arc<[RawHeader]>>) -> Self {
        Self(shared.filter(|headers| !headers.is_empty()))
    }
}

impl From<Vec<RawHeader>> for RawHeaders {
    #[inline]
    fn from(headers: Vec<RawHeader>) -> Self {
        Self((!headers.is_empty()).then(|| headers.into()))
    }
}

impl FromIterator<RawHeader> for RawHeaders {
    fn from_iter<I: IntoIterator<Item = RawHeader>>(headers: I) -> Self {
        headers.into_iter().collect::<Vec<_>>().into()
    }
}
