//! Reads the standard `OTEL_*` environment variables for traces and metrics. As the specification requires, an invalid
//! choice or number is ignored with a warning, because the variables are often shared with programs in other languages
//! that support more values. An invalid endpoint or invalid credentials are an error, because there is no sensible
//! fallback.

use std::cell::RefCell;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use url::Url;

const DISABLED: &str = "OTEL_SDK_DISABLED";
const EXPORTER: &str = "OTEL_TRACES_EXPORTER";
const PROPAGATORS: &str = "OTEL_PROPAGATORS";
const SAMPLER: &str = "OTEL_TRACES_SAMPLER";
const SAMPLER_ARGUMENT: &str = "OTEL_TRACES_SAMPLER_ARG";
const SERVICE_NAME: &str = "OTEL_SERVICE_NAME";
const RESOURCE_ATTRIBUTES: &str = "OTEL_RESOURCE_ATTRIBUTES";

/// The variable with the endpoint for traces. It takes precedence over the general endpoint.
const TRACES_ENDPOINT: &str = "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT";
const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const PROTOCOL: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL",
    "OTEL_EXPORTER_OTLP_PROTOCOL",
];
const HEADERS: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_HEADERS", "OTEL_EXPORTER_OTLP_HEADERS"];
const TIMEOUT: [&str; 2] = ["OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "OTEL_EXPORTER_OTLP_TIMEOUT"];
const COMPRESSION: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_COMPRESSION",
    "OTEL_EXPORTER_OTLP_COMPRESSION",
];
const INSECURE: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_INSECURE",
    "OTEL_EXPORTER_OTLP_INSECURE",
];
const CERTIFICATE: [&str; 2] = [
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
];

/// The standard variables for client certificates, which are not supported. Setting one logs a warning, to explain why
/// a collector that requires a certificate rejects the connection.
const CLIENT_CERTIFICATES: [&str; 3] = [
    "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_METRICS_CLIENT_CERTIFICATE",
];

