//! Acquires Kerberos credentials through MIT's GSSAPI library, which Cyrus SASL's plugin uses for librdkafka's
//! connections. The library is loaded on first use, so a worker without Kerberos does not need it.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::os::unix::ffi::OsStringExt as _;
use std::ptr;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;

use crate::native::text;

const RTLD_NOW: c_int = 2;
const INITIATE: c_int = 1;
/// The kinds of status code for `gss_display_status`.
const GENERIC_CODE: c_int = 1;
const MECHANISM_CODE: c_int = 2;
/// The object identifiers of the Kerberos mechanism and of its principal names (RFC 1964).
const KERBEROS: &[u8; 9] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const PRINCIPAL_NAME: &[u8; 10] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";

unsafe extern "C" {
    static mut environ: *mut *mut c_char;
    fn dlopen(file: *const c_char, flags: c_int) -> *mut c_void;
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
}

#[repr(C)]
struct Buffer(usize, *const u8);
#[repr(C)]
struct Oid(u32, *const u8);
#[repr(C)]
struct OidSet(usize, *const Oid);
type Handle = *mut c_void;

type ImportName = unsafe extern "C" fn(&mut u32, &Buffer, &Oid, &mut Handle) -> u32;
type AcquireCred =
    unsafe extern "C" fn(&mut u32, Handle, u32, &OidSet, c_int, &mut Handle, Handle, &mut u32) -> u32;
type Release = unsafe extern "C" fn(&mut u32, &mut Handle) -> u32;
type DisplayStatus = unsafe extern "C" fn(&mut u32, u32, c_int, Handle, &mut u32, &mut Buffer) -> u32;
type ReleaseBuffer = unsafe extern "C" fn(&mut u32, &mut Buffer) -> u32;
type SaslClientInit = unsafe extern "C" fn(Handle) -> c_int;
type SaslMechanisms = unsafe extern "C" fn() -> *const *const c_char;

/// Looks up a function in a library that stays loaded.
///
/// # Safety
/// `F` is the function's pointer type.
unsafe fn function<F>(library: Handle, name: &CStr) -> Option<F> {
    // SAFETY: the name is a C string, and the library is a handle from `dlopen`, or null for the program itself.
    let address = unsafe { dlsym(library, name.as_ptr()) };
    // SAFETY: guaranteed by the caller.
    (!address.is_null()).then(|| unsafe { std::mem::transmute_copy(&address) })
}

/// MIT's GSSAPI library.
#[derive(Clone, Copy, Debug)]
pub struct Gssapi {
    import_name: ImportName,
    acquire_cred: AcquireCred,
    release_name: Release,
    release_cred: Release,
    display_status: DisplayStatus,
    release_buffer: ReleaseBuffer,
}

impl Gssapi {
    /// Loads the library, and sets `variables` (such as `KRB5CCNAME`) in the process's environment. That is the only
    /// way to configure the library for librdkafka's threads. Returns `None` if the library or Cyrus SASL's plugin is
    /// missing.
    ///
    /// Call it before the first Kafka client is created, because Cyrus SASL's initialization is not thread-safe.
    pub fn load(variables: &[(&str, String)]) -> Option<Self> {
        publish_environment(variables);
        #[cfg(target_env = "gnu")]
        crate::exit::skip_destructors();

        // SAFETY: the name is a C string.
        let library = unsafe { dlopen(c"libgssapi_krb5.so.2".as_ptr(), RTLD_NOW) };
        if library.is_null() || has_sasl_plugin() != Some(true) {
            return None;
        }

        Some(Self {
            // SAFETY: this and the following types are the signatures of RFC 2744.
            import_name: unsafe { function(library, c"gss_import_name") }?,
            // SAFETY: as above.
            acquire_cred: unsafe { function(library, c"gss_acquire_cred") }?,
            // SAFETY: as above.
            release_name: unsafe { function(library, c"gss_release_name") }?,
            // SAFETY: as above.
            release_cred: unsafe { function(library, c"gss_release_cred") }?,
            // SAFETY: as above.
            display_status: unsafe { function(library, c"gss_display_status") }?,
            // SAFETY: as above.
            release_buffer: unsafe { function(library, c"gss_release_buffer") }?,
        })
    }

