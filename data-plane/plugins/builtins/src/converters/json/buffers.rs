//! Reuses the buffers of large envelopes. Most of a change event is its schema, which a reused buffer already contains,
//! so only the payload is written.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use towpath_json::Text;

/// The minimum size of a reused envelope start. An envelope with a shorter start is cheaper to write in full.
pub(super) const LEAST_START_BYTES: usize = 2048;
/// The number of free buffers that are kept for each one in use. An idle converter therefore keeps none.
const FREE_PER_USED: usize = 4;
/// The maximum size of a reused buffer. A larger envelope gains little, and its buffer would hold much memory.
const MAX_KEPT_BYTES: usize = 128 << 10;
/// The extra room in a new buffer, beyond what the size of the last payload suggests.
const SLACK_BYTES: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Buffers {
    pool: Arc<Mutex<Pool>>,
    last_payload_bytes: usize,
}

#[derive(Debug, Default)]
struct Pool {
    /// The unused buffers. The last one is the most likely to be in a CPU's cache.
    free: Vec<Buffer>,
    used: usize,
}

#[derive(Debug, Default)]
struct Buffer {
    text: Text,
    /// The envelope start that `text` begins with. Holding this reference keeps the address from being reused, so
    /// starts can be compared by address.
    start: Option<Arc<[u8]>>,
}

/// A finished envelope, which returns its buffer when it is dropped.
struct Used {
    buffer: Buffer,
    pool: Arc<Mutex<Pool>>,
}

fn lock(pool: &Mutex<Pool>) -> MutexGuard<'_, Pool> {
    pool.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Buffers {
    /// Returns an envelope that consists of `start` and what `finish` appends.
    pub(super) fn write<E>(
        &mut self,
        start: &Arc<[u8]>,
        finish: impl FnOnce(&mut Text) -> Result<(), E>,
    ) -> Result<Bytes, E> {
        let mut pool = lock(&self.pool);
        pool.used += 1;
        let buffer = pool.free.pop().unwrap_or_default();
        drop(pool);

        let pool = Arc::clone(&self.pool);
        let mut used = Used { buffer, pool };
        let Buffer { text, start: known } = &mut used.buffer;
        let bytes = text.as_mut();
        if known.as_ref().is_some_and(|known| Arc::ptr_eq(known, start)) {
            bytes.truncate(start.len());
        } else {
            if bytes.capacity() < start.len() + self.last_payload_bytes {
                *bytes = Vec::with_capacity(start.len() + self.last_payload_bytes * 9 / 8 + SLACK_BYTES);
            }
            bytes.clear();
            bytes.extend_from_slice(start);
            *known = Some(Arc::clone(start));
        }

        finish(text)?;
        let bytes = text.as_mut();
        self.last_payload_bytes = bytes.len() - start.len();
        // Release excess capacity, because the producer's buffer limit counts only the length.
        if bytes.capacity() > 2 * bytes.len() {
            bytes.shrink_to_fit();
        }

        Ok(Bytes::from_owner(used))
    }
}

impl AsRef<[u8]> for Used {
    fn as_ref(&self) -> &[u8] {
        self.buffer.text.as_bytes()
    }
}

impl Drop for Used {
    fn drop(&mut self) {
        let mut pool = lock(&self.pool);
        pool.used -= 1;
        if self.buffer.text.as_bytes().len() <= MAX_KEPT_BYTES {
            pool.free.push(std::mem::take(&mut self.buffer));
        }
        let kept = pool.used * FREE_PER_USED;
        pool.free.truncate(kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(buffers: &mut Buffers, start: &Arc<[u8]>, payload: &str) -> Bytes {
        let append = |text: &mut Text| {
            text.push(payload.as_bytes());
            Ok::<_, ()>(())
        };
        buffers.write(start, append).unwrap()
    }

    #[test]
    fn reused_buffer_has_the_right_start_and_none_of_its_old_payload() {
        let mut buffers = Buffers::default();
        let long = |letter| Arc::from([letter; 200]);
        let a: Arc<[u8]> = long(b'a');
        let b: Arc<[u8]> = long(b'b');
        let in_flight = write(&mut buffers, &a, "kept");
        let address = write(&mut buffers, &a, "a long payload").as_ptr();

        for (start, payload) in [(&a, "short"), (&b, ""), (&b, "x"), (&a, "y")] {
            let written = write(&mut buffers, start, payload);
            assert_eq!(written, [start, payload.as_bytes()].concat());
            assert_eq!(written.as_ptr(), address);
        }

        assert!(buffers.write(&a, |_| Err(())).is_err());
        assert_eq!(in_flight, [&*a, b"kept"].concat());
        drop(in_flight);
        assert!(
            lock(&buffers.pool).free.is_empty(),
            "an idle converter keeps no buffer"
        );
    }
}
