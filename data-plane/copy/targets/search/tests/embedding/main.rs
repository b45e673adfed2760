//! Tests `copy.embed` on real servers. The join cases run on both engines, and each other path on one.
#![cfg(test)]

mod blog;
mod exposure;
mod safety;

use serde_json::{Value as Json, json};
use towpath_copy::sink::TargetPlugin;
use towpath_search_target::SearchTarget;
use towpath_testkit::{Service, Services};

use self::blog::Blog;

const ARTICLES: &str = "articles *id author_id";
const AUTHORS: &str = "authors *id name seen";
const AUTHOR: &str = "articles.author: authors(name) ON author_id=id";

async fn opensearch() -> String {
    Services::require(&[Service::OpenSearch])
        .await
        .unwrap()
        .opensearch_url()
        .to_owned()
}

async fn elasticsearch() -> String {
    Services::require(&[Service::Elasticsearch])
        .await
        .unwrap()
        .elasticsearch_url()
        .to_owned()
}

/// One article by Ann, before the sink's first start.
fn with_author(url: &str, name: &str) -> Blog {
    let mut blog = Blog::new(url, name, &[ARTICLES, AUTHORS]);
    blog.commit(&["articles +1,1", "authors +1,Ann,"]);
    blog
}

/// For each article, an array with one object for each letter.
fn arrays(articles: &[&str]) -> Json {
    let array = |letters: &&str| Json::from_iter(letters.chars().map(|name| json!({ "name": name })));
    articles.iter().map(array).collect()
}

#[tokio::test]
async fn arrays_follow_their_rows_and_join_rows() {
    for url in [opensearch().await, elasticsearch().await] {
        let tables = [
            ARTICLES,
            "links article_id tag_id",
            "tags *id name",
            "comments *id article_id name",
        ];
        let mut blog = Blog::new(&url, "arrays", &tables);
        blog.commit(&[
            "articles +1,",
            "articles +2,",
            "tags +10,b",
            "tags +9,a",
            "links +1,10",
            "links +1,9",
        ]);
        blog.commit(&["links +1,9", "comments +-10,1,x", "comments +-9,1,y"]);
        blog.embed(
            "articles.tags: links ON id=article_id, tags(name) ON tag_id=id; \
             articles.comments: comments(name) ON id=article_id",
        )
        .await;
        // Neither a repeated join row nor a second array repeats a tag.
        blog.assert_field("tags", arrays(&["ab", ""])).await;
        blog.assert_field("comments", arrays(&["xy", ""])).await;
        assert_eq!(
            blog.count(json!({ "term": { "tags.name.keyword": "b" } })).await,
            1
        );

        // The join row arrives last for one tag, and first for the other.
        blog.apply(&["links +2,9", "links +2,11"]).await;
        blog.assert_field("tags", arrays(&["ab", "a"])).await;
        blog.apply(&["tags +11,c", "tags 10,b>12,b", "links -2,9"]).await;
        blog.assert_field("tags", arrays(&["a", "c"])).await;

        // A child moves, and then the last child is deleted.
        blog.apply(&["comments +1,1,z", "comments --10,1,x", "comments --9,1,y"])
            .await;
        blog.apply(&["comments 1,1,z>1,2,z"]).await;
        blog.assert_field("comments", arrays(&["", "z"])).await;
        blog.apply(&["comments -1,2,z", "links truncate", "links +2,12"])
            .await;
        blog.assert_field("comments", arrays(&["", ""])).await;
        blog.assert_field("tags", arrays(&["", "b"])).await;

        blog.apply(&["articles truncate", "articles +2,"]).await;
        blog.apply(&["tags 12,b>12,d"]).await;
        blog.assert_field("tags", arrays(&["d"])).await;
        blog.remove().await;
    }
}

#[tokio::test]
async fn joins_can_share_a_table_and_return_to_the_root() {
    for url in [opensearch().await, elasticsearch().await] {
        let tables = ["articles *site *id by checked_by name", "users *login name"];
        let mut blog = Blog::new(&url, "shared", &tables);
        blog.commit(&["users +ann,Ann", "users +bo,Bo"]);
        blog.commit(&[
            "articles +s,1,ann,bo,a",
            "articles +s,2,ann,,b",
            "articles +s,3,,ann,c",
        ]);
        blog.embed(
            "articles.author: users(name) ON by=login; articles.editor: users(name) ON checked_by=login; \
             articles.more: users ON by=login, articles(name) ON login=by; users.works: articles(name) ON login=by",
        )
        .await;
        blog.assert_field("more", arrays(&["ab", "ab", ""])).await;

        blog.apply(&["users ann,Ann>ann,An", "articles -s,1,ann,bo,a"])
            .await;
        // A null foreign key keeps its document, and a document with a composite ID is deleted.
        blog.assert_field("author", json!([{ "name": "An" }, null])).await;
        blog.assert_field("editor", json!([null, { "name": "An" }])).await;
        blog.assert_field("more", arrays(&["b", ""])).await;
        assert_eq!(blog.hits("users", "/_source/works").await, arrays(&["b", ""]));
        blog.remove().await;
    }
}

