//! Determines the cluster that a command connects to, and the credentials it uses.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use percent_encoding::percent_decode_str;
use towpath_config_files::text;
use towpath_transport::{ClientAuth, PemFile, PemFiles, Tls};
use towpath_types::SettingError;
use url::Url;

use crate::args::GlobalArgs;
use crate::contexts::{Context, Contexts, ContextsError, DEFAULT_CLUSTER};
use crate::printer::Printer;

const DEFAULT_GRPC_PORT: u16 = 7083;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    Rest,
    Grpc,
}

#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) protocol: Protocol,
    /// The cluster URL with credentials removed, because it appears in output.
    pub(crate) url: Url,
    /// Further addresses of the same cluster, which differ only in host and port.
    fallbacks: Vec<Url>,
    /// The URLs as text for messages, also without credentials.
    pub(crate) shown: String,
    pub(crate) authorization: Option<HeaderValue>,
    /// The TLS settings. Set for `grpcs`, and for `https` with custom certificates.
    pub(crate) tls: Option<Tls>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TargetError {
    #[error("the cluster URL `{url}` cannot be used: {wrong}")]
    Url { url: String, wrong: String },
    #[error(transparent)]
    Contexts(#[from] ContextsError),
    #[error("the context cannot be used")]
    Security(#[from] SettingError),
}

impl TargetError {
    pub(crate) fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Url { .. } => Some(
                "write http://HOST:PORT or https://HOST:PORT for REST, grpc://HOST:PORT or grpcs://HOST:PORT for gRPC; separate several such URLs with commas",
            ),
            Self::Contexts(error) => error.hint(),
            Self::Security(_) => Some("`kcctl config set-context --help` lists the settings of a context"),
        }
    }
}

impl Target {
    /// Chooses the cluster, in order of precedence: `--cluster`, `--context`, the current context, the default. A
    /// context's password is sent only to that context's cluster, so `--cluster` uses only the credentials in its URL.
    pub(crate) fn choose(global: &GlobalArgs, printer: &Printer) -> Result<Self, TargetError> {
        if let Some(url) = &global.cluster {
            return Self::parse(url);
        }
        let contexts = Contexts::load(global.config.clone())?;
        if !contexts.file_exists() && global.context.is_none() {
            printer.warning(&no_context());
            return Self::parse(DEFAULT_CLUSTER);
        }
        let context = contexts.get(contexts.name_in_use(global.context.as_deref())?)?;
        Self::from_context(&context)
    }

    pub(crate) fn from_context(context: &Context) -> Result<Self, TargetError> {
        let mut target = Self::parse(&context.cluster)?;
        if let Some(authorization) = authorization(context)? {
            target.authorization = Some(authorization);
        }

        let file = |flag, path: &Option<String>| Some(PemFile::new(flag, path.as_ref()?));
        let files = PemFiles {
            certificate: file("--client-cert", &context.client_cert),
            key: file("--client-key", &context.client_key),
            authorities: file("--ca-cert", &context.ca_cert),
            revocations: None,
        };
        if files.certificate.is_some() || files.key.is_some() || files.authorities.is_some() {
            if !matches!(target.url.scheme(), "https" | "grpcs") {
                return Err(SettingError::new(
                    "--cluster",
                    "must start with https:// or grpcs:// in a context with certificates",
                )
                .into());
            }
            target.tls = Some(files.load(ClientAuth::None)?);
        }

        Ok(target)
    }

    pub(crate) fn urls(&self) -> impl Iterator<Item = &Url> {
        std::iter::once(&self.url).chain(&self.fallbacks)
    }

    /// Parses comma-separated URLs. A comma that is not followed by a scheme belongs to a password or a path.
    pub(crate) fn parse(text: &str) -> Result<Self, TargetError> {
        let parts: Vec<_> = text.split(',').collect();
        let urls = parts.chunk_by(|_, next| !next.contains("://"));
        let mut targets = urls.map(|parts| Self::parse_one(&parts.join(",")));
        let mut first = targets.next().expect("a split has at least one part")?;

        for next in targets {
            let next = next?;
            let has_other_login = next.authorization.is_some() && next.authorization != first.authorization;
            if has_other_login
                || next.url.scheme() != first.url.scheme()
                || next.url.path() != first.url.path()
            {
                let wrong = "its scheme, path or credentials differ from those of the first URL".to_owned();
                return Err(TargetError::Url {
                    url: next.shown,
                    wrong,
                });
            }

            first.shown = format!("{},{}", first.shown, next.shown);
            first.fallbacks.push(next.url);
        }
        Ok(first)
    }