/// The variables for one signal (traces or metrics). In each pair, the first is signal-specific and takes precedence.
struct Signal {
    exporter: &'static str,
    endpoint: &'static str,
    /// The path that is appended to the general endpoint for HTTP.
    path: &'static str,
    protocol: [&'static str; 2],
    headers: [&'static str; 2],
    timeout: [&'static str; 2],
    compression: [&'static str; 2],
    certificate: [&'static str; 2],
    insecure: [&'static str; 2],
}

const TRACES: Signal = Signal {
    exporter: EXPORTER,
    endpoint: TRACES_ENDPOINT,
    path: "/v1/traces",
    protocol: PROTOCOL,
    headers: HEADERS,
    timeout: TIMEOUT,
    compression: COMPRESSION,
    certificate: CERTIFICATE,
    insecure: INSECURE,
};
const METRICS: Signal = Signal {
    exporter: "OTEL_METRICS_EXPORTER",
    endpoint: "OTEL_EXPORTER_OTLP_METRICS_ENDPOINT",
    path: "/v1/metrics",
    protocol: ["OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", PROTOCOL[1]],
    headers: ["OTEL_EXPORTER_OTLP_METRICS_HEADERS", HEADERS[1]],
    timeout: ["OTEL_EXPORTER_OTLP_METRICS_TIMEOUT", TIMEOUT[1]],
    compression: ["OTEL_EXPORTER_OTLP_METRICS_COMPRESSION", COMPRESSION[1]],
    certificate: ["OTEL_EXPORTER_OTLP_METRICS_CERTIFICATE", CERTIFICATE[1]],
    insecure: ["OTEL_EXPORTER_OTLP_METRICS_INSECURE", INSECURE[1]],
};
const METRICS_INTERVAL: &str = "OTEL_METRIC_EXPORT_INTERVAL";
/// The OpenTelemetry specification's default interval between metric exports.
const DEFAULT_METRICS_INTERVAL: Duration = Duration::from_secs(60);

/// The OpenTelemetry specification's default export timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The share of records that are traced if no sampler is configured. Each traced record produces at least six spans.
const DEFAULT_RECORD_RATIO: f64 = 0.001;

const QUEUE: &str = "OTEL_BSP_MAX_QUEUE_SIZE";
/// The default queue size, enough for the spans of a few thousand records. One batch of records can produce more spans
/// than the specification's default of 2,048.
const DEFAULT_QUEUE: usize = 16_384;
const BATCH: &str = "OTEL_BSP_MAX_EXPORT_BATCH_SIZE";
const DELAY: &str = "OTEL_BSP_SCHEDULE_DELAY";
/// The OpenTelemetry specification's defaults for batching spans.
const DEFAULT_BATCH: usize = 512;
const DEFAULT_DELAY: Duration = Duration::from_secs(5);

/// The error for an invalid environment variable. The value is omitted if it may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the variable `{variable}` {wrong}")]
pub struct VariableError {
    variable: &'static str,
    wrong: String,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Settings {
    /// Where traces are sent, or `None` if they are not exported.
    pub(crate) target: Option<Target>,
    /// Where metrics are sent, and how often.
    pub(crate) metrics: Option<(Target, Duration)>,
    pub(crate) batching: Batching,
    pub(crate) sampling: Sampling,
    /// Whether trace context is injected into outgoing requests and extracted from incoming ones.
    pub(crate) propagates: bool,
    /// The user-defined resource attributes of the process.
    pub(crate) attributes: Vec<(String, String)>,
    /// The variables that were ignored because their values are invalid.
    pub(crate) ignored: Vec<VariableError>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Grpc,
    Http,
}

/// Where a signal is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) protocol: Protocol,
    /// The collector's URL. It contains no credentials, so it is safe to log.
    pub(crate) url: Url,
    /// The header values are marked as sensitive, so they are not logged.
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Duration,
    pub(crate) is_compressed: bool,
    /// The variable name and path of a PEM file with a CA to trust in addition to the default roots.
    pub(crate) certificate: Option<(&'static str, String)>,
}

/// The limits for queueing and batching spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Batching {
    /// The maximum number of queued spans. Further spans are dropped.
    pub(crate) room: usize,
    /// The number of spans per export request.
    pub(crate) batch: usize,
    /// The longest wait before a partial batch is sent.
    pub(crate) delay: Duration,
}

/// The trace sampling settings.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Sampling {
    /// The share of root traces that are sampled, from 0 to 1.
    pub(crate) ratio: f64,
    /// Whether an incoming trace keeps its parent's sampling decision.
    pub(crate) follows_parent: bool,
    /// The share of records without an incoming trace context that are sampled.
    pub(crate) record_ratio: f64,
}

impl Default for Sampling {
    fn default() -> Self {
        Self {
            ratio: 1.0,
            follows_parent: true,
            record_ratio: DEFAULT_RECORD_RATIO,
        }
    }
}

impl Settings {
    /// Reads the variables of this process.
    pub(crate) fn from_env() -> Result<Self, VariableError> {
        Self::from_lookup(|name| {
            let value = std::env::var_os(name)?;
            // A non-UTF-8 value matches no valid value, and is reported as invalid.
            Some(value.to_string_lossy().into_owned())
        })
    }

    pub(crate) fn from_lookup(value: impl Fn(&str) -> Option<String>) -> Result<Self, VariableError> {
        let variables = Variables {
            value,
            ignored: RefCell::default(),
        };
        Ok(Self {
            target: variables.target(&TRACES)?,
            metrics: variables.metrics()?,
            batching: Batching {
                room: variables.spans(QUEUE, DEFAULT_QUEUE),
                batch: variables.spans(BATCH, DEFAULT_BATCH),
                delay: variables.milliseconds([DELAY; 2], DEFAULT_DELAY),
            },
            sampling: variables.sampling(),
            propagates: variables.propagates(),
            attributes: variables.attributes(),
            ignored: variables.ignored.into_inner(),
        })
    }
}

struct Variables<F> {
    value: F,
    ignored: RefCell<Vec<VariableError>>,
}

impl<F: Fn(&str) -> Option<String>> Variables<F> {
    /// Reads a variable. An empty value counts as unset.
    fn get(&self, name: &str) -> Option<String> {
        let value = (self.value)(name)?;
        let value = value.trim();
        (!value.is_empty()).then(|| value.to_owned())
    }

    /// Reads an enum variable in lower case. The specification makes these case-insensitive.
    fn word(&self, name: &str) -> Option<String> {
        self.get(name).map(|value| value.to_ascii_lowercase())
    }

    /// Records an ignored variable. Both signals read some variables, so duplicates are skipped.
    fn ignore(&self, error: VariableError) {
        let mut ignored = self.ignored.borrow_mut();
        if !ignored.contains(&error) {
            ignored.push(error);
        }
    }

    fn first(&self, names: [&'static str; 2]) -> Option<(&'static str, String)> {
        names.into_iter().find_map(|name| Some((name, self.get(name)?)))
    }

    fn metrics(&self) -> Result<Option<(Target, Duration)>, VariableError> {
        let Some(target) = self.target(&METRICS)? else {
            return Ok(None);
        };
        let interval = self.milliseconds([METRICS_INTERVAL; 2], DEFAULT_METRICS_INTERVAL);
        Ok(Some((target, interval)))
    }

    fn target(&self, signal: &Signal) -> Result<Option<Target>, VariableError> {
        if self.flag(DISABLED) || !self.is_wanted(signal) {
            return Ok(None);
        }
        for variable in CLIENT_CERTIFICATES {
            if self.get(variable).is_some() {
                let wrong = "is not supported: log in with `OTEL_EXPORTER_OTLP_HEADERS`".to_owned();
                self.ignore(VariableError { variable, wrong });
            }
        }
        let protocol = self.protocol(signal);
        Ok(Some(Target {
            protocol,
            url: self.url(signal, protocol)?,
            headers: self.headers(signal)?,
            timeout: self.milliseconds(signal.timeout, DEFAULT_TIMEOUT),
            is_compressed: self.is_compressed(signal),
            certificate: self.first(signal.certificate),
        }))
    }

    /// Whether the signal is exported over OTLP. The exporter variable may list several exporters.
    fn is_wanted(&self, signal: &Signal) -> bool {
        let names = self.word(signal.exporter).unwrap_or_default();
        let mut is_none = false;
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match name {
                "otlp" => return true,
                "none" => is_none = true,
                // Accept `prometheus` without exporting, because Prometheus metrics are always available at `/metrics`.
                "prometheus" if signal.exporter == METRICS.exporter => is_none = true,
                other => self.ignore(unknown(signal.exporter, other, "`otlp` or `none`")),
            }
        }
        let endpoints = [signal.endpoint, ENDPOINT];
        !is_none && endpoints.iter().any(|name| self.get(name).is_some())
    }

    fn flag(&self, name: &'static str) -> bool {
        let value = self.word(name).unwrap_or_default();
        if !["", "true", "false"].contains(&value.as_str()) {
            self.ignore(unknown(name, &value, "`true` or `false`"));
        }
        value == "true"
    }

    fn protocol(&self, signal: &Signal) -> Protocol {
        match self.first(signal.protocol) {
            Some((_, value)) if value.eq_ignore_ascii_case("grpc") => return Protocol::Grpc,
            Some((name, value)) if !value.eq_ignore_ascii_case("http/protobuf") => {
                self.ignore(unknown(name, &value, "`grpc` or `http/protobuf`"));
            }
            Some(_) | None => {}
        }
        Protocol::Http
    }

    /// Returns the signal's URL. A signal-specific endpoint is used as is. For HTTP, the signal's path is appended to
    /// the general endpoint. A gRPC endpoint may be `HOST:PORT`, which uses TLS unless it is marked as insecure.
    fn url(&self, signal: &Signal, protocol: Protocol) -> Result<Url, VariableError> {
        let parse = |variable, text: &str| {
            if protocol == Protocol::Http || text.contains('/') {
                return parse_url(variable, text);
            }
            let is_insecure = self
                .first(signal.insecure)
                .is_some_and(|(name, _)| self.flag(name));
            let scheme = if is_insecure { "http" } else { "https" };
            parse_url(variable, &format!("{scheme}://{text}"))
        };

        if let Some(url) = self.get(signal.endpoint) {
            return parse(signal.endpoint, &url);
        }

        let default = match protocol {
            Protocol::Grpc => "http://localhost:4317",
            Protocol::Http => "http://localhost:4318",
        };
        let root = self.get(ENDPOINT);
        let mut url = parse(ENDPOINT, root.as_deref().unwrap_or(default))?;
        if protocol == Protocol::Http {
            let path = format!("{}{}", url.path().trim_end_matches('/'), signal.path);
            url.set_path(&path);
        }
        Ok(url)
    }

    fn headers(&self, signal: &Signal) -> Result<HeaderMap, VariableError> {
        let mut headers = HeaderMap::new();
        let Some((name, text)) = self.first(signal.headers) else {
            return Ok(headers);
        };
        for (key, value) in pairs(name, &text)? {
            let is_wrong = || VariableError {
                variable: name,
                wrong: format!("has a header `{key}` that HTTP does not allow, by its name or by its value"),
            };
            let key: HeaderName = key.parse().map_err(|_| is_wrong())?;
            let mut value = HeaderValue::from_str(&value).map_err(|_| is_wrong())?;
            value.set_sensitive(true);
            headers.insert(key, value);
        }
        Ok(headers)
    }

    fn milliseconds(&self, names: [&'static str; 2], default: Duration) -> Duration {
        let Some((name, value)) = self.first(names) else {
            return default;
        };
        match value.parse() {
            Ok(milliseconds) if milliseconds > 0 => Duration::from_millis(milliseconds),
            _ => {
                let known = "a number of milliseconds above 0, for example `10000`";
                self.ignore(unknown(name, &value, known));
                default
            }
        }
    }

    fn spans(&self, name: &'static str, default: usize) -> usize {
        let Some(value) = self.get(name) else {
            return default;
        };
        value.parse().ok().filter(|&spans| spans > 0).unwrap_or_else(|| {
            self.ignore(unknown(name, &value, "a number of spans above 0"));
            default
        })
    }

    fn is_compressed(&self, signal: &Signal) -> bool {
        match self.first(signal.compression) {
            Some((_, value)) if value.eq_ignore_ascii_case("gzip") => return true,
            Some((name, value)) if !value.eq_ignore_ascii_case("none") => {
                self.ignore(unknown(name, &value, "`gzip` or `none`"));
            }
            Some(_) | None => {}
        }
        false
    }

    fn sampling(&self) -> Sampling {
        let chosen = self.word(SAMPLER).map(|name| self.chosen_sampling(&name));
        // If the ratio is invalid, use the default sampling, because tracing every record could be too expensive.
        chosen.unwrap_or(Ok(Sampling::default())).unwrap_or_else(|error| {
            self.ignore(error);
            Sampling::default()
        })
    }

    fn chosen_sampling(&self, name: &str) -> Result<Sampling, VariableError> {
        let (follows_parent, roots) = match name.strip_prefix("parentbased_") {
            Some(roots) => (true, roots),
            None => (false, name),
        };
        let ratio = match roots {
            "always_on" => 1.0,
            "always_off" => 0.0,
            "traceidratio" => self.ratio()?,
            _ => {
                let known =
                    "`always_on`, `always_off` or `traceidratio`, optionally prefixed with `parentbased_`";
                return Err(unknown(SAMPLER, name, known));
            }
        };
        Ok(Sampling {
            ratio,
            follows_parent,
            record_ratio: ratio,
        })
    }

    fn ratio(&self) -> Result<f64, VariableError> {
        let Some(value) = self.get(SAMPLER_ARGUMENT) else {
            return Ok(1.0);
        };
        match value.parse() {
            Ok(ratio) if (0.0..=1.0).contains(&ratio) => Ok(ratio),
            _ => Err(unknown(
                SAMPLER_ARGUMENT,
                &value,
                "a number from 0 to 1, for example `0.05`",
            )),
        }
    }

    fn propagates(&self) -> bool {
        let Some(names) = self.word(PROPAGATORS) else {
            return true;
        };

        let mut propagates = false;
        let mut is_known = false;
        for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match name {
                "tracecontext" => propagates = true,
                // Accept `baggage` with no effect, because Towpath never sends baggage.
                "baggage" | "none" => is_known = true,
                other => self.ignore(unknown(PROPAGATORS, other, "`tracecontext`, `baggage` or `none`")),
            }
        }

        propagates || !is_known
    }

    fn attributes(&self) -> Vec<(String, String)> {
        let text = self.get(RESOURCE_ATTRIBUTES).unwrap_or_default();
        let mut attributes = pairs(RESOURCE_ATTRIBUTES, &text).unwrap_or_else(|error| {
            self.ignore(error);
            Vec::new()
        });
        attributes.extend(
            self.get(SERVICE_NAME)
                .map(|name| ("service.name".to_owned(), name)),
        );
        attributes
    }
}

fn unknown(variable: &'static str, value: &str, known: &str) -> VariableError {
    VariableError {
        variable,
        wrong: format!("is `{value}`, but it must be {known}"),
    }
}

/// Parses an endpoint URL. Credentials are rejected, because they would appear wherever the URL is logged.
fn parse_url(variable: &'static str, text: &str) -> Result<Url, VariableError> {
    let wrong = |wrong: &str| VariableError {
        variable,
        wrong: wrong.to_owned(),
    };
    let url = Url::parse(text).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
    let url =
        url.ok_or_else(|| wrong("is not a valid URL: write `http://HOST:PORT` or `https://HOST:PORT`"))?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err(wrong(
            "contains credentials: put them in `OTEL_EXPORTER_OTLP_HEADERS`, as `authorization=Basic%20…`",
        ));
    }
    Ok(url)
}

/// Parses `key=value,key=value` with percent-encoded values.
fn pairs(variable: &'static str, text: &str) -> Result<Vec<(String, String)>, VariableError> {
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let read = entries.enumerate().map(|(index, entry)| {
        let wrong = || VariableError {
            variable,
            wrong: format!(
                "cannot be read at entry {}: write `key=value`, with commas between, and `%2C` for a comma in a value",
                index + 1
            ),
        };

        let (key, value) = entry.split_once('=').ok_or_else(wrong)?;
        let decode = |text: &str| {
            let decoded = percent_decode_str(text.trim()).decode_utf8();
            decoded.map(std::borrow::Cow::into_owned).map_err(|_| wrong())
        };
        let key = decode(key)?;
        let value = decode(value)?;
        if key.is_empty() { Err(wrong()) } else { Ok((key, value)) }
    });
    read.collect()
}

#[cfg(test)]
mod tests;
