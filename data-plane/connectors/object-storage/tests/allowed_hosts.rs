//! Tests `connector.allowed.hosts`. This is a separate test binary because the list applies to the whole process. Only
//! validation runs, so nothing is sent.

use towpath_connect::ConfigMap;
use towpath_connect::hosts::{ALLOWED_HOSTS, AllowedHosts};
use towpath_testkit::conformance;

#[tokio::test]
async fn store_or_proxy_outside_the_allowed_hosts_is_rejected() {
    "listed.invalid".parse::<AllowedHosts>().unwrap().enforce();
    let keys = "format.class=JsonFormat flush.size=1 store.url=listed.invalid s3.bucket.name=b aws.access.key.id=a \
                aws.secret.access.key=a gcs.bucket.name=b gcs.credentials.json={} azblob.account.name=a azblob.account.key=YQ==";
    for (plugin, key) in [
        (0, "s3.proxy.url"),
        (0, "store.url"),
        (1, "store.url"),
        (2, "store.url"),
    ] {
        let mut config: ConfigMap = keys.split(' ').filter_map(|pair| pair.split_once('=')).collect();
        config.insert(key, "http://other.invalid");
        let problems = conformance::validate(&towpath_object_storage::plugins()[plugin], &config).await;
        assert!(
            matches!(&problems[..], [(name, text)] if name == key && text.contains(ALLOWED_HOSTS)),
            "{problems:?}"
        );
    }
}