    fn parse_one(text: &str) -> Result<Self, TargetError> {
        let with_scheme = if text.contains("://") {
            text.to_owned()
        } else {
            format!("http://{text}")
        };

        // Strip credentials even from an unparsable URL, because the error message quotes it.
        let shown = with_scheme
            .rsplit_once('@')
            .map_or(text.to_owned(), |(_, host)| format!("…@{host}"));
        let wrong = |wrong: &str| TargetError::Url {
            url: shown.clone(),
            wrong: wrong.to_owned(),
        };

        let mut url = Url::parse(&with_scheme).map_err(|error| wrong(&error.to_string()))?;
        let protocol = match url.scheme() {
            "http" | "https" => Protocol::Rest,
            "grpc" | "grpcs" => Protocol::Grpc,
            other => {
                return Err(wrong(&format!(
                    "the scheme `{other}` is not one of http, https, grpc, grpcs"
                )));
            }
        };

        if url.host_str().is_none_or(str::is_empty) {
            return Err(wrong("it names no host"));
        }

        let authorization = take_credentials(&mut url);
        let tls = (url.scheme() == "grpcs")
            .then(|| PemFiles::default().load(ClientAuth::None))
            .transpose()?;

        if protocol == Protocol::Grpc
            && url.port().is_none()
            && url.set_port(Some(DEFAULT_GRPC_PORT)).is_err()
        {
            return Err(wrong("it can have no port"));
        }

        let shown = url.as_str().trim_end_matches('/').to_owned();
        Ok(Self {
            protocol,
            url,
            fallbacks: Vec::new(),
            shown,
            authorization,
            tls,
        })
    }
}

fn take_credentials(url: &mut Url) -> Option<HeaderValue> {
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let username = decode(url.username());
    let password = url.password().map(decode);
    // This fails only for a URL without a host, which was rejected above.
    let _refused = url.set_username("").and_then(|()| url.set_password(None));
    (!username.is_empty()).then(|| basic(&username, &password.unwrap_or_default()))
}

fn authorization(context: &Context) -> Result<Option<HeaderValue>, SettingError> {
    if let Some(token) = &context.token {
        return bearer("--token", token).map(Some);
    }
    if let Some(path) = &context.token_file {
        let token = text::read(path.as_ref()).map_err(|error| {
            SettingError::new(
                "--token-file",
                format!("names `{path}`, which cannot be read: {error}"),
            )
        })?;
        // Use only the first line, because `towpath credentials token` prints the token's hash on the second.
        return bearer("--token-file", token.trim().lines().next().unwrap_or_default()).map(Some);
    }
    let filled = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
    let login = filled(&context.username).zip(filled(&context.password));
    Ok(login.map(|(username, password)| basic(&username, &password)))
}

fn basic(username: &str, password: &str) -> HeaderValue {
    sensitive(format!(
        "Basic {}",
        STANDARD.encode(format!("{username}:{password}"))
    ))
}

pub(crate) fn bearer(flag: &str, token: &str) -> Result<HeaderValue, SettingError> {
    let token = token.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(SettingError::new(
            flag,
            "must be a single token of ASCII characters, without spaces",
        ));
    }
    Ok(sensitive(format!("Bearer {token}")))
}

fn sensitive(text: String) -> HeaderValue {
    let mut value = HeaderValue::try_from(text).expect("the text is printable ASCII");
    value.set_sensitive(true);
    value
}

/// The warning printed when no context has been defined.
pub(crate) fn no_context() -> String {
    format!(
        "No configuration context has been defined, using {DEFAULT_CLUSTER} by default. Run 'kcctl config set-context \
         NAME --cluster URL' to create a context."
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn parsed(text: &str) -> Target {
        Target::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn the_scheme_chooses_the_protocol() {
        assert_eq!(parsed("http://localhost:8083").protocol, Protocol::Rest);
        assert_eq!(
            parsed("https://gateway/connect/").shown,
            "https://gateway/connect"
        );
        assert_eq!(parsed("grpc://control:7083").protocol, Protocol::Grpc);
        assert_eq!(parsed("grpc://control").shown, "grpc://control:7083");
        assert_eq!(parsed("localhost:8083").shown, "http://localhost:8083");
    }

    #[test]
    fn url_credentials_become_basic_auth_and_are_not_displayed() {
        for url in ["http://me:p%40ss@host:8083", "grpc://me:p%40ss@host:7083"] {
            let target = parsed(url);
            // Base64 of `me:p@ss`.
            assert_eq!(target.authorization.unwrap(), "Basic bWU6cEBzcw==");
            assert!(
                !target.shown.contains("me") && !target.url.as_str().contains("p%40ss"),
                "{}",
                target.shown
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn commas_in_passwords_and_paths_separate_no_urls(
            password in "[a,:]{1,5}",
            path in "[a,]{1,4}",
            separator in ", ?",
            count in 1..4_usize,
        ) {
            let target = parsed(&vec![format!("http://me:{password}@h/{path}"); count].join(&separator));
            prop_assert_eq!(target.urls().count(), count);
            prop_assert_eq!(target.shown, vec![format!("http://h/{path}"); count].join(","));
            prop_assert_eq!(target.authorization, Some(basic("me", &password)));
        }
    }

    #[test]
    fn further_urls_may_differ_only_in_host_and_port() {
        for next in ["http://b", "https://b/path", "https://you:secret@b"] {
            assert!(
                Target::parse(&format!("https://me:secret@a,{next}")).is_err(),
                "{next}"
            );
        }
    }

    #[test]
    fn invalid_url_error_omits_the_password() {
        for url in ["ftp://me:secret@host", "http://me:secret@host:99999", "http://"] {
            let error = Target::parse(url).err().unwrap().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
