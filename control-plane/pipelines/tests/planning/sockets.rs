//! Unix sockets in URLs.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use crate::memory::{Memory, SINK, SOURCE, assert_has, assert_refused, assert_valid, planned};

#[test]
fn socket_parameters_become_the_host() {
    for (from, to, host, port, url) in [
        (
            "postgresql://cdc@/shop?host=/run/postgresql&port=5433",
            "mysql://app@localhost/copy?socket=/run/my.sock",
            "/run/postgresql",
            "5433",
            "jdbc:mysql://%2Frun%2Fmy.sock:3306/copy",
        ),
        (
            "mariadb://cdc@/public?socket=/run/My.sock",
            "postgresql:///copy?user=app&host=db&port=6432",
            "/run/My.sock",
            "3306",
            "jdbc:postgresql://db:6432/copy",
        ),
    ] {
        let plan = Memory::new().check(json!({"source_url": from, "target_urls": [to], "ordered": true}));
        assert_valid(&plan, &[]);
        let source = json!({"database.hostname": host, "database.port": port, "database.host": null});
        assert_has(&planned(&plan, SOURCE), &source);
        assert_has(
            &planned(&plan, SINK),
            &json!({"connection.url": url, "connection.host": null}),
        );
    }
}

#[test]
fn unusable_sockets_are_rejected() {
    for (from, reason) in [
        ("postgresql://cdc@/shop", "`?host=DIRECTORY`"),
        ("postgresql://cdc@db/shop?host=/run", "both a host"),
        ("postgresql://cdc@/shop?host=/a,/b", "without `,`"),
        ("postgresql://cdc@/shop?host=/run&port=x", "its port"),
        ("mysql://cdc@/shop?socket=my.sock", "absolute path"),
    ] {
        assert_refused(&Memory::new().create(json!({"source_url": from})), &[reason]);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn encoded_host_and_parameter_name_the_same_directory(path in "/[aB:@%&?é /]{0,8}z") {
        let encoded = utf8_percent_encode(&path, NON_ALPHANUMERIC);
        for from in [format!("postgresql://cdc@{encoded}:7/shop"), format!("postgresql://cdc@:7/shop?host={encoded}")] {
            let plan = Memory::new().check(json!({"source_url": from, "ordered": true}));
            assert_has(&planned(&plan, SOURCE), &json!({"database.hostname": path, "database.port": "7"}));
        }
    }
}
