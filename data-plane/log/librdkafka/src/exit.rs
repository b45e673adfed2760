//! Keeps C libraries from freeing their global state at exit. The process does not wait for librdkafka's threads, and a
//! thread that is in a TLS or Kerberos handshake would crash the process if that state were freed.

use std::ffi::{c_int, c_void};
use std::ptr;

const OPENSSL_INIT_NO_ATEXIT: u64 = 0x0008_0000;

unsafe extern "C" {
    fn OPENSSL_init_crypto(options: u64, settings: *const c_void) -> c_int;
}

/// Disables OpenSSL's cleanup at exit. Runs before `main`, because the option has no effect once any client, even a
/// mock broker, has used OpenSSL.
#[used]
#[cfg_attr(target_vendor = "apple", unsafe(link_section = "__DATA,__mod_init_func"))]
#[cfg_attr(not(target_vendor = "apple"), unsafe(link_section = ".init_array"))]
static AT_START: extern "C" fn() = skip_openssl_cleanup;

extern "C" fn skip_openssl_cleanup() {
    // SAFETY: the settings are optional, and the function is thread-safe.
    unsafe { OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, ptr::null()) };
}

/// Makes the process exit without running the destructors of shared libraries, because MIT Kerberos has no option to
/// skip its cleanup.
#[cfg(target_env = "gnu")]
pub(crate) fn skip_destructors() {
    unsafe extern "C" {
        fn on_exit(handler: extern "C" fn(c_int, *mut c_void), argument: *mut c_void) -> c_int;
        safe fn _exit(status: c_int) -> !;
    }
    extern "C" fn exit_now(status: c_int, _: *mut c_void) {
        _exit(status);
    }
    // SAFETY: the handler ignores its argument. Rust flushes standard output before exit handlers run.
    unsafe { on_exit(exit_now, ptr::null_mut()) };
}
