//! Both connectors pass the conformance suite.

use towpath_connect::{ConfigMap, Plugin, PluginSet, TopicPartition};
use towpath_testkit::conformance;

fn plugin(name: &str) -> Plugin {
    *PluginSet::new(towpath_file::plugins())
        .find_connector(name)
        .unwrap()
}

#[tokio::test]
async fn source_passes_the_conformance_suite() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "one\ntwo\r\nthree\nfour\nfive\n").unwrap();
    let config = ConfigMap::from_iter([("file", file.path().to_str().unwrap()), ("topic", "lines")]);
    conformance::source(&plugin("FileStreamSource"), &config, 5)
        .await
        .unwrap();
}

#[tokio::test]
async fn sink_passes_the_conformance_suite() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let config = ConfigMap::from_iter([("file", file.path().to_str().unwrap())]);
    let written = async || {
        let number = |line: &str| {
            line.trim_start_matches("Struct{n=")
                .trim_end_matches('}')
                .parse()
                .unwrap()
        };
        std::fs::read_to_string(&file)
            .unwrap()
            .lines()
            .map(number)
            .collect()
    };
    conformance::sink(&plugin("FileStreamSink"), &config, written)
        .await
        .unwrap();
}

#[test]
fn every_key_of_the_java_connectors_is_known() {
    conformance::original_keys(&plugin("FileStreamSource"), "file topic batch.size").unwrap();
    conformance::original_keys(&plugin("FileStreamSink"), "file").unwrap();
}

#[tokio::test]
async fn unwritable_file_error_is_never_tolerated() {
    let folder = tempfile::tempdir().unwrap();
    let partition = TopicPartition {
        topic: "lines".into(),
        partition: 0,
    };
    let records = conformance::numbered_records(&partition, 0..3).unwrap();
    for file in [folder.path().to_str().unwrap(), "/dev/full"] {
        let config = ConfigMap::from_iter([("file", file)]);
        conformance::broken_pipeline(&plugin("FileStreamSink"), &config, &records)
            .await
            .expect(file);
    }
}