#[tokio::test]
async fn joins_compare_several_columns_and_constants() {
    for url in [opensearch().await, elasticsearch().await] {
        let tables = [
            "articles *site_id *id author_id kind",
            "authors *id *site_id name",
            "links *id type owner_id tag_id",
            "tags *id name",
            "notes *id site_id article_id name",
        ];
        let mut blog = Blog::new(&url, "composite", &tables);
        blog.commit(&[
            "articles +1,1,7,post",
            "articles +2,2,7,page",
            "authors +7,1,a",
            "authors +7,2,z",
        ]);
        blog.commit(&[
            "tags +1,p",
            "tags +2,v",
            "links +1,Post,1,1",
            "links +2,Video,1,2",
        ]);
        blog.commit(&["notes +1,1,1,m", "notes +2,1,2,x", "notes +3,2,2,n"]);
        blog.config.insert("copy.embed.only", "true");
        blog.embed(
            "articles.author: authors(name) ON site_id=site_id AND author_id=id; \
             articles.poster: authors(name) ON author_id=id AND authors.site_id=2 AND kind='post'; \
             articles.tags: links ON id=owner_id AND type='Post', tags(name) ON tag_id=id; \
             articles.notes: notes(name) ON id=article_id AND site_id=site_id",
        )
        .await;
        blog.assert_field("author/name", json!(["a", "z"])).await;
        blog.assert_field("poster", json!([{ "name": "z" }, null])).await;
        blog.assert_field("tags", arrays(&["p", ""])).await;
        blog.assert_field("notes", arrays(&["m", "n"])).await;

        // Rows enter and leave the joins through each compared column.
        blog.apply(&[
            "links 1,Post,1,1>1,Video,1,1",
            "links 2,Video,1,2>2,Post,1,2",
            "authors -7,1,a",
        ])
        .await;
        blog.apply(&[
            "notes 2,1,2,x>2,2,2,x",
            "notes 1,1,1,m>1,,1,m",
            "authors 7,2,z>7,2,y",
        ])
        .await;
        blog.assert_field("author", json!([null, { "name": "y" }])).await;
        blog.assert_field("poster", json!([{ "name": "y" }, null])).await;
        blog.assert_field("tags", arrays(&["v", ""])).await;
        blog.assert_field("notes", arrays(&["", "xn"])).await;
        blog.remove().await;
    }
}

