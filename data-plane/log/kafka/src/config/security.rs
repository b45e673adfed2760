//! TLS and SASL settings. As in Java, these keys are ignored unless `security.protocol` needs them.

mod tokens;

use towpath_connect::{ErrorCode, SettingError};
use towpath_key_stores::{
    Identity, KeyStoreError, Login, Passwords, certificates_to_pem, identity, key_to_pem, trusted,
};
use towpath_token_logins::AWS_MSK_IAM;

use super::draft::Draft;

const MECHANISMS: [&str; 6] = [
    "GSSAPI",
    "PLAIN",
    "SCRAM-SHA-256",
    "SCRAM-SHA-512",
    "OAUTHBEARER",
    AWS_MSK_IAM,
];

pub(super) fn apply(draft: &mut Draft<'_>) {
    tokens::check_client_handler(draft);

    let protocol = draft
        .filled("security.protocol")
        .unwrap_or("PLAINTEXT")
        .to_ascii_uppercase();
    let (tls, sasl) = match protocol.as_str() {
        "PLAINTEXT" => (false, false),
        "SSL" => (true, false),
        "SASL_PLAINTEXT" => (false, true),
        "SASL_SSL" => (true, true),
        _ => {
            draft.problem(
                "security.protocol",
                "must be `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`",
            );
            return;
        }
    };
    draft.set("security.protocol", protocol.to_ascii_lowercase());

    if tls {
        identification(draft);
        truststore(draft);
        keystore(draft);
    }
    if sasl {
        authentication(draft);
    }
}

fn identification(draft: &mut Draft<'_>) {
    const KEY: &str = "ssl.endpoint.identification.algorithm";
    match draft.get(KEY) {
        None => {}
        Some("") => draft.set(KEY, "none"),
        Some(https) if https.eq_ignore_ascii_case("https") => draft.set(KEY, "https"),
        Some(_) => draft.problem(KEY, "must be `https`, or empty for none"),
    }
}

fn truststore(draft: &mut Draft<'_>) {
    const TEXT: &str = "ssl.truststore.certificates";
    const FILE: &str = "ssl.truststore.location";
    let password = draft.filled("ssl.truststore.password");
    let (key, store) = match (draft.filled(TEXT), draft.filled(FILE)) {
        (Some(text), _) => (TEXT, text.as_bytes().to_vec()),
        (None, Some(path)) => match file(draft, FILE, path) {
            Some(store) => (FILE, store),
            None => return,
        },
        (None, None) => return,
    };
    match trusted(&store, password) {
        Ok(certificates) => draft.set("ssl.ca.pem", certificates_to_pem(&certificates)),
        Err(error) => draft.problem(key, error.to_string()),
    }
}

fn keystore(draft: &mut Draft<'_>) {
    const KEY: &str = "ssl.keystore.key";
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const FILE: &str = "ssl.keystore.location";

    let passwords = Passwords {
        store: draft.filled("ssl.keystore.password"),
        key: draft.filled("ssl.key.password"),
    };
    let (key, store) = match (draft.filled(KEY), draft.filled(CHAIN), draft.filled(FILE)) {
        (Some(key), Some(chain), _) => (KEY, format!("{key}\n{chain}").into_bytes()),
        (Some(_), None, _) => return draft.problem(CHAIN, format!("must be set if `{KEY}` is")),
        (None, _, Some(path)) => match file(draft, FILE, path) {
            Some(store) => (FILE, store),
            None => return,
        },
        (None, _, None) => return,
    };

    match identity(&store, passwords) {
        Ok(Identity { key, chain }) => {
            draft.set("ssl.key.pem", key_to_pem(&key));
            draft.set("ssl.certificate.pem", certificates_to_pem(&chain));
        }
        // The key's encryption is unsupported here. Pass the file to OpenSSL, which supports more schemes.
        Err(KeyStoreError::Encryption(_)) if key == FILE => {
            let path = draft.filled(FILE).unwrap_or_default();
            draft.set("ssl.key.location", path);
            draft.set("ssl.certificate.location", path);
            draft.set("ssl.key.password", passwords.key.unwrap_or_default());
        }
        Err(error) => draft.problem(key, error.to_string()),
    }
}

fn file(draft: &mut Draft<'_>, key: &str, path: &str) -> Option<Vec<u8>> {
    match std::fs::read(path) {
        Ok(store) => Some(store),
        Err(error) => {
            draft.problem(key, format!("must be a readable file: {error}"));
            None
        }
    }
}

fn authentication(draft: &mut Draft<'_>) {
    let mechanism = draft
        .filled("sasl.mechanism")
        .unwrap_or("GSSAPI")
        .to_ascii_uppercase();
    if !MECHANISMS.contains(&mechanism.as_str()) {
        let wanted = MECHANISMS.join("`, `");
        draft.problem(
            "sasl.mechanism",
            format!("`{mechanism}` is not built in: use one of `{wanted}`"),
        );
        return;
    }
    draft.set("sasl.mechanism", mechanism.as_str());

    let login = match draft.filled("sasl.jaas.config").map(Login::parse) {
        None => None,
        Some(Ok(login)) => Some(login),
        Some(Err(message)) => {
            draft.problem("sasl.jaas.config", message);
            return;
        }
    };

    if mechanism == "GSSAPI" {
        super::kerberos::apply(draft, login.as_ref());
    } else if mechanism == "OAUTHBEARER" || mechanism == AWS_MSK_IAM {
        tokens::apply(draft, login.as_ref());
    } else {
        username_and_password(draft, login.as_ref());
    }
}

fn username_and_password(draft: &mut Draft<'_>, login: Option<&Login>) {
    const KEY: &str = "sasl.jaas.config";
    let Some(login) = login else {
        return draft.problem(KEY, "must be set, with the user's name and password");
    };
    if !["PlainLoginModule", "ScramLoginModule"].contains(&login.module_name()) {
        return draft.problem(
            KEY,
            "must name `PlainLoginModule` or `ScramLoginModule` for this `sasl.mechanism`",
        );
    }
    match (login.option("username"), login.option("password")) {
        (Some(username), Some(password)) => {
            draft.set("sasl.username", username);
            draft.set("sasl.password", password);
        }
        _ => {
            let error = SettingError::new(KEY, "must have the options `username` and `password`");
            draft.reject(error.with_code(ErrorCode::MissingCredentials));
        }
    }
}
