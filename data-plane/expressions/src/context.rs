//! What all expressions share while they are evaluated for one record.

use std::cell::{Cell, OnceCell};

use towpath_connect::{ConfigKey, ConfigMap, Value};
use towpath_connector_kit::change_events::{Placeholder, UNCHANGED};

use crate::fault::Problem;

/// The most elements that macros may visit.
const MAX_ITERATIONS: usize = 100_000;
/// The most bytes that may be built, compared or converted.
const MAX_BYTES: usize = 16 << 20;
/// What an element of a list or map counts towards [`MAX_BYTES`]. Lists share elements, so a small one can be huge.
const ELEMENT_BYTES: usize = 16;

const PLACEHOLDER: &str = "unavailable.value.placeholder";

pub(crate) struct Context<'a> {
    pub(crate) placeholder: Option<&'a Placeholder>,
    iterations: Cell<usize>,
    bytes: Cell<usize>,
    now_ms: OnceCell<i64>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(placeholder: Option<&'a Placeholder>) -> Self {
        Self {
            placeholder,
            iterations: Cell::new(0),
            bytes: Cell::new(0),
            now_ms: OnceCell::new(),
        }
    }

    pub(crate) fn is_placeholder(&self, value: &Value) -> bool {
        self.placeholder
            .is_some_and(|placeholder| placeholder.matches(value))
    }

    /// The current time, which is the same in all expressions.
    pub(crate) fn now_ms(&self) -> i64 {
        *self.now_ms.get_or_init(towpath_clock::now_ms)
    }

    pub(crate) fn count_iteration(&self) -> Result<(), Problem> {
        self.iterations.update(|count| count + 1);
        if self.iterations.get() > MAX_ITERATIONS {
            return Err(Problem::Invalid(
                "exceeds the limit of 100,000 iterations for one record",
            ));
        }
        Ok(())
    }

    /// Call it before the bytes are allocated.
    pub(crate) fn count_bytes(&self, bytes: usize) -> Result<(), Problem> {
        self.bytes.update(|count| count.saturating_add(bytes));
        if self.bytes.get() > MAX_BYTES {
            return Err(Problem::Invalid(
                "exceeds the limit of 16 MiB of computed data for one record",
            ));
        }
        Ok(())
    }

    pub(crate) fn count_elements(&self, elements: usize) -> Result<(), Problem> {
        self.count_bytes(elements.saturating_mul(ELEMENT_BYTES))
    }
}

pub(crate) fn placeholder_key() -> ConfigKey {
    ConfigKey::string(PLACEHOLDER).default(UNCHANGED).low().doc(
        "The text with which a PostgreSQL CDC source marks a large value that an update did not change. Set it if the \
         source does.",
    )
}

pub(crate) fn placeholder(config: &ConfigMap) -> Option<Placeholder> {
    Placeholder::from_setting(config.get(PLACEHOLDER).unwrap_or(UNCHANGED).trim())
}
