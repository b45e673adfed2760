//! Starts a session: the startup message and authentication.

use std::io;

use bytes::Bytes;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;
use towpath_database::postgres::options::ChannelBinding;
use towpath_database::tls::TlsMode;

use crate::cursor::Cursor;
use crate::error::{self, Error, Report};
use crate::settings::Settings;
use crate::transport::{Route, Transport, not_postgres};

const AUTHENTICATED: u32 = 0;
const CLEARTEXT_PASSWORD: u32 = 3;
const MD5_PASSWORD: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

/// An authenticated session that is ready for a query.
pub(crate) struct Session {
    pub(crate) transport: Transport,
    pub(crate) route: Route,
    pub(crate) server_version: u32,
    /// The process ID and secret that authorize a cancel request.
    pub(crate) cancel_key: Option<(i32, i32)>,
}

/// Connects and logs in. If `sslmode` is `allow` or `prefer`, a login that `pg_hba.conf` rejects is retried with TLS
/// switched on or off, as pgjdbc does.
pub(crate) async fn open(
    settings: &Settings,
    encrypted: Route,
    is_replication: bool,
) -> Result<Session, Error> {
    let plain = Route {
        tls: None,
        ..encrypted.clone()
    };
    let (first, second) = if settings.prefers_plaintext {
        (plain, encrypted)
    } else {
        (encrypted, plain)
    };

    let transport = Transport::open(&first).await?;
    let has_alternative =
        first.tls_mode == TlsMode::Prefer && (transport.is_encrypted || settings.prefers_plaintext);
    match start(transport, first, settings, is_replication).await {
        Err(error) if has_alternative && error.code() == Some("28000") => {
            let transport = Transport::open(&second).await?;
            let result = start(transport, second, settings, is_replication).await;
            result.map_err(|other| {
                if other.code() == error.code() {
                    error
                } else {
                    other
                }
            })
        }
        result => result,
    }
}

async fn start(
    mut transport: Transport,
    route: Route,
    settings: &Settings,
    is_replication: bool,
) -> Result<Session, Error> {
    let mut parameters = vec![
        ("user", settings.user()),
        ("database", settings.database()),
        ("application_name", settings.application_name.as_str()),
        ("client_encoding", "UTF8"),
    ];
    parameters.extend(
        settings
            .server_options
            .as_deref()
            .map(|options| ("options", options)),
    );
    parameters.extend(is_replication.then_some(("replication", "database")));
    frontend::startup_message(parameters, &mut transport.outbox).map_err(unencodable)?;

    // Read even if the write fails, and prefer the read's error. With TLS 1.3, a server that rejects the client's
    // certificate may close before this write, and its alert gives the reason.
    let sent = transport.flush().await;
    transport.fill().await.and(sent)?;
    if !matches!(transport.inbox.next_tag(), Some(b'R' | b'E' | b'N')) {
        return Err(not_postgres());
    }
    authenticate(&mut transport, settings).await?;

    let mut session = Session {
        transport,
        route,
        server_version: 0,
        cancel_key: None,
    };
    loop {
        let (tag, body) = next(&mut session.transport).await?;
        let mut cursor = Cursor(&body);
        match tag {
            b'S' => {
                if cursor.terminated()? == b"server_version" {
                    session.server_version = version_number(cursor.str()?);
                }
            }
            b'K' => session.cancel_key = Some((cursor.u32()?.cast_signed(), cursor.u32()?.cast_signed())),
            b'Z' => return Ok(session),
            other => return Err(error::unexpected(other)),
        }
    }
}

/// Returns the next message that is neither an error nor a notice.
async fn next(transport: &mut Transport) -> Result<(u8, Bytes), Error> {
    loop {
        let frame = transport.next().await?;
        match frame.tag {
            b'E' => return Err(Report::parse(&frame.body).into()),
            b'N' => Report::parse(&frame.body).log(),
            tag => return Ok((tag, frame.body)),
        }
    }
}

/// Sends what is pending, and returns the code and data of the next authentication request.
async fn exchange(transport: &mut Transport) -> Result<(u32, Bytes), Error> {
    transport.flush().await?;
    match next(transport).await? {
        (b'R', body) => Ok((Cursor(&body).u32()?, body.slice(size_of::<u32>()..))),
        (other, _) => Err(error::unexpected(other)),
    }
}

async fn expect(transport: &mut Transport, expected: u32) -> Result<Bytes, Error> {
    match exchange(transport).await? {
        (code, data) if code == expected => Ok(data),
        _ => Err(Error::permanent(
            "the server did not complete the authentication exchange",
        )),
    }
}

