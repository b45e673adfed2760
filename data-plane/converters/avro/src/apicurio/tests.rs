//! Tests for the validation and translation of Apicurio's keys.

use super::format::{
    AS_CONFLUENT, CONFLUENT_KEYS, DEREFERENCE, ENCODING, HEADERS, ID_HANDLER, RESOLVER, USE_ID,
};
use super::*;

const V2: &str = "http://registry/apis/registry/v2";
const V3: &str = "http://registry/apis/registry/v3";
const CONFLUENT_FORMAT: [(&str, &str); 3] =
    [(HEADERS, "false"), (USE_ID, "contentId"), (AS_CONFLUENT, "true")];

fn config(url: &str, more: &[(&str, &str)]) -> ConfigMap {
    [(URL, url)].iter().chain(more).copied().collect()
}

fn rejected_keys(def: &ConfigDef, config: &ConfigMap) -> Vec<String> {
    let warnings = def.warnings(config).into_iter();
    warnings
        .filter(|found| found.is_blocking)
        .map(|found| found.key)
        .collect()
}

fn only_advisory(config: &ConfigMap) -> ConfigWarning {
    let [warning] = config_def().warnings(config).try_into().unwrap();
    assert!(!warning.is_blocking, "{warning:?}");
    warning
}

#[test]
fn apicurio_keys_that_leave_the_avro_format_unchanged_only_give_a_warning() {
    for (url, key) in [
        (V2, "apicurio.registry.fallback.artifact-id"),
        (V3, "apicurio.registry.headers.value.globalId.name"),
    ] {
        assert_eq!(only_advisory(&config(url, &[(key, "other")])).key, key);
    }
}

#[test]
fn apicurio_url_without_an_api_path_is_rejected_but_a_stored_connector_keeps_confluents_format() {
    for url in ["http://registry:8080", "http://registry/api"] {
        assert_eq!(format::of_avro(&config(url, &[])).unwrap(), None);
        assert_eq!(rejected_keys(&ext_json::config_def(), &config(url, &[])), [URL]);
        assert_eq!(rejected_keys(&config_def(), &config(url, &[])), [URL]);
        assert_eq!(config_def().warnings(&config(url, &CONFLUENT_FORMAT)), []);
        for omitted in 0..CONFLUENT_FORMAT.len() {
            let mut keys = CONFLUENT_FORMAT.to_vec();
            keys.remove(omitted);
            assert_eq!(rejected_keys(&config_def(), &config(url, &keys)), [URL]);
            assert_eq!(format::of_avro(&config(url, &keys)).unwrap(), None);
        }
    }
    for def in [config_def(), ext_json::config_def()] {
        for url in [V2, V3, "http://registry/apis/ccompat/v7", "${env:REGISTRY}"] {
            assert_eq!(def.warnings(&config(url, &[])), [], "{url}");
        }
    }
}

#[test]
fn apicurio_keys_for_confluents_format_take_precedence_over_a_version_2_url() {
    assert_eq!(format::of_avro(&config(V2, &CONFLUENT_FORMAT)).unwrap(), None);
    for omitted in 0..CONFLUENT_FORMAT.len() {
        let mut keys = CONFLUENT_FORMAT.to_vec();
        keys.remove(omitted);
        assert!(format::of_avro(&config(V2, &keys)).unwrap().is_some());
    }
}

#[test]
fn apicurio_keys_that_are_rejected_in_a_new_connector_do_not_stop_a_stored_one() {
    for (key, other) in [
        (RESOLVER, "com.acme.Resolver"),
        (DEREFERENCE, "false"),
        ("apicurio.registry.auto-register.if-exists", "FAIL"),
        ("apicurio.registry.artifact.artifact-id", "other"),
        ("apicurio.registry.headers.value.globalId.name", "id"),
    ] {
        assert_eq!(rejected_keys(&config_def(), &config(V2, &[(key, other)])), [key]);
        for url in [V2, V3, "http://registry:8080"] {
            avro_converter(&config(url, &[(key, other)]), ConverterRole::Value).unwrap();
        }
    }
}

#[test]
fn apicurio_key_for_another_format_is_rejected_and_never_runs_natively() {
    for (url, key, other) in [
        (V3, HEADERS, "true"),
        (V3, USE_ID, "globalId"),
        (V3, ID_HANDLER, "io.apicurio.registry.serde.Legacy8ByteIdHandler"),
        (V3, ENCODING, "JSON"),
        (V2, ENCODING, "JSON"),
        (V2, HEADERS, "yes"),
        (V2, ID_HANDLER, "com.acme.IdHandler"),
        (V2, "apicurio.registry.artifact.group-id", "shop"),
        ("${env:REGISTRY}", ENCODING, "JSON"),
    ] {
        let config = config(url, &[(key, other)]);
        assert_eq!(rejected_keys(&config_def(), &config), [key]);
        let error = avro_converter(&config, ConverterRole::Value).unwrap_err();
        assert!(error.to_string().contains(key), "{error}");
    }
}

#[test]
fn apicurio_keys_that_change_the_schema_or_serializer_are_reported() {
    let serializer = "apicurio.registry.converter.serializer";
    for key in [
        "apicurio.registry.artifact.artifact-id",
        "apicurio.registry.artifact.version",
    ] {
        for def in [config_def(), ext_json::config_def()] {
            assert_eq!(rejected_keys(&def, &config(V3, &[(key, "other")])), [key]);
        }
    }

    for key in [serializer, "apicurio.registry.headers.value.globalId.name"] {
        assert_eq!(
            rejected_keys(&config_def(), &config(V2, &[(key, "other")])),
            [key]
        );
    }

    let default = (serializer, "io.apicurio.registry.serde.avro.AvroKafkaSerializer");
    for url in [V2, V3] {
        assert_eq!(config_def().warnings(&config(url, &[default])), []);
        assert_eq!(config_def().warnings(&config(url, &CONFLUENT_KEYS)), []);
        let warnings = config_def().warnings(&config(url, &[("scrub.invalid.names", "true")]));
        assert!(
            matches!(&warnings[..], [found] if !found.is_blocking),
            "{warnings:?}"
        );
    }
}

#[test]
fn apicurio_login_keys_of_both_releases_are_translated() {
    for prefix in ["apicurio.auth", "apicurio.registry.auth"] {
        let user = format!("{prefix}.username");
        let password = format!("{prefix}.password");
        let translate = |keys: &[(&str, &str)]| {
            let config = config(V2, keys);
            to_confluent(&config, &config_def().parse(&config).unwrap(), None)
        };
        let translated = translate(&[(&user, "ann"), (&password, "secret")]).unwrap();
        assert_eq!(translated.get("basic.auth.user.info"), Some("ann:secret"));
        let error = translate(&[(&user, "ann")]).unwrap_err();
        assert!(error.to_string().contains(&password), "{error}");
    }
}
