//! The configuration keys for the connection, the proxy, bulk sizes and retries.

use towpath_connect::config_def::Validator;
use towpath_connect::{ConfigDef, ConfigKey};
use towpath_connector_kit::key::{DefineAll, flag, int, long, optional, secret, text};

use super::valid;
use crate::flavour::Flavour;
use crate::login;

const DAY_MS: i64 = 86_400_000;
const WEEK_MS: i64 = 7 * DAY_MS;

pub fn connection(def: ConfigDef) -> ConfigDef {
    def.define_all([
        ConfigKey::list("connection.url")
            .valid(Validator::Custom(valid::urls))
            .high()
            .doc("The addresses of the search engine. If one is unreachable, the next one is tried."),
        optional("connection.username").doc("The username for authentication."),
        secret("connection.password").doc("The password for authentication."),
        secret(login::API_KEY).doc("An Elasticsearch API key: its encoded value, or `ID:KEY`."),
        flag("connection.compression", false)
            .low()
            .doc("Send request bodies compressed with gzip."),
        int("max.connection.idle.time.ms", 60_000)
            .valid(Validator::Between(-1, DAY_MS))
            .low()
            .doc("How long a connection may be idle before it is closed, in milliseconds. -1 keeps it open."),
        int("connection.timeout.ms", 1000)
            .valid(Validator::Between(0, WEEK_MS))
            .low()
            .doc("The connection timeout, in milliseconds."),
        int("read.timeout.ms", 3000)
            .valid(Validator::Between(0, WEEK_MS))
            .low()
            .doc(
                "The response timeout, in milliseconds. It doubles each time a bulk request times out, up to \
                 `flush.timeout.ms`.",
            ),
    ])
}

pub fn batching(def: ConfigDef, flavour: Flavour) -> ConfigDef {
    let flush_timeout = match flavour {
        Flavour::Confluent => 180_000,
        Flavour::OpenSearch => 10_000,
    };

    let def = def.define_all([
        int("batch.size", 2000)
            .valid(Validator::Between(1, 1_000_000))
            .doc("The maximum number of documents in one bulk request."),
        long("bulk.size.bytes", 5_242_880)
            .valid(Validator::Between(-1, i64::from(i32::MAX)))
            .low()
            .doc(
                "The maximum size of a bulk request in bytes, unless a single document is larger. -1 means no limit.",
            ),
        int("max.in.flight.requests", 5)
            .valid(Validator::Between(1, 1000))
            .doc("The maximum number of bulk requests in flight."),
        int("max.buffered.records", 20_000)
            .valid(Validator::AtLeast(1))
            .low()
            .doc("The maximum number of records that a task buffers. Consumption pauses while the buffer is full."),
        long("max.buffered.bytes", 33_554_432)
            .valid(Validator::AtLeast(1))
            .low()
            .doc(
                "The maximum number of bytes that a task buffers, including in-flight requests. Consumption pauses \
                 while the buffer is full.",
            ),
        long("linger.ms", 1)
            .valid(Validator::Between(0, WEEK_MS))
            .low()
            .doc("How long to wait for more records before sending a partial batch, in milliseconds."),
        long("flush.timeout.ms", flush_timeout)
            .valid(Validator::Between(1000, WEEK_MS))
            .low()
            .doc("The timeout of a synchronous flush, in milliseconds. Also the upper limit of the response timeout."),
        flag("flush.synchronously", false)
            .low()
            .doc("Wait for everything to be written before offsets are committed."),
    ]);
    retries(def)
}

fn retries(def: ConfigDef) -> ConfigDef {
    def.define_all([
        int("max.retries", 5)
            .valid(Validator::AtLeast(0))
            .low()
            .doc(
                "How many times a write is retried after an internal server error. Retries are unlimited while the \
                 search engine is unreachable, busy or out of disk space.",
            ),
        long("retry.backoff.ms", 100)
            .valid(Validator::Between(0, DAY_MS))
            .low()
            .doc("The initial retry backoff, in milliseconds. It doubles with each retry and is randomized."),
    ])
}

pub fn proxy(def: ConfigDef) -> ConfigDef {
    def.define_all([
        text("proxy.host", "")
            .low()
            .doc("The host name of the HTTP proxy."),
        int("proxy.port", 8080)
            .valid(Validator::Between(1, 65535))
            .low()
            .doc("The port of the proxy."),
        text("proxy.username", "")
            .low()
            .doc("The username for proxy authentication."),
        secret("proxy.password").low().doc("The password for the proxy."),
    ])
}