#[tokio::test]
async fn a_replay_updates_what_a_crash_and_the_downtime_left_outdated() {
    let mut blog = Blog::new(
        &opensearch().await,
        "crash",
        &[ARTICLES, "comments *id article_id name"],
    );
    blog.commit(&["articles +1,", "articles +2,", "comments +1,1,a"]);
    blog.embed("articles.comments: comments(name) ON id=article_id")
        .await;
    blog.commit(&["comments -1,1,a", "comments +2,3,b", "articles +3,"]);
    blog.crash().await;
    blog.apply(&["comments -2,3,b", "comments +3,2,c"]).await;
    blog.assert_field("comments", arrays(&["", "c", ""])).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_fan_out_reports_progress_and_writes_only_outdated_documents() {
    let mut blog = with_author(&opensearch().await, "fan");
    blog.commit(&Vec::from_iter((2..=2500).map(|id| format!("articles +{id},1"))));
    blog.embed(AUTHOR).await;
    blog.apply(&["authors 1,Ann,>1,Ann,today"]).await;
    let stats = blog.request("GET", "articles/_stats/indexing", None).await;
    assert_eq!(stats["_all"]["primaries"]["indexing"]["index_total"], 2500);
    let activities = blog.activities.lock().unwrap().concat();
    assert!(!activities.contains("updating"), "{activities}");

    blog.apply(&["authors 1,Ann,today>1,Bo,today"]).await;
    assert_eq!(
        blog.count(json!({ "match": { "author.name": "bo" } })).await,
        2500
    );
    let last = blog.activities.lock().unwrap().pop().unwrap();
    assert!(last.ends_with("articles\": 2000 of 2500 documents"), "{last}");
    blog.remove().await;
}

#[tokio::test]
async fn many_changed_rows_are_reported_even_if_no_document_embeds_them() {
    let mut blog = with_author(&opensearch().await, "bulk");
    blog.embed(AUTHOR).await;
    blog.commit(&Vec::from_iter((2..=1001).map(|id| format!("authors +{id},Bo,"))));
    blog.settle().await;
    let activities = blog.activities.lock().unwrap().concat();
    assert!(activities.contains("finding the outdated"), "{activities}");
    blog.remove().await;
}

#[tokio::test]
async fn documents_follow_rules_reloads_and_schema_changes() {
    let mut blog = with_author(&elasticsearch().await, "rules");
    blog.embed("").await;
    blog.embed(AUTHOR).await;
    blog.assert_field("author/name", json!(["Ann"])).await;

    blog.alter("authors", |table, rows| {
        table.generation += 1;
        rows[0] = "1,Bo,".to_owned();
    })
    .await;
    blog.assert_field("author/name", json!(["Bo"])).await;

    blog.alter("authors", |table, _| table.columns[1].name = "title".to_owned())
        .await;
    let findings = blog.findings();
    assert!(
        findings.contains("\"blog.articles\" is parked: cannot embed `articles.author`"),
        "{findings}"
    );
    blog.assert_field("author/name", json!(["Bo"])).await;
    blog.embed("articles.author: authors(title, id) ON author_id=id")
        .await;
    blog.assert_field("author", json!([{ "title": "Bo", "id": 1 }]))
        .await;

    blog.embed("posts.author: authors(title)").await;
    assert!(blog.findings().contains("no copied table is named \"posts\""));
    blog.assert_field("author", json!(["absent"])).await;
    blog.assert_field("_towpath", json!(["absent"])).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_new_foreign_key_causes_no_reload_and_serves_a_later_rule() {
    let mut blog = with_author(&opensearch().await, "keys");
    blog.alter("authors", |_, _| {}).await;
    let versions = blog.hits("articles", "/_version").await;
    blog.replay_with_foreign_key("articles", "authors").await;
    assert_eq!(blog.hits("articles", "/_version").await, versions);

    blog.embed("articles.author: authors(name)").await;
    blog.assert_field("author/name", json!(["Ann"])).await;
    blog.remove().await;
}

#[tokio::test]
async fn documents_whose_joined_rows_exceed_one_page_are_complete() {
    let mut blog = Blog::new(&opensearch().await, "large", &[ARTICLES, AUTHORS]);
    let name = "-".repeat(2 << 20);
    for id in 0..10 {
        blog.commit(&[format!("articles +{id},{id}"), format!("authors +{id},{name},")]);
    }
    blog.embed("articles.author: authors(id, name) ON author_id=id")
        .await;
    blog.assert_field("author/id", (0..10).collect()).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_blocked_root_catches_up_without_stopping_its_embedded_table() {
    let mut blog = with_author(&opensearch().await, "blocked");
    blog.embed(AUTHOR).await;
    let block = |is_set: bool| Some(json!({ "index.blocks.write": is_set }));
    blog.request("PUT", "articles/_settings", block(true)).await;
    blog.apply(&["authors 1,Ann,>1,Bo,"]).await;
    blog.embed(AUTHOR).await;
    assert!(blog.findings().contains("\"blog.articles\" is parked"));
    assert_eq!(blog.hits("authors", "/_source/name").await, json!(["Bo"]));

    blog.request("PUT", "articles/_settings", block(false)).await;
    blog.recover().await;
    blog.assert_field("author/name", json!(["Bo"])).await;
    blog.remove().await;
}

#[tokio::test]
async fn too_many_rows_park_the_root_until_some_are_deleted() {
    let mut blog = Blog::new(
        &elasticsearch().await,
        "many",
        &[ARTICLES, "comments *id article_id"],
    );
    blog.commit(&["articles +7,", "articles +8,"]);
    blog.commit(&Vec::from_iter(
        (1..=10_000).map(|id| format!("comments +{id},7")),
    ));
    blog.embed("articles.comments: comments(id) ON id=article_id")
        .await;
    blog.apply(&["comments +10001,7"]).await;
    let findings = blog.findings();
    assert!(
        findings.contains("the row with id = \"7\" would embed more than 10000 rows"),
        "{findings}"
    );

    blog.apply(&["articles -8,"]).await;
    blog.assert_field("id", json!([7])).await;

    blog.commit(&["comments -1,7"]);
    blog.recover().await;
    blog.assert_field("comments/9999/id", json!([10_001])).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_template_can_map_embedded_fields_but_not_add_a_pipeline() {
    let mut blog = with_author(&elasticsearch().await, "template");
    let path = format!("/_index_template/{}", blog.prefix);
    let pattern = format!("{}articles*", blog.prefix);
    let template =
        |content: Json| Some(json!({ "index_patterns": [pattern], "priority": 500, "template": content }));
    blog.request(
        "PUT",
        &path,
        template(json!({ "settings": { "default_pipeline": "any" } })),
    )
    .await;
    blog.embed("articles.author: authors(id, name) ON author_id=id")
        .await;
    assert!(blog.findings().contains("has an ingest pipeline"));

    let mut author = json!({ "type": "nested", "properties": { "name": { "type": "keyword" } } });
    let mappings = json!({ "dynamic": "strict", "properties": { "author": author } });
    blog.request("PUT", &path, template(json!({ "mappings": mappings })))
        .await;
    blog.recover().await;
    let found = blog.request("GET", "articles/_mapping", None).await;
    let index = found.as_object().unwrap().values().next().unwrap();
    author["properties"]["id"] = json!({ "type": "long" });
    assert_eq!(index["mappings"]["properties"]["author"], author);
    blog.request("DELETE", &path, None).await;
    blog.remove().await;
}

#[tokio::test]
async fn a_corrected_template_reloads_a_root_that_rejected_its_recheck() {
    // A table that embeds itself is rechecked by its own publication, and the other by that of "authors".
    for (name, rule) in [
        ("recheck", AUTHOR),
        ("own", "articles.author: articles(name) ON author_id=id"),
    ] {
        let mut blog = Blog::new(
            &opensearch().await,
            name,
            &["articles *id author_id name", AUTHORS],
        );
        let path = format!("/_index_template/{}", blog.prefix);
        let pattern = format!("{}articles*", blog.prefix);
        let template = |kind: &str| {
            let author = json!({ "properties": { "name": { "type": kind } } });
            let content = json!({ "mappings": { "properties": { "author": author } } });
            Some(json!({ "index_patterns": [pattern], "priority": 500, "template": content }))
        };
        blog.request("PUT", &path, template("long")).await;
        blog.commit(&["articles +1,1,Ann", "authors +1,7,"]);
        blog.embed(rule).await;
        blog.alter("authors", |table, rows| {
            table.generation += 1;
            rows[0] = "1,Ann,".to_owned();
        })
        .await;
        let findings = blog.findings();
        assert!(findings.contains("\"blog.articles\" is parked"), "{findings}");

        blog.request("PUT", &path, template("keyword")).await;
        blog.recover().await;
        blog.assert_field("author/name", json!(["Ann"])).await;
        blog.request("DELETE", &path, None).await;
        blog.remove().await;
    }
}

#[tokio::test]
async fn a_resync_reloads_a_root_that_rejected_its_recheck() {
    let mut blog = with_author(&opensearch().await, "resync");
    let path = format!("/_index_template/{}", blog.prefix);
    let pattern = format!("{}articles*", blog.prefix);
    let content = json!({ "mappings": { "properties": { "author": { "type": "nested" } } } });
    let template = json!({ "index_patterns": [pattern], "priority": 500, "template": content });
    blog.request("PUT", &path, Some(template)).await;
    blog.embed(AUTHOR).await;
    let limit = json!({ "index.mapping.nested_objects.limit": 0 });
    blog.request("PUT", "articles/_settings", Some(limit)).await;
    blog.alter("authors", |table, rows| {
        table.generation += 1;
        rows[0] = "1,Bo,".to_owned();
    })
    .await;
    assert!(blog.findings().contains("\"blog.articles\" is parked"));

    blog.alter("articles", |table, _| table.refresh += 1).await;
    blog.recover().await;
    blog.assert_field("author/name", json!(["Bo"])).await;
    blog.request("DELETE", &path, None).await;
    blog.remove().await;
}

#[tokio::test]
async fn verification_finds_an_edited_embedded_row() {
    let mut blog = with_author(&opensearch().await, "verify");
    blog.commit(&["articles +2,1"]);
    blog.embed(AUTHOR).await;
    let edit = json!({ "doc": { "author": { "name": "Eve" } } });
    blog.request("POST", "articles/_update/2", Some(edit)).await;

    let mut reader = SearchTarget::reader(&blog.config).await.unwrap();
    let mut outdated = Vec::new();
    reader.begin().await.unwrap();
    assert_eq!(reader.embedded_tables(0), [1]);
    reader.open_embedded(0, None).await.unwrap();
    assert_eq!(reader.check_embedded(&mut outdated).await.unwrap(), 2);
    let found = Vec::from_iter(
        outdated
            .iter()
            .map(|document| json!([document.id, document.fields, document.version])),
    );
    assert_eq!(
        found,
        [json!([
            "2",
            ["author"],
            blog.hits("articles", "/_version").await[1]
        ])]
    );
    reader.close().await;
    blog.remove().await;
}
