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

#[test]
fn schemas_of_many_interleaved_topics_are_parsed_once_unless_the_cache_size_is_set() {
    let read_all = |converter: &mut JsonConverter, version: u8| {
        (0..2000)
            .map(|topic| {
                let fields = r#""type":"struct","fields":[{"type":"int32","field":"a"}]"#;
                let text =
                    format!(r#"{{"schema":{{{fields},"name":"{topic}.{version}"}},"payload":{{"a":1}}}}"#);
                let read = converter.to_connect(&topic.to_string(), Some(&text.into()));
                read.unwrap().schema.unwrap()
            })
            .collect::<Vec<_>>()
    };

    for (config, cached) in [(&[][..], 2000), (&[("schemas.cache.size", "100")], 100)] {
        let mut converter = converter(config);
        let [old, first, second] = [1, 2, 2].map(|version| read_all(&mut converter, version));
        let pairs = first.iter().zip(&second);
        assert_eq!(
            pairs.filter(|(one, other)| SchemaRef::ptr_eq(one, other)).count(),
            cached
        );
        assert!(SchemaRef::ptr_eq(
            &old[0].fields()[0].schema,
            &second[1999].fields()[0].schema
        ));
    }
}
