//! Tests JsonConverter against Kafka Connect's documented behaviour and recorded results.

mod read;
mod write;

use towpath_connect::ConverterRole;

use super::*;

fn converter(config: &[(&str, &str)]) -> JsonConverter {
    JsonConverter::new(&config.iter().copied().collect(), ConverterRole::Value).unwrap()
}

#[test]
fn invalid_config_is_rejected_with_kafka_connect_messages() {
    let config = [("decimal.format", "y"), ("schemas.cache.size", "z")]
        .into_iter()
        .collect();
    let error = JsonConverter::new(&config, ConverterRole::Key).unwrap_err();
    assert_eq!(
        error.message(),
        "Invalid value z for configuration schemas.cache.size: Not a number of type INT\nInvalid value y for \
         configuration decimal.format: String must be one of (case insensitive): NUMERIC, BASE64"
    );
}

#[test]
fn user_supplied_converter_type_is_ignored() {
    let config = [("converter.type", "x")].into_iter().collect();
    assert!(JsonConverter::new(&config, ConverterRole::Header).is_ok());
}
