//! Checks the authentication plugins and the TLS modes.

use std::path::Path;

use towpath_mysql_wire::Connection;

use crate::server::{Server, run, value};

/// Returns whether the session is encrypted, or the key that the error blames.
async fn outcome(server: &Server, overrides: &str) -> Result<bool, &'static str> {
    match server.try_open(overrides).await {
        Ok(mut connection) => {
            let rows = connection.query("SHOW STATUS LIKE 'Ssl_cipher'").await.unwrap();
            Ok(rows[0].text(1) != Some(""))
        }
        Err(error) => {
            assert!(
                !error.is_transient() && !format!("{error:?}").contains("secret"),
                "{error}"
            );
            Err(error.key().unwrap_or_else(|| panic!("{error}")))
        }
    }
}

/// Uses the certificates and keys that MySQL generates in its data folder.
pub(crate) async fn on_mysql(server: &Server, admin: &mut Connection) {
    let script = "CREATE USER native IDENTIFIED WITH mysql_native_password BY 'secret'; \
        CREATE USER sha IDENTIFIED WITH sha256_password BY 'secret'; CREATE USER open; \
        CREATE USER cached IDENTIFIED BY 'secret'; CREATE USER pinned IDENTIFIED BY 'secret'; \
        CREATE USER certified IDENTIFIED BY 'secret' REQUIRE X509";
    run(admin, script).await;
    let folder = value(admin, "SELECT @@datadir").await;
    let file = |name: &str| Path::new(&folder).join(name).display().to_string();
    let (ca, key) = (file("ca.pem"), file("public_key.pem"));
    let identity =
        ["client-key.pem", "client-cert.pem"].map(|name| std::fs::read_to_string(file(name)).unwrap());
    std::fs::write(file("identity.pem"), identity.concat()).unwrap();
    let (plain, retrieve) = ("ssl.mode=disabled", "allowPublicKeyRetrieval=true");
    for (overrides, expected) in [
        (String::new(), Ok(true)),
        ("password=wrong-secret".to_owned(), Err("database.password")),
        (format!("user=native&{plain}"), Ok(false)),
        (format!("user=open&password=&{plain}"), Ok(false)),
        (format!("user=cached&{plain}"), Err("database.ssl.mode")),
        (format!("user=cached&{plain}&{retrieve}"), Ok(false)),
        (format!("user=cached&{plain}"), Ok(false)),
        (
            format!("user=pinned&{plain}&serverRSAPublicKeyFile={key}"),
            Ok(false),
        ),
        ("user=sha".to_owned(), Ok(true)),
        (format!("user=sha&{plain}"), Err("database.ssl.mode")),
        (format!("user=sha&{plain}&{retrieve}"), Ok(false)),
        ("ssl.mode=verify_ca".to_owned(), Err("database.ssl.truststore")),
        (format!("ssl.mode=verify_ca&ssl.truststore={ca}"), Ok(true)),
        (
            format!("ssl.mode=verify_ca&ssl.truststore={ca}.missing"),
            Err("database.ssl.truststore"),
        ),
        (
            format!("ssl.mode=verify_identity&ssl.truststore={ca}"),
            Err("database.ssl.truststore"),
        ),
        ("user=certified".to_owned(), Err("database.password")),
        (
            format!("user=certified&ssl.keystore={}", file("identity.pem")),
            Ok(true),
        ),
    ] {
        assert_eq!(outcome(server, &overrides).await, expected, "{overrides}");
    }
}

/// This server has no certificate.
pub(crate) async fn on_mariadb(server: &Server) {
    for (overrides, expected) in [
        ("", Ok(false)),
        ("user=root&password=", Ok(false)),
        ("password=wrong-secret", Err("database.password")),
        ("ssl.mode=trust", Err("database.ssl.mode")),
    ] {
        assert_eq!(outcome(server, overrides).await, expected, "{overrides}");
    }
}
