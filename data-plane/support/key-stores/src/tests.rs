//! Tests with stores created by OpenSSL and keytool. `stores/make` has the commands that created them.

use std::path::Path;

use rustls_pki_types::pem::PemObject as _;

use super::*;

const SECRET: Passwords<'_> = Passwords {
    store: Some("secret"),
    key: None,
};

fn file(name: &str) -> Vec<u8> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("stores");
    std::fs::read(folder.join(name)).unwrap()
}

fn certificate(name: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(&file(name)).unwrap()
}

fn client_key() -> PrivateKeyDer<'static> {
    PrivateKeyDer::from_pem_slice(&file("client.key")).unwrap()
}

#[test]
fn truststore_of_any_format_yields_its_ca_certificate() {
    let authority = [certificate("authority.pem")];
    for name in [
        "trust.jks",
        "trust-keytool.p12",
        "trust-keytool-8.p12",
        "trust-openssl.p12",
        "authority.pem",
    ] {
        assert_eq!(trusted(&file(name), Some("secret")).unwrap(), authority, "{name}");
    }
    assert_eq!(trusted(&authority[0], None).unwrap(), authority);
    assert_eq!(
        trusted(&file("trust.jks"), None).unwrap(),
        authority,
        "Java needs no password for it"
    );
}

#[test]
fn keystore_of_any_format_yields_its_key_and_chain() {
    let own = certificate("client.pem");
    let authority = certificate("authority.pem");
    let pem = [file("client.key"), file("client.pem"), file("authority.pem")].concat();
    let other = Passwords {
        key: Some("other-secret"),
        ..SECRET
    };
    for (name, store, passwords) in [
        ("client.p12", file("client.p12"), SECRET),
        ("client.jks", file("client.jks"), SECRET),
        ("client-key.jks", file("client-key.jks"), other),
        ("pem", pem, SECRET),
    ] {
        let found = identity(&store, passwords).unwrap();
        assert_eq!(found.key, client_key(), "{name}");
        assert_eq!(found.chain, [own.clone(), authority.clone()], "{name}");
    }
}

#[test]
fn private_key_is_decrypted_with_each_supported_encryption_scheme() {
    for name in [
        "key-pbes2.pem",
        "key-des3.pem",
        "key-sha1-3des.pem",
        "key-md5-des.pk8",
    ] {
        assert_eq!(
            private_key(&file(name), Some("secret")).unwrap(),
            client_key(),
            "{name}"
        );
        assert_eq!(
            private_key(&file(name), Some("wrong")),
            Err(KeyStoreError::Password),
            "{name}"
        );
        assert_eq!(
            private_key(&file(name), None),
            Err(KeyStoreError::NoPassword),
            "{name}"
        );
    }

    assert_eq!(
        private_key(client_key().secret_der(), None).unwrap(),
        client_key()
    );
}

#[test]
fn pem_may_be_indented_or_in_one_line() {
    let text = String::from_utf8(file("authority.pem")).unwrap();
    let authority = [certificate("authority.pem")];
    let indented: String = text.lines().map(|line| format!("    {line}\r\n")).collect();
    let folded = text.replace('\n', " ");
    for text in [indented, folded, format!("# ours\n{text}")] {
        assert_eq!(trusted(text.as_bytes(), None).unwrap(), authority, "{text}");
    }
    assert_eq!(certificates_to_pem(&authority), text);
    assert_eq!(key_to_pem(&client_key()).as_bytes(), file("client.key"));
}

#[test]
fn invalid_store_or_password_returns_a_specific_error() {
    use KeyStoreError as Error;
    let trust = |name: &str, password| trusted(&file(name), password).unwrap_err();
    assert_eq!(trust("trust.jks", Some("wrong")), Error::Password);
    assert_eq!(trust("trust-keytool.p12", Some("wrong")), Error::Password);
    assert_eq!(trust("trust-keytool.p12", None), Error::NoPassword);
    assert_eq!(trust("client.key", None), Error::NoCertificate);
    let who = |store: &[u8], passwords| identity(store, passwords).unwrap_err();
    assert_eq!(who(&file("trust.jks"), SECRET), Error::NoKey);
    assert_eq!(who(&file("trust-keytool.p12"), SECRET), Error::NoKey);
    assert_eq!(who(&file("client.key"), SECRET), Error::NoChain);
    assert_eq!(who(&file("client-key.jks"), SECRET), Error::Password);
    assert_eq!(who(b"hello", SECRET), Error::UnknownKind);
    assert_eq!(trusted(b"", None), Err(Error::UnknownKind));
}

#[test]
fn truncated_keystore_is_rejected() {
    for name in ["client.jks", "client.p12"] {
        let store = file(name);
        for length in 0..store.len() {
            assert!(
                identity(&store[..length], Passwords::default()).is_err(),
                "{name} {length}"
            );
        }
    }
}
