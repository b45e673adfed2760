//! The worker's Kerberos login. Cyrus SASL authenticates every connection with the process's default credentials, so
//! there is one login per process. A thread renews its ticket for as long as the process runs.

use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use towpath_connect::SettingError;
use towpath_key_stores::JavaOptions;
use towpath_librdkafka::Gssapi;

/// The interval between attempts while there is no valid ticket.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// A margin added to half of a ticket's lifetime before renewal, because MIT Kerberos requests a new ticket only after
/// half of the lifetime has passed.
const PAST_HALF: Duration = Duration::from_secs(1);

static ACTIVE: OnceLock<Credentials> = OnceLock::new();

/// Where tickets come from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Credentials {
    Keytab {
        principal: String,
        path: String,
    },
    TicketCache {
        principal: Option<String>,
        path: Option<String>,
    },
}

/// The Kerberos login that a client needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KerberosLogin {
    /// The setting that defines the login, for messages.
    pub(crate) key: String,
    pub(crate) credentials: Credentials,
    /// The program that renews the ticket in a ticket cache.
    pub(crate) kinit: String,
}

/// Returns the credentials that this process has logged in with.
pub(crate) fn active_credentials() -> Option<&'static Credentials> {
    ACTIVE.get()
}

impl KerberosLogin {
    /// Gets the first ticket and starts renewing it, unless the process has already logged in. Blocks on the KDC.
    pub(crate) fn start(self) -> Result<(), SettingError> {
        if ACTIVE.get().is_some() {
            return Ok(());
        }

        let key = self.key.clone();
        let invalid =
            |cause: String| SettingError::new(&key, format!("has a Kerberos login that failed: {cause}"));
        let gssapi = Gssapi::load(&self.environment().map_err(invalid)?).ok_or_else(|| {
            invalid(
                "Cyrus SASL's GSSAPI plugin for MIT Kerberos is missing; install `libsasl2-modules-gssapi-mit` or \
                 `cyrus-sasl-gssapi`"
                    .to_owned(),
            )
        })?;

        let lifetime = gssapi.acquire(self.principal()).map_err(|cause| {
            invalid(match self.credentials {
                Credentials::Keytab { .. } => {
                    format!("{cause}; check that `keyTab` has a current key for `principal`, and that the KDC is up")
                }
                Credentials::TicketCache { .. } => format!("{cause}; run `kinit` first, or use a keytab"),
            })
        })?;
        tracing::info!(principal = self.principal(), ?lifetime, "logged in with Kerberos");

        ACTIVE.get_or_init(|| self.credentials.clone());
        std::thread::Builder::new()
            .name("kerberos".to_owned())
            .spawn(move || self.keep_renewing(&gssapi, lifetime))
            .map(drop)
            .map_err(|cause| invalid(format!("cannot start the thread that renews tickets: {cause}")))
    }

    fn principal(&self) -> Option<&str> {
        match &self.credentials {
            Credentials::Keytab { principal, .. } => Some(principal),
            Credentials::TicketCache { principal, .. } => principal.as_deref(),
        }
    }

    /// Returns the variables that configure MIT Kerberos for this login.
    fn environment(&self) -> Result<Vec<(&'static str, String)>, String> {
        let readable = |name: &str, path: &str| {
            std::fs::File::open(path).map_err(|cause| format!("cannot read `{path}` ({name}): {cause}"))
        };
        let mut variables = Vec::new();
        if let Some(path) = JavaOptions::from_env().property("java.security.krb5.conf") {
            readable("`-Djava.security.krb5.conf`", path)?;
            variables.push(("KRB5_CONFIG", path.to_owned()));
        }
        match &self.credentials {
            Credentials::Keytab { path, .. } => {
                readable("`keyTab`", path)?;
                variables.push(("KRB5_CLIENT_KTNAME", format!("FILE:{path}")));
                // A private cache, so that other processes of this user neither see nor replace the ticket.
                variables.push(("KRB5CCNAME", "MEMORY:towpath".to_owned()));
            }
            Credentials::TicketCache { path, .. } => {
                variables.extend(path.iter().map(|path| ("KRB5CCNAME", format!("FILE:{path}"))));
            }
        }
        Ok(variables)
    }

    fn keep_renewing(&self, gssapi: &Gssapi, lifetime: Duration) {
        let mut wait = lifetime / 2 + PAST_HALF;
        loop {
            std::thread::park_timeout(wait);
            if matches!(self.credentials, Credentials::TicketCache { .. })
                && let Err(error) = self.run_kinit()
            {
                tracing::warn!(
                    error,
                    "cannot renew the Kerberos ticket; run `kinit` before it expires"
                );
            }

            wait = match gssapi.acquire(self.principal()) {
                Ok(lifetime) => lifetime / 2 + PAST_HALF,
                Err(error) => {
                    tracing::warn!(
                        error,
                        "there is no valid Kerberos ticket, so new connections to Kafka fail"
                    );
                    RETRY_INTERVAL
                }
            };
        }
    }

    /// Runs `kinit -R`, without a shell, as Kafka's Java clients do.
    fn run_kinit(&self) -> Result<(), String> {
        let output = Command::new(&self.kinit).arg("-R").stdin(Stdio::null()).output();
        let output = output.map_err(|cause| format!("cannot run `sasl.kerberos.kinit.cmd`: {cause}"))?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
        }
    }
}
