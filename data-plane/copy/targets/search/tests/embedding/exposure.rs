//! What searches can find, with `copy.embed.only`, after a table is removed, and while a table is parked.

use serde_json::json;

use crate::blog::Blog;
use crate::{ARTICLES, AUTHOR, AUTHORS, elasticsearch, opensearch, with_author};

const ONLY: &str = "copy.embed.only";

#[tokio::test]
async fn turning_the_selection_on_removes_what_was_exposed() {
    for url in [opensearch().await, elasticsearch().await] {
        let mut blog = Blog::new(&url, "only", &[ARTICLES, AUTHORS, "resets *token", "old *token"]);
        blog.commit(&[
            "articles +1,1",
            "authors +1,Ann,hash",
            "resets +secret",
            "old +former",
        ]);
        blog.config.insert("copy.keep.dropped", "true");
        blog.embed(AUTHOR).await;
        blog.release("old").await;
        let article = "1 1 {name:Ann}";
        assert_eq!(blog.documents("open").await, [article, "1 Ann hash", "secret"]);

        blog.restart_with(ONLY, "true").await;
        assert_eq!(blog.documents("open").await, [article]);
        assert_eq!(blog.documents("all").await, [article, "1 Ann"]);
        assert_eq!(blog.findings(), "");

        blog.apply(&["authors 1,Ann,hash>1,Bo,other", "resets +second"])
            .await;
        assert_eq!(blog.documents("all").await, ["1 1 {name:Bo}", "1 Bo"]);

        // The sink loads what a changed setting needs, without a new catalog from the source.
        blog.embed("articles.author: authors(seen) ON author_id=id").await;
        assert_eq!(blog.documents("all").await, ["1 1 {seen:other}", "1 other"]);
        blog.restart_with("copy.searchable.tables", "resets, blog.authors")
            .await;
        assert_eq!(
            blog.documents("open").await,
            ["1 1 {seen:other}", "1 Bo other", "second", "secret"]
        );
        blog.remove().await;
    }
}

#[tokio::test]
async fn a_removed_table_is_not_searchable_until_it_returns() {
    for url in [opensearch().await, elasticsearch().await] {
        let mut blog = with_author(&url, "removed");
        blog.settle().await;
        let index = blog.hits("authors", "/_index").await;
        let path = format!("/{}/_alias/{}people", index[0].as_str().unwrap(), blog.prefix);
        blog.request("PUT", &path, None).await;

        // A blocked index is reported, and withdrawn once the block is gone.
        let block = |is_set: bool| Some(json!({ "index.blocks.read_only": is_set }));
        blog.request("PUT", "authors/_settings", block(true)).await;
        blog.release("authors").await;
        blog.embed("").await;
        blog.request("PUT", "authors/_settings", block(false)).await;
        assert!(blog.notices.contains("stays searchable"), "{}", blog.notices);

        blog.embed("").await;
        assert_eq!(blog.notices, "");
        assert_eq!(blog.documents("open").await, ["1 1"]);
        assert_eq!(blog.documents("all").await, ["1 1", "1 Ann null"]);

        blog.alter("authors", |_, rows| rows.push("2,Bo,".to_owned()))
            .await;
        for alias in ["authors", "people"] {
            assert_eq!(blog.hits(alias, "/_source/name").await, json!(["Ann", "Bo"]));
        }

        blog.release("articles").await;
        assert_eq!(blog.documents("open").await, ["1 Ann null", "2 Bo null"]);
        blog.remove().await;
    }
}

#[tokio::test]
async fn a_parked_table_still_takes_deletes() {
    let mut blog = with_author(&opensearch().await, "parked");
    blog.commit(&["articles +2,1", "articles +3,1", "articles +4,1", "articles +5,1"]);
    blog.config.insert(ONLY, "true");
    blog.embed(AUTHOR).await;
    blog.alter("authors", |table, _| table.columns[1].name = "title".to_owned())
        .await;
    assert!(blog.findings().contains("\"blog.articles\" is parked"));

    blog.apply(&[
        "articles -1,1",
        "articles 2,1>9,1",
        "articles -3,1",
        "articles +3,2",
    ])
    .await;
    blog.assert_field("id", json!([3, 4, 5])).await;

    // An index that refuses the delete does not stop the stream.
    let block = |is_set: bool| Some(json!({ "index.blocks.write": is_set }));
    blog.request("PUT", "articles/_settings", block(true)).await;
    blog.apply(&["articles -4,1"]).await;
    blog.request("PUT", "articles/_settings", block(false)).await;
    blog.embed("articles.author: authors(title) ON author_id=id")
        .await;
    blog.assert_field("id", json!([3, 5, 9])).await;
    blog.remove().await;
}
