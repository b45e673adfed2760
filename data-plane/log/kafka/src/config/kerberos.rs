//! Settings for `sasl.mechanism=GSSAPI`. The tickets are obtained in [`crate::kerberos`].

use towpath_key_stores::Login;

use super::draft::Draft;
use crate::kerberos::{Credentials, KerberosLogin, active_credentials};

const MECHANISM: &str = "sasl.mechanism";
const JAAS: &str = "sasl.jaas.config";
const SERVICE: &str = "sasl.kerberos.service.name";
const KINIT: &str = "sasl.kerberos.kinit.cmd";

pub(super) fn apply(draft: &mut Draft<'_>, login: Option<&Login>) {
    let Some(login) = login.filter(|login| login.module_name() == "Krb5LoginModule") else {
        return draft.problem(
            JAAS,
            "must name `Krb5LoginModule` for `sasl.mechanism=GSSAPI`, which is the default mechanism",
        );
    };
    if !cfg!(feature = "kerberos") {
        return draft.problem(
            MECHANISM,
            "is `GSSAPI`, but this build has no Kerberos: use Towpath's Debian package or image, or install \
             `libsasl2-dev` and build with `--features programs,kerberos`",
        );
    }

    service_name(draft, login);
    // Disable librdkafka's own relogin with an interval of 0, because it would run a kinit command in a shell.
    draft.set("sasl.kerberos.min.time.before.relogin", "0");
    let credentials = match credentials(login) {
        Ok(credentials) => credentials,
        Err(message) => return draft.problem(JAAS, message),
    };

    let is_connectors = ["security.protocol", MECHANISM, JAAS].map(|key| draft.is_override(key));
    match active_credentials() {
        Some(active) if *active != credentials => draft.problem(
            JAAS,
            "must have the same `principal` and `keyTab` or `ticketCache` as the worker's other Kerberos logins: a \
             worker has one Kerberos identity, so run another worker for another principal",
        ),
        None if is_connectors.contains(&true) => draft.problem(
            JAAS,
            "can use Kerberos only if the worker configuration has the same login",
        ),
        _ => {}
    }

    let kinit = if draft.is_override(KINIT) {
        draft.warn(KINIT, "does nothing in a connector: the worker renews tickets");
        None
    } else {
        draft.filled(KINIT)
    };
    draft.local.kerberos = Some(Box::new(KerberosLogin {
        key: draft.full(JAAS),
        credentials,
        kinit: kinit.unwrap_or("/usr/bin/kinit").to_owned(),
    }));
}

fn service_name(draft: &mut Draft<'_>, login: &Login) {
    match (draft.filled(SERVICE), login.option("serviceName")) {
        (Some(key), Some(option)) if key != option => {
            draft.problem(SERVICE, "must equal the JAAS option `serviceName` if both are set");
        }
        (Some(name), _) | (None, Some(name)) => draft.set(SERVICE, name),
        (None, None) => draft.problem(
            SERVICE,
            "must be set to the brokers' service name, usually `kafka`, unless the JAAS option `serviceName` is",
        ),
    }
}

fn credentials(login: &Login) -> Result<Credentials, &'static str> {
    let is_on = |name| {
        login
            .option(name)
            .is_some_and(|flag| flag.eq_ignore_ascii_case("true"))
    };
    let principal = login.option("principal").map(str::to_owned);
    let path = |name| {
        let path = login.option(name)?;
        let plain = path.strip_prefix("file:").or_else(|| path.strip_prefix("FILE:"));
        Some(plain.unwrap_or(path).to_owned())
    };
    match (is_on("useKeyTab"), path("keyTab"), principal) {
        (true, Some(path), Some(principal)) => Ok(Credentials::Keytab { principal, path }),
        (_, _, principal) if is_on("useTicketCache") => Ok(Credentials::TicketCache {
            principal,
            path: path("ticketCache"),
        }),
        _ => Err(
            "must have `useKeyTab=true` with the options `keyTab` and `principal`, or `useTicketCache=true`",
        ),
    }
}
