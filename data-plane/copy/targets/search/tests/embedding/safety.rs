//! Ways in which a document could be wrong while the copy is healthy.

use serde_json::{Value as Json, json};

use crate::blog::Blog;
use crate::{AUTHOR, AUTHORS, elasticsearch, opensearch, with_author};

/// Edits the `towpath` member of the state's head, to imitate what another task has left.
async fn edit_state(blog: &Blog, edit: impl FnOnce(&mut Json)) {
    let mut head = blog.request("GET", "towpath-sink/_source/head", None).await;
    edit(&mut head["towpath"]);
    blog.request("PUT", "towpath-sink/_doc/head", Some(head)).await;
}

async fn index_name(blog: &Blog) -> String {
    blog.hits("articles", "/_index").await[0]
        .as_str()
        .unwrap()
        .to_owned()
}

#[tokio::test]
async fn vectors_survive_rewrites_and_an_earlier_index_is_reloaded() {
    let url = elasticsearch().await;
    let mut blog = Blog::new(&url, "vectors", &["articles *id author_id vector", AUTHORS]);
    let mappings = json!({ "properties": { "vector": { "type": "dense_vector", "dims": 2 } } });
    let settings = json!({ "index.mapping.exclude_source_vectors": true });
    blog.template(json!({ "mappings": mappings, "settings": settings }))
        .await;
    blog.commit(&["articles +1,1,[0.1;3]", "authors +1,Ann,"]);
    blog.embed(AUTHOR).await;

    blog.apply(&["authors 1,Ann,>1,Bo,"]).await;
    blog.alter("articles", |table, _| table.columns[0].name = "own_id".to_owned())
        .await;
    blog.assert_field("vector", json!([[0.1, 3]])).await;

    // Replace the index with one that an earlier release would have created, and whose vector is erased.
    let name = index_name(&blog).await;
    blog.request("DELETE", &format!("/{name}"), None).await;
    let aliases = json!({ "aliases": { format!("{}articles", blog.prefix): {} } });
    blog.request("PUT", &format!("/{name}"), Some(aliases)).await;
    blog.request("PUT", "articles/_doc/1", Some(json!({ "own_id": 1 })))
        .await;
    let found = blog.request("GET", "articles/_settings", None).await;
    let uuid = found[&name]["settings"]["index"]["uuid"].as_str().unwrap();
    edit_state(&blog, |head| {
        let entries = head["recent"].as_object_mut().unwrap().values_mut();
        let mut indexes = entries.map(|entry| &mut entry["visible"]);
        let index = indexes.find(|index| index["name"] == name).unwrap();
        let state_uuid = index["identity"].as_str().unwrap().split_at(uuid.len()).1;
        index["identity"] = format!("{uuid}{state_uuid}").into();
        index["stores_vectors"] = false.into();
    })
    .await;

    blog.embed(AUTHOR).await;
    assert!(
        blog.findings().contains("does not store vectors"),
        "{}",
        blog.findings()
    );
    blog.assert_field("vector", json!([[0.1, 3]])).await;
    blog.template(Json::Null).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_late_request_cannot_restore_a_reverted_row() {
    let url = opensearch().await;
    let mut blog = with_author(&url, "late");
    blog.embed(AUTHOR).await;

    // A write block stops the request, and the stored state shows what the sink has announced before sending it.
    let block = |is_set: bool| Some(json!({ "index.blocks.write": is_set }));
    blog.request("PUT", "articles/_settings", block(true)).await;
    blog.apply(&["authors 1,Ann,>1,Eve,"]).await;
    let head = blog.request("GET", "towpath-sink/_source/head", None).await;
    let version = &head["towpath"]["version"];

    blog.apply(&["authors 1,Eve,>1,Ann,"]).await;
    blog.request("PUT", "articles/_settings", block(false)).await;
    blog.embed(AUTHOR).await;
    blog.recover().await;

    let name = index_name(&blog).await;
    let late = towpath_testkit::http::client().put(format!(
        "{url}/{name}/_doc/1?version_type=external&version={version}"
    ));
    let answer = late
        .json(&json!({ "author": { "name": "Eve" } }))
        .send()
        .await
        .unwrap();
    assert_eq!(answer.status(), 409);
    blog.assert_field("author/name", json!(["Ann"])).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_changed_template_gets_a_notice_until_a_resync() {
    for url in [opensearch().await, elasticsearch().await] {
        let mut blog = with_author(&url, "analyzer");
        let analyzer = |length: u8| json!({ "settings": { "analysis": { "analyzer": { "default": { "type": "standard", "max_token_length": length } } } } });
        blog.template(analyzer(20)).await;
        blog.embed(AUTHOR).await;
        blog.restart_with("copy.source", "news-source").await;
        assert_eq!(blog.notices, "");

        blog.template(analyzer(30)).await;
        blog.embed(AUTHOR).await;
        let notices = &blog.notices;
        assert!(
            notices.starts_with("1 index") && notices.contains("`kcctl resync news-source`"),
            "{notices}"
        );

        blog.alter("articles", |table, _| table.refresh += 1).await;
        blog.embed(AUTHOR).await;
        assert_eq!(blog.notices, "");
        blog.template(Json::Null).await;
        blog.remove().await;
    }
}
