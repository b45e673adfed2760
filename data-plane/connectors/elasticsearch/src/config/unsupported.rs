//! Java connector settings that have no effect in Towpath. Kerberos is rejected in `check`.

use towpath_connect::ConfigDef;
use towpath_connect::config_def::UnsupportedKey;
use towpath_search_client::flavour::Flavour;

pub(super) fn declare(def: ConfigDef, flavour: Flavour) -> ConfigDef {
    let tls = |name: &str| format!("{}ssl.{name}", flavour.tls_prefix());
    let mut keys = vec![
        UnsupportedKey::ignored("auth.type", "the credentials that are set choose the login")
            .unless(&["BASIC", "API_KEY"]),
        UnsupportedKey::blocking(tls("engine.factory.class"), "use a trust store and a key store"),
    ];
    keys.extend(["protocol", "enabled.protocols"].map(|name| {
        UnsupportedKey::ignored(tls(name), "TLS 1.2 or 1.3 is always used")
            .unless(&["TLS", "TLSv1.2,TLSv1.3"])
    }));
    let algorithms = [
        "cipher.suites",
        "provider",
        "keymanager.algorithm",
        "trustmanager.algorithm",
        "secure.random.implementation",
    ];
    let advice = "the TLS library's own algorithms and cipher suites are used";
    keys.extend(algorithms.map(|name| UnsupportedKey::ignored(tls(name), advice)));
    keys.into_iter().fold(def, ConfigDef::unsupported)
}
