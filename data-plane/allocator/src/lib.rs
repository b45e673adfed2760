//! The worker's memory allocator, which also replaces `malloc` for librdkafka, and how soon it returns freed memory to
//! the operating system.

use std::ffi::{c_int, c_long};
use std::sync::LazyLock;

pub use mimalloc::MiMalloc as Allocator;

/// `mi_option_purge_delay`, in milliseconds. The `mimalloc` crate does not export the options.
const PURGE_DELAY: c_int = 15;

// SAFETY: these match `mimalloc.h`. They take no pointers, and any thread may call them.
unsafe extern "C" {
    #[cfg(target_os = "linux")]
    safe fn mi_process_init();
    safe fn mi_collect(force: bool);
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// Initializes mimalloc before the constructors of shared libraries run. Otherwise a `free(NULL)` in one of them crashes
/// the process (mimalloc issue 1341), and glibc 2.44 makes that call for every C++ library.
// SAFETY: the loader calls each entry of this section once, and the function ignores the arguments.
#[cfg(target_os = "linux")]
#[unsafe(link_section = ".preinit_array")]
#[used]
static INITIALIZE: extern "C" fn() = mi_process_init;

/// Chooses whether freed memory returns to the system at once. By default it is kept for a second, which avoids page
/// faults but lets resident memory exceed live memory by everything that was freed in that second.
pub fn release_at_once(is_enabled: bool) {
    static DEFAULT_DELAY: LazyLock<c_long> = LazyLock::new(|| mi_option_get(PURGE_DELAY));
    let default = *DEFAULT_DELAY;
    let delay = if is_enabled { 0 } else { default };
    if mi_option_get(PURGE_DELAY) != delay {
        // Release the waiting memory first, because once the delay is zero, mimalloc no longer looks at memory that is
        // waiting for its delay to expire.
        mi_collect(true);
        mi_option_set(PURGE_DELAY, delay);
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::{CStr, c_char, c_void};

    use super::*;

    // SAFETY: this matches `mimalloc.h`.
    unsafe extern "C" {
        fn mi_options_print_out(out: unsafe extern "C" fn(*const c_char, *mut c_void), argument: *mut c_void);
    }

    unsafe extern "C" fn append(text: *const c_char, listing: *mut c_void) {
        // SAFETY: mimalloc passes a C string.
        let text = unsafe { CStr::from_ptr(text) };
        // SAFETY: this is the `String` of `purge_delay`, which has no other borrow.
        unsafe { &mut *listing.cast::<String>() }.push_str(&text.to_string_lossy());
    }

    /// Reads the option by its name, which does not depend on mimalloc's numbering.
    fn purge_delay() -> c_long {
        let mut listing = String::new();
        // SAFETY: `append` expects a `String`, and is called only during this call.
        unsafe { mi_options_print_out(append, (&raw mut listing).cast()) };
        let (_, rest) = listing.split_once("option 'purge_delay':").expect(&listing);
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    #[test]
    fn release_at_once_clears_and_restores_the_purge_delay() {
        assert_eq!(purge_delay(), 1000);
        release_at_once(true);
        assert_eq!(purge_delay(), 0);
        release_at_once(false);
        assert_eq!(purge_delay(), 1000);
    }
}
