//! Gives OAUTHBEARER clients their tokens.
//!
//! librdkafka asks for tokens through a queue that has to be polled, or served by one more thread per client. Instead,
//! the login's cache pushes each new token into all of its clients.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char};
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rdkafka::ClientConfig;
use rdkafka::admin::AdminClient;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaResult;
use rdkafka_sys as sys;
use rdkafka_sys::types::RDKafkaErrorCode;
use towpath_token_logins::{LoginError, Subscription, Token, TokenLogin, Tokens};

use crate::context::LoggingContext;

/// The setting that holds a client's [`TokenLogin`]. librdkafka does not interpret it.
pub const TOKEN_LOGIN: &str = "sasl.oauthbearer.config";
/// The expiry that librdkafka is given: the year 2200. It uses the value only to schedule its own token requests.
const NEVER_MS: i64 = 7_258_118_400_000;

/// The token caches of the live clients, by the client's address.
static CACHES: Mutex<BTreeMap<usize, Arc<Tokens>>> = Mutex::new(BTreeMap::new());

/// Keeps a client supplied with tokens. It must be dropped before the client is destroyed.
#[derive(Debug)]
pub(crate) struct TokenFeed {
    address: usize,
    _subscription: Subscription,
}

/// A client that is alive for as long as its [`TokenFeed`].
struct Recipient {
    rk: *mut sys::rd_kafka_t,
    /// Alternating names and values.
    extensions: Vec<CString>,
}

// SAFETY: a librdkafka client handle may be used from any thread.
unsafe impl Send for Recipient {}

impl TokenFeed {
    /// Returns `None` if the client has no token login.
    ///
    /// # Safety
    /// The client is alive until the returned value is dropped.
    pub(crate) unsafe fn new(rk: *mut sys::rd_kafka_t, config: &ClientConfig) -> Option<Self> {
        let login = TokenLogin::decode(config.get(TOKEN_LOGIN)?)?;
        let extensions = login.extensions().iter().flat_map(|(name, value)| [name, value]);
        let recipient = Recipient {
            rk,
            extensions: extensions.map(|text| c_string(text)).collect(),
        };
        let tokens = login.tokens();
        caches().insert(rk.addr(), Arc::clone(&tokens));
        Some(Self {
            address: rk.addr(),
            _subscription: tokens.subscribe(move |current| recipient.receive(current)),
        })
    }
}

impl Drop for TokenFeed {
    fn drop(&mut self) {
        caches().remove(&self.address);
    }
}

impl Recipient {
    fn receive(&self, current: Result<&Token, &LoginError>) {
        let failure = match current {
            Ok(token) if self.set_token(token) => return,
            Ok(_) => c_string("librdkafka rejected the token or a SASL extension"),
            Err(error) => c_string(&error.to_string()),
        };
        // SAFETY: the client is alive, and the text is copied.
        unsafe { sys::rd_kafka_oauthbearer_set_token_failure(self.rk, failure.as_ptr()) };
    }

    /// Returns whether librdkafka accepted the token. Its error text is discarded, because it may quote the token.
    fn set_token(&self, token: &Token) -> bool {
        let value = c_string(token.value.expose());
        let mut extensions: Vec<*const c_char> = self.extensions.iter().map(|text| text.as_ptr()).collect();
        let mut error: [c_char; 1] = [0];
        // SAFETY: the client is alive, the texts are copied, and both arrays have the lengths that are passed.
        let code = unsafe {
            sys::rd_kafka_oauthbearer_set_token(
                self.rk,
                value.as_ptr(),
                NEVER_MS,
                // The principal name is a placeholder, because the broker takes the principal from the token.
                c"towpath".as_ptr(),
                extensions.as_mut_ptr(),
                extensions.len(),
                error.as_mut_ptr(),
                error.len(),
            )
        };
        code == sys::rd_kafka_resp_err_t::RD_KAFKA_RESP_ERR_NO_ERROR
    }
}

/// Turns a failed login into a connection error if the cause is an outage of the token's source, so that the client's
/// task waits instead of failing. Returns other errors unchanged.
pub(crate) fn reclassify(
    rk: *mut sys::rd_kafka_t,
    code: RDKafkaErrorCode,
    text: String,
) -> (RDKafkaErrorCode, String) {
    if code != RDKafkaErrorCode::Authentication {
        return (code, text);
    }
    let tokens = caches().get(&rk.addr()).cloned();
    match tokens.and_then(|tokens| tokens.outage()) {
        Some(reason) => (
            RDKafkaErrorCode::BrokerTransportFailure,
            format!("no valid token for Kafka: {reason}"),
        ),
        None => (code, text),
    }
}

fn caches() -> MutexGuard<'static, BTreeMap<usize, Arc<Tokens>>> {
    CACHES.lock().unwrap_or_else(PoisonError::into_inner)
}

fn c_string(text: &str) -> CString {
    CString::new(text.replace('\0', "")).expect("the zero bytes were removed")
}

/// A client of the `rdkafka` crate that is kept supplied with tokens, if its login needs any. It dereferences to the
/// client.
pub struct Authenticated<T> {
    /// Declared first so that it is dropped first.
    _feed: Option<TokenFeed>,
    client: T,
}

impl Authenticated<BaseConsumer<LoggingContext>> {
    pub fn consumer(config: &ClientConfig) -> KafkaResult<Self> {
        let client: BaseConsumer<LoggingContext> = config.create_with_context(LoggingContext)?;
        // SAFETY: the consumer owns the native client and is dropped after the feed.
        let feed = unsafe { TokenFeed::new(client.client().native_ptr(), config) };
        Ok(Self { _feed: feed, client })
    }
}

impl Authenticated<AdminClient<LoggingContext>> {
    pub fn admin(config: &ClientConfig) -> KafkaResult<Self> {
        let mut config = config.clone();
        if config.get(TOKEN_LOGIN).is_some() {
            // Enable error events, because otherwise librdkafka only logs that the client has no token, and requests
            // time out without a reason.
            config.set("enabled_events", sys::RD_KAFKA_EVENT_ERROR.to_string());
        }
        let client: AdminClient<LoggingContext> = config.create_with_context(LoggingContext)?;
        // SAFETY: the admin client owns the native client and is dropped after the feed.
        let feed = unsafe { TokenFeed::new(client.inner().native_ptr(), &config) };
        Ok(Self { _feed: feed, client })
    }
}

impl<T> Deref for Authenticated<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.client
    }
}

impl<T> fmt::Debug for Authenticated<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authenticated").finish_non_exhaustive()
    }
}