async fn authenticate(transport: &mut Transport, settings: &Settings) -> Result<(), Error> {
    let (method, data) = exchange(transport).await?;
    if method != SASL && settings.channel_binding == ChannelBinding::Require {
        return Err(no_channel_binding());
    }
    match method {
        AUTHENTICATED => return Ok(()),
        CLEARTEXT_PASSWORD => {
            frontend::password_message(password(settings)?, &mut transport.outbox).map_err(unencodable)?;
        }
        MD5_PASSWORD => {
            let hash = md5_hash(
                settings.user().as_bytes(),
                password(settings)?,
                Cursor(&data).array()?,
            );
            frontend::password_message(hash.as_bytes(), &mut transport.outbox).map_err(unencodable)?;
        }
        SASL => scram(transport, settings, &data).await?,
        _ => return Err(unsupported_method()),
    }
    expect(transport, AUTHENTICATED).await.map(drop)
}

async fn scram(transport: &mut Transport, settings: &Settings, mechanisms: &[u8]) -> Result<(), Error> {
    let offers = |name: &str| {
        mechanisms
            .split(|byte| *byte == 0)
            .any(|offer| offer == name.as_bytes())
    };

    let hash = transport
        .certificate_hash
        .take()
        .filter(|_| settings.channel_binding != ChannelBinding::Disable);
    let (mechanism, binding) = match hash {
        Some(hash) if offers(SCRAM_SHA_256_PLUS) => (
            SCRAM_SHA_256_PLUS,
            sasl::ChannelBinding::tls_server_end_point(hash),
        ),
        _ if settings.channel_binding == ChannelBinding::Require => return Err(no_channel_binding()),
        _ if !offers(SCRAM_SHA_256) => return Err(unsupported_method()),
        // Tell the server that the client supports channel binding, so that the server can detect if its offer of it
        // was removed in transit.
        Some(_) => (SCRAM_SHA_256, sasl::ChannelBinding::unrequested()),
        None => (SCRAM_SHA_256, sasl::ChannelBinding::unsupported()),
    };

    let failed = |error| Error::permanent(format!("the server's SCRAM response is invalid: {error}"));
    let mut scram = ScramSha256::new(password(settings)?, binding);
    frontend::sasl_initial_response(mechanism, scram.message(), &mut transport.outbox)
        .map_err(unencodable)?;
    scram
        .update(&expect(transport, SASL_CONTINUE).await?)
        .map_err(failed)?;
    frontend::sasl_response(scram.message(), &mut transport.outbox).map_err(unencodable)?;
    scram
        .finish(&expect(transport, SASL_FINAL).await?)
        .map_err(failed)
}

fn password(settings: &Settings) -> Result<&[u8], Error> {
    match &settings.password {
        Some(password) => Ok(password.expose().as_bytes()),
        None => Err(Error::setting(
            "database.password",
            "the server asks for a password; set `database.password`",
        )),
    }
}

fn no_channel_binding() -> Error {
    Error::setting(
        "database.sslmode",
        "`channelBinding` is `require`, but the server does not offer channel binding; it needs TLS, and \
         `scram-sha-256` for this user in `pg_hba.conf`",
    )
}

fn unsupported_method() -> Error {
    Error::setting(
        "database.password",
        "the server requires Kerberos (GSSAPI), SSPI or OAuth authentication, which is not supported; configure \
         `scram-sha-256` for this user in `pg_hba.conf`",
    )
}

fn unencodable(error: io::Error) -> Error {
    Error::setting(
        "database.user",
        format!("a `database.*` setting cannot be sent to the server: {error}"),
    )
}

/// Converts text such as `15.4 (Debian 15.4-1)`, `18beta1` or `9.6.24` to the form of `server_version_num`.
fn version_number(text: &str) -> u32 {
    let numeric = text.split(|c: char| !c.is_ascii_digit() && c != '.').next();
    let mut parts = numeric.unwrap_or_default().split('.');
    let mut part = || {
        parts
            .next()
            .and_then(|part| part.parse::<u16>().ok())
            .map_or(0, u32::from)
    };
    match part() {
        major @ 10.. => major * 10_000 + part(),
        major => major * 10_000 + part() * 100 + part(),
    }
}

#[cfg(test)]
mod tests {
    use super::version_number;

    #[test]
    fn server_version_string_is_parsed_to_a_number() {
        for (text, number) in [
            ("15.4 (Debian 15.4-1)", 150_004),
            ("18beta1", 180_000),
            ("9.6.24", 90_624),
            ("", 0),
        ] {
            assert_eq!(version_number(text), number, "{text}");
        }
    }
}
