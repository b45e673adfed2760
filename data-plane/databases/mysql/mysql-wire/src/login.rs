//! Opens a connection: the server's greeting, TLS, and the authentication plugins.

use bytes::{Bytes, BytesMut};
use mysql_common::constants::CapabilityFlags;
use mysql_common::io::ParseBuf;
use mysql_common::packets::{AuthPlugin, HandshakePacket, HandshakeResponse, SslRequest};
use mysql_common::proto::MySerialize;
use mysql_common::scramble::create_response_for_ed25519;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;
use towpath_database::iam::retry_rejected;
use towpath_database::lookup::is_unknown_host;
use towpath_database::socket::{self, Address, HandshakeError, Stream};
use towpath_database::tls::{self, TlsMode};

use crate::cursor::{Cursor, DecodeError, text};
use crate::error::{self, Error, SSL_MODE};
use crate::packets::{EOF, ERROR, Inbox, OK, Transport, frame};
use crate::settings::Settings;

const PROTOCOL_VERSION: u8 = 10;
const MAX_PACKET_BYTES: u32 = 1 << 30;
const UTF8MB4_GENERAL_CI: u8 = 45;
/// The first byte of a packet with data for the authentication plugin.
const MORE_DATA: u8 = 1;
const NONCE_BYTES: usize = 20;
const CAPABILITIES: CapabilityFlags = CapabilityFlags::CLIENT_PROTOCOL_41
    .union(CapabilityFlags::CLIENT_LONG_PASSWORD)
    .union(CapabilityFlags::CLIENT_LONG_FLAG)
    .union(CapabilityFlags::CLIENT_TRANSACTIONS)
    .union(CapabilityFlags::CLIENT_SECURE_CONNECTION)
    .union(CapabilityFlags::CLIENT_MULTI_RESULTS)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH)
    .union(CapabilityFlags::CLIENT_PLUGIN_AUTH_LENENC_CLIENT_DATA);

/// An authenticated connection.
pub(crate) struct Session {
    pub(crate) transport: Transport,
    pub(crate) address: Address,
    /// The server's number for this session.
    pub(crate) id: u32,
}

pub(crate) async fn open(settings: &Settings) -> Result<Session, Error> {
    retry_rejected(settings.iam.as_ref(), error::is_rejected_login, || {
        open_once(settings)
    })
    .await
}

async fn resolve(settings: &Settings) -> Result<Vec<Address>, Error> {
    if socket::is_path(&settings.host) {
        return Ok(vec![Address::Unix(settings.host.clone().into())]);
    }

    let lookup = tokio::net::lookup_host((settings.host.as_str(), settings.port));
    let found = timeout(settings.connect_timeout, lookup).await;
    match found.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(addresses) => Ok(addresses.map(Address::Tcp).collect()),
        Err(error) if is_unknown_host(&error) => {
            Err(Error::transient(format!("{error}; check `database.hostname`")).with_key("database.hostname"))
        }
        Err(error) => Err(unreachable_server(&error)),
    }
}

/// Tries the addresses of the host in order.
async fn open_once(settings: &Settings) -> Result<Session, Error> {
    let addresses = resolve(settings).await?;
    let settings = &Box::pin(settings.for_login()).await?;
    let mut failure = Error::transient("the host name has no address");
    for address in addresses {
        let attempt = Box::pin(open_address(settings, &address));
        failure = match timeout(settings.connect_timeout, attempt).await {
            Ok(Err(error)) if error.is_transient() && error.code().is_none() => error,
            Ok(result) => return result.map_err(|error| error::during_login(error, settings.iam.as_ref())),
            Err(_) => unreachable_server(&format_args!(
                "no answer within {} ms (`connect.timeout.ms`)",
                settings.connect_timeout.as_millis()
            )),
        };
    }
    Err(failure)
}

fn unreachable_server(cause: &dyn std::fmt::Display) -> Error {
    Error::transient(format!(
        "{cause}; check `database.hostname` and `database.port`, and that the server is up"
    ))
}

fn not_mysql() -> Error {
    Error::setting(
        "database.port",
        "the server does not use MySQL's protocol; check `database.hostname` and `database.port`",
    )
}

