//! The member names of a schemaless layout, which become the map keys of every record that has the layout.
//!
//! A reference-counted key costs two atomic operations per record. The names of a frequently used layout are therefore
//! interned: they are kept until the process exits, and need no reference count.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use bytestring::ByteString;
use towpath_connect::Value;

/// The number of records after which a layout's names are interned. It keeps names that vary between records, such as
/// IDs, out of the pool.
const USES_BEFORE_INTERNING: u64 = 1000;
/// The memory limit for the interned names of the whole process.
const POOL_BYTES: usize = 256 * 1024;
/// The approximate memory that the pool needs for a name, in addition to its text.
const ENTRY_BYTES: usize = 32;

static POOL: Mutex<Pool> = Mutex::new(Pool::new(POOL_BYTES));

#[derive(Debug)]
pub(super) enum Names {
    Counted { names: Vec<ByteString>, uses: u64 },
    Interned(Vec<&'static str>),
}

impl Default for Names {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl Names {
    pub(super) fn new(names: Vec<ByteString>) -> Self {
        Self::Counted { names, uses: 0 }
    }

    /// Returns one map entry per name, each with a null value.
    #[inline]
    pub(super) fn entries(&self) -> Vec<(Value, Value)> {
        let entry = |name| (Value::String(name), Value::Null);
        match self {
            Self::Counted { names, .. } => names.iter().cloned().map(entry).collect(),
            Self::Interned(names) => {
                let names = names.iter().copied().map(ByteString::from_static);
                names.map(entry).collect()
            }
        }
    }

    /// Counts a record that had these names. If the pool is full, the names stay reference-counted.
    #[inline]
    pub(super) fn record_use(&mut self) {
        let Self::Counted { names, uses } = self else {
            return;
        };
        *uses += 1;
        if *uses == USES_BEFORE_INTERNING
            && let Some(interned) = intern_all(names)
        {
            *self = Self::Interned(interned);
        }
    }
}

#[cold]
fn intern_all(names: &[ByteString]) -> Option<Vec<&'static str>> {
    let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
    names.iter().map(|name| pool.intern(name)).collect()
}

struct Pool {
    names: BTreeSet<&'static str>,
    free_bytes: usize,
}

impl Pool {
    const fn new(free_bytes: usize) -> Self {
        Self {
            names: BTreeSet::new(),
            free_bytes,
        }
    }

    /// Returns the interned copy of a name, or `None` if the name is new and does not fit in the pool.
    fn intern(&mut self, name: &str) -> Option<&'static str> {
        if let Some(known) = self.names.get(name) {
            return Some(known);
        }
        self.free_bytes = self.free_bytes.checked_sub(name.len() + ENTRY_BYTES)?;
        let name: &'static str = Box::leak(Box::<str>::from(name));
        self.names.insert(name);
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_pool_returns_interned_names_but_adds_no_new_ones() {
        let mut pool = Pool::new(2 * ENTRY_BYTES + 6);
        let id = pool.intern("id").unwrap();
        assert_eq!(pool.intern("city"), Some("city"));
        assert_eq!(pool.intern("x"), None);
        assert!(std::ptr::eq(pool.intern("id").unwrap(), id));
    }

    #[test]
    fn interning_does_not_change_the_entries() {
        let long = "x".repeat(POOL_BYTES);
        for (name, fits) in [("é\"", true), ("", true), (long.as_str(), false)] {
            let mut names = Names::new(vec!["id".into(), name.into()]);
            let before = names.entries();
            for _ in 0..USES_BEFORE_INTERNING {
                assert!(matches!(names, Names::Counted { .. }));
                names.record_use();
            }
            assert_eq!(matches!(names, Names::Interned(_)), fits);
            assert_eq!(names.entries(), before);
        }
    }
}
