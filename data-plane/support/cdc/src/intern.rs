//! Interns the names that every record repeats, so that cloning and dropping them changes no reference count.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use bytestring::ByteString;

/// The maximum number of names that are kept until the process ends. Further ones are reference-counted.
const MAX_NAMES: usize = 4096;
/// The length of the longest name that is kept, which is that of the longest topic name.
const MAX_BYTES: usize = 249;

static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());

pub fn intern(name: &str) -> ByteString {
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if names.len() < MAX_NAMES && name.len() <= MAX_BYTES && !names.contains(name) {
        names.insert(name.to_owned().leak());
    }
    names
        .get(name)
        .map_or_else(|| name.into(), |kept| ByteString::from_static(kept))
}