pub(crate) async fn open_address(settings: &Settings, address: &Address) -> Result<Session, Error> {
    let mut mode = match (settings.tls.mode, address) {
        (TlsMode::Prefer, Address::Unix(_)) => TlsMode::Off,
        (mode, _) => mode,
    };
    loop {
        let socket = socket::connect(address, settings.properties.flag("tcpKeepAlive") != Some(false)).await;
        let mut socket = socket.map_err(|error| unreachable_server(&error))?;
        let packet = read_greeting(&mut socket).await?;
        let greeting: HandshakePacket<'_> = ParseBuf(&packet).parse(()).map_err(|_| not_mysql())?;

        let mut capabilities = greeting.capabilities() & CAPABILITIES;
        let has_tls = greeting.capabilities().contains(CapabilityFlags::CLIENT_SSL);
        let mut transport = match mode {
            TlsMode::Off => Transport::new(socket),
            TlsMode::Prefer if !has_tls => Transport::new(socket),
            _ if !has_tls => {
                return Err(Error::setting(
                    SSL_MODE,
                    "the server does not support TLS; give it a certificate, or change `database.ssl.mode`",
                ));
            }
            _ => {
                capabilities |= CapabilityFlags::CLIENT_SSL;
                // The files are read for each connection, so renewed certificates are picked up.
                let connector = tls::connector(&settings.tls)
                    .await
                    .map_err(error::from_property)?;
                request_tls(&mut socket, capabilities).await?;
                match socket::handshake(socket, &connector, mode, &settings.host).await {
                    Ok(stream) => Transport::new(Box::new(stream)),
                    Err(HandshakeError::Failed(error)) if mode == TlsMode::Prefer => {
                        tracing::warn!(
                            server = %settings, %error,
                            "the server's TLS cannot be used, so the connection is not encrypted; set \
                             `database.ssl.mode` to `required` to refuse it, or to `disabled` not to try TLS"
                        );
                        mode = TlsMode::Off;
                        continue;
                    }
                    Err(error) => return Err(error::from_handshake(error)),
                }
            }
        };

        authenticate(&mut transport, settings, &greeting, capabilities).await?;
        return Ok(Session {
            transport,
            address: address.clone(),
            id: greeting.connection_id(),
        });
    }
}

async fn read_greeting(socket: &mut Box<dyn Stream>) -> Result<Bytes, Error> {
    let mut inbox = Inbox::default();
    loop {
        inbox.fill(socket).await?;
        // Reject another protocol at once, because its first bytes would be read as the length of a packet that never
        // arrives.
        if !matches!(inbox.peek(), None | Some((0, PROTOCOL_VERSION) | (0 | 1, ERROR))) {
            return Err(not_mysql());
        }
        match inbox.try_next() {
            Some(packet) if packet.first() == Some(&ERROR) => return Err(error::from_packet(&packet)),
            Some(packet) if inbox.is_empty() => return Ok(packet),
            Some(_) => return Err(not_mysql()),
            None => {}
        }
    }
}

async fn request_tls(socket: &mut Box<dyn Stream>, capabilities: CapabilityFlags) -> Result<(), Error> {
    let mut request = Vec::new();
    let mut outbox = BytesMut::new();
    SslRequest::new(capabilities, MAX_PACKET_BYTES, UTF8MB4_GENERAL_CI).serialize(&mut request);
    frame(&mut outbox, 1, &request);
    socket
        .write_all(&outbox)
        .await
        .map_err(|error| error::from_io(&error))
}

async fn authenticate(
    transport: &mut Transport,
    settings: &Settings,
    greeting: &HandshakePacket<'_>,
    capabilities: CapabilityFlags,
) -> Result<(), Error> {
    let is_encrypted = capabilities.contains(CapabilityFlags::CLIENT_SSL);
    let mut exchange = Exchange {
        settings,
        is_encrypted,
        // Start with one of these two plugins. If the user needs another, the server asks for it once it knows the
        // user.
        plugin: match greeting.auth_plugin() {
            Some(AuthPlugin::CachingSha2Password) => AuthPlugin::CachingSha2Password,
            _ => AuthPlugin::MysqlNativePassword,
        },
        nonce: greeting.nonce(),
        awaits_key: false,
    };

    let mut response = Vec::new();
    HandshakeResponse::new(
        Some(exchange.start().await?),
        // Any version that has utf8mb4.
        (5, 5, 3),
        Some(settings.user().as_bytes()),
        None::<&[u8]>,
        Some(exchange.plugin.clone()),
        capabilities,
        None,
        MAX_PACKET_BYTES,
    )
    .serialize(&mut response);
    transport.queue(1 + u8::from(is_encrypted), &response);
    transport.flush().await?;

    loop {
        let packet = transport.next().await?;
        let answer = match &packet[..] {
            [OK, ..] => return Ok(()),
            [ERROR, ..] => return Err(error::from_packet(&packet)),
            [EOF, request @ ..] => Some(exchange.switch(request).await?),
            // The first releases of MariaDB's `parsec` omit the marker.
            [MORE_DATA, data @ ..] | data => exchange.proceed(data).await?,
        };
        if let Some(answer) = answer {
            transport.reply(&answer).await?;
        }
    }
}

/// The client's side of an authentication plugin.
struct Exchange<'a> {
    settings: &'a Settings,
    is_encrypted: bool,
    plugin: AuthPlugin<'static>,
    nonce: Vec<u8>,
    /// Whether the client has asked for the server's RSA key.
    awaits_key: bool,
}