    /// Returns the remaining lifetime of the ticket of `principal`, or of the default principal. With a client keytab,
    /// the library first requests a new ticket if there is none or half of its lifetime has passed. That request
    /// blocks.
    ///
    /// # Errors
    /// The library's message, if there is no valid ticket.
    pub fn acquire(&self, principal: Option<&str>) -> Result<Duration, String> {
        let mut minor = 0;
        let mut seconds = 0;
        let mut name = ptr::null_mut();
        let mut credentials = ptr::null_mut();
        if let Some(principal) = principal {
            let text = Buffer(principal.len(), principal.as_ptr());
            let kind = Oid(10, PRINCIPAL_NAME.as_ptr());
            // SAFETY: the buffer and the identifier have these lengths, and the library only reads them.
            let major = unsafe { (self.import_name)(&mut minor, &text, &kind, &mut name) };
            self.check(major, minor)?;
        }

        let kerberos = Oid(9, KERBEROS.as_ptr());
        let mechanisms = OidSet(1, &raw const kerberos);
        // SAFETY: the name is imported or null, the set has one element, and the output of mechanisms is optional.
        let major = unsafe {
            (self.acquire_cred)(
                &mut minor,
                name,
                u32::MAX,
                &mechanisms,
                INITIATE,
                &mut credentials,
                ptr::null_mut(),
                &mut seconds,
            )
        };
        let outcome = self.check(major, minor);
        // SAFETY: the handle is ours or null, and is not used after this.
        unsafe { (self.release_cred)(&mut minor, &mut credentials) };
        // SAFETY: as above.
        unsafe { (self.release_name)(&mut minor, &mut name) };
        outcome?;

        // Read the lifetime as signed, because some library versions report a negative one for an expired ticket.
        if seconds.cast_signed() <= 0 {
            return Err("the ticket has expired".to_owned());
        }
        Ok(Duration::from_secs(seconds.into()))
    }

    fn check(&self, major: u32, minor: u32) -> Result<(), String> {
        let (code, kind) = match (major, minor) {
            (0, _) => return Ok(()),
            (_, 0) => (major, GENERIC_CODE),
            _ => (minor, MECHANISM_CODE),
        };
        let mut buffer = Buffer(0, ptr::null());
        // SAFETY: the mechanism is optional, and the outputs are valid.
        unsafe { (self.display_status)(&mut 0, code, kind, ptr::null_mut(), &mut 0, &mut buffer) };
        if buffer.1.is_null() {
            return Err(format!("GSSAPI status {major:#x}"));
        }
        // SAFETY: the library has filled the buffer with this many bytes.
        let message = String::from_utf8_lossy(unsafe { std::slice::from_raw_parts(buffer.1, buffer.0) });
        let message = message.into_owned();
        // SAFETY: the buffer is ours, and is not used after this.
        unsafe { (self.release_buffer)(&mut 0, &mut buffer) };
        Err(message)
    }
}

/// Whether Cyrus SASL has a GSSAPI plugin. `None` if the program is not linked with Cyrus SASL.
fn has_sasl_plugin() -> Option<bool> {
    // SAFETY: the type is the signature in sasl.h.
    let init: SaslClientInit = unsafe { function(ptr::null_mut(), c"sasl_client_init") }?;
    // SAFETY: as above.
    let list: SaslMechanisms = unsafe { function(ptr::null_mut(), c"sasl_global_listmech") }?;
    // SAFETY: the callbacks are optional, and librdkafka may repeat the call.
    unsafe { init(ptr::null_mut()) };
    // SAFETY: it returns null, or an array of C strings that ends with null.
    let mut next = unsafe { list() };
    // SAFETY: `next` is null or points into that array.
    while let Some(&name) = unsafe { next.as_ref() }.filter(|name| !name.is_null()) {
        // SAFETY: the name is a C string that the library keeps.
        if unsafe { text(name) } == "GSSAPI" {
            return Some(true);
        }
        next = next.wrapping_add(1);
    }
    Some(false)
}

/// Replaces the environment with a copy that has these variables. `setenv` is not used, because it may free the array
/// that another thread is reading. Here the old array stays valid and unchanged, and the new one is never freed.
fn publish_environment(variables: &[(&str, String)]) {
    let kept = std::env::vars_os().filter(|(name, _)| variables.iter().all(|(new, _)| name != new));
    let new = variables.iter().map(|(name, value)| (name.into(), value.into()));
    let entries: Vec<*mut c_char> = kept
        .chain(new)
        .filter_map(|(name, value)| CString::new([name.into_vec(), value.into_vec()].join(&b'=')).ok())
        .map(CString::into_raw)
        .chain([ptr::null_mut()])
        .collect();
    let address = &raw mut environ;
    // SAFETY: `environ` is an aligned pointer that nothing else in the workspace writes. Readers load it in one
    // instruction, and so see either array in full.
    let current = unsafe { AtomicPtr::from_ptr(address) };
    current.store(entries.leak().as_mut_ptr(), Ordering::Release);
}