impl Exchange<'_> {
    fn password(&self) -> &str {
        self.settings.password.expose()
    }

    fn terminated_password(&self) -> Vec<u8> {
        [self.password().as_bytes(), &[0]].concat()
    }

    async fn switch(&mut self, request: &[u8]) -> Result<Vec<u8>, Error> {
        let mut cursor = Cursor(request);
        let name = cursor.terminated().unwrap_or(b"mysql_old_password");
        self.plugin = AuthPlugin::from_bytes(name).into_owned();
        self.nonce = cursor.0.to_vec();
        self.awaits_key = false;
        if !matches!(
            self.plugin,
            AuthPlugin::Ed25519 | AuthPlugin::MariadbParsec { .. }
        ) {
            self.nonce.truncate(NONCE_BYTES);
        }
        self.start().await
    }

    /// Returns the plugin's first message.
    async fn start(&mut self) -> Result<Vec<u8>, Error> {
        match self.plugin.as_bytes() {
            b"mysql_native_password" | b"caching_sha2_password" => Ok(self.scramble()),
            b"client_ed25519" => {
                Ok(create_response_for_ed25519(self.password().as_bytes(), &self.nonce).to_vec())
            }
            // An empty message asks for the salt.
            b"parsec" => Ok(Vec::new()),
            b"sha256_password" if self.password().is_empty() => Ok(vec![0]),
            b"sha256_password" => self.send_password(1).await,
            b"mysql_clear_password" if self.is_encrypted => Ok(self.terminated_password()),
            b"mysql_clear_password" => Err(Error::setting(
                SSL_MODE,
                "the account requires a cleartext password, which is only sent over TLS; turn TLS on with \
                 `database.ssl.mode`",
            )),
            name => Err(Error::setting(
                "database.user",
                format!(
                    "the account requires the authentication plugin `{}`, which is not supported; switch it to \
                     `caching_sha2_password` in MySQL or `ed25519` in MariaDB",
                    text(name)
                ),
            )),
        }
    }

    /// Returns the answer to a later message of the server, if it needs one.
    async fn proceed(&mut self, data: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        if std::mem::take(&mut self.awaits_key) {
            return self.encrypt_password(data).map(Some);
        }
        let is_caching = self.plugin == AuthPlugin::CachingSha2Password;
        match data {
            // 3 means that the server found the password in its cache, and 4 that it did not.
            [3] if is_caching => Ok(None),
            [4] if is_caching => self.send_password(2).await.map(Some),
            salt => match self.plugin.read_add_data(salt) {
                Some(()) => Ok(Some(self.scramble())),
                None => Err(DecodeError::Invalid("authentication message").into()),
            },
        }
    }

    fn scramble(&self) -> Vec<u8> {
        let data = self.plugin.gen_data(Some(self.password()), &self.nonce);
        data.map(|data| data.to_vec()).unwrap_or_default()
    }

    /// Returns the message that sends the password: as it is under TLS, or else encrypted with the configured RSA key.
    /// Without either, returns the plugin's request for the server's key.
    async fn send_password(&mut self, key_request: u8) -> Result<Vec<u8>, Error> {
        const KEY: &str = "database.serverRSAPublicKeyFile";
        // On a Unix socket, only `caching_sha2_password` expects the password as it is.
        let is_local = socket::is_path(&self.settings.host) && self.plugin == AuthPlugin::CachingSha2Password;
        if self.is_encrypted || is_local {
            return Ok(self.terminated_password());
        }

        let properties = &self.settings.properties;
        if let Some(path) = properties.get("serverRSAPublicKeyFile") {
            let key = tokio::fs::read(path).await;
            let key = key.map_err(|error| {
                Error::setting(KEY, format!("could not read `{path}` (`{KEY}`): {error}"))
            })?;
            return self.encrypt_password(&key).map_err(|error| error.with_key(KEY));
        }

        if properties.flag("allowPublicKeyRetrieval") != Some(true) {
            return Err(Error::setting(
                SSL_MODE,
                "the server needs the password itself, which requires TLS or its RSA key; check `database.user` and \
                 `database.password`, and turn TLS on with `database.ssl.mode` or set \
                 `database.allowPublicKeyRetrieval=true`",
            ));
        }

        self.awaits_key = true;
        Ok(vec![key_request])
    }

    /// Encrypts the password with the server's RSA key. `mysql_common`'s encryption would panic on a malformed key.
    fn encrypt_password(&self, pem: &[u8]) -> Result<Vec<u8>, Error> {
        let failed = |error| {
            Error::permanent(format!(
                "could not encrypt the password with the server's RSA key: {error}"
            ))
        };
        let mut masked = self.terminated_password();
        for (byte, mask) in masked.iter_mut().zip(self.nonce.iter().cycle()) {
            *byte ^= mask;
        }
        towpath_database::mysql::rsa::encrypt(pem, &masked).map_err(failed)
    }
}
