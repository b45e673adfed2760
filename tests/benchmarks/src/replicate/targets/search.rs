//! Articles with their authors and tags. Both first copies include all four tables, and only one embeds them.
//!
//! Author 0 has four articles in five. Article `5 * n` is by author `n`, wrapping around, so the other authors have ten
//! articles each.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::{Service, Services};

use super::{Bench, Line, Replicator};
use crate::Outcome;
use crate::cdc::postgres::Postgres;
use crate::copy::cases::{Shape, Source};
use crate::copy::tables::Tables;
use crate::replicate::WARM_UP_SCALE;
use crate::replicate::cases::System;
use crate::report::note;
use crate::rest::Rest;

pub(super) const PLAIN_COPY: &str = "copy";
pub(super) const JOINED_COPY: &str = "copy-with-joins";
const AUTHORS: u32 = 2500;
const ARTICLES_PER_AUTHOR: u32 = 50;
const CHANGE_INTERVAL: Duration = Duration::from_millis(5);
/// The interval between polls of the target. A measured latency includes up to one interval.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
const JOINED: [&str; 3] = [
    "--wait",
    "--embed=articles.author: authors(name) ON author_id=id",
    "--embed=articles.tags: article_tags ON id=article_id, tags(name) ON tag_id=id",
];

/// A new source database, and its pipeline.
struct Blog<'b> {
    replicator: Replicator<'b>,
    source: Postgres,
    search: &'b Rest,
    authors: u32,
}

pub(super) async fn run(bench: &Bench<'_>) -> Outcome<Vec<Line>> {
    let services = Services::private(&[Service::OpenSearch]).await?;
    let search = Rest::new(services.opensearch_url().to_owned());
    let scale = bench.args.scale;
    note("warming up");
    let blog = Blog::create(bench, &search, System::Ordered, scale * WARM_UP_SCALE).await?;
    bench.limit("warm-up", blog.copy(&JOINED)).await?;
    blog.remove().await?;
    let mut lines = Vec::new();
    for system in bench.turns(&[System::Ordered, System::Local]) {
        let blog = Blog::create(bench, &search, system, scale).await?;
        let copy = blog.copy(&["--wait"]);
        lines.push(bench.measure(PLAIN_COPY, Some(&blog.replicator), copy).await?);
        blog.check_all_match("*").await?;
        blog.remove().await?;

        let blog = Blog::create(bench, &search, system, scale).await?;
        let replicator = Some(&blog.replicator);
        lines.push(bench.measure(JOINED_COPY, replicator, blog.copy(&JOINED)).await?);
        blog.check_all_match("author.name:author AND tags.name:tag")
            .await?;
        let mut latencies = Vec::new();
        let line = bench
            .measure("latency", replicator, blog.stream(&mut latencies))
            .await?;
        lines.push(line.with_latencies(latencies));
        lines.push(bench.measure("rename", replicator, blog.rename()).await?);
        blog.remove().await?;
    }
    Ok(lines)
}

impl<'b> Blog<'b> {
    async fn create(bench: &'b Bench<'b>, search: &'b Rest, system: System, scale: f64) -> Outcome<Self> {
        let authors = Tables::from_shape(String::new(), Shape::Narrow, AUTHORS, scale)?.rows;
        bench.source.clear(Source::Postgres).await?;
        let source = Postgres::connect(bench.source.services.postgres()).await?;

        let tables = format!(
            "CREATE TABLE authors (id int PRIMARY KEY, name text); \
             CREATE TABLE tags (id int PRIMARY KEY, name text); \
             CREATE TABLE articles (id int PRIMARY KEY, author_id int, title text, body text); \
             CREATE TABLE article_tags (article_id int, tag_id int, PRIMARY KEY (article_id, tag_id)); \
             INSERT INTO authors SELECT n, 'Author ' || n FROM generate_series(0, {authors}) n; \
             INSERT INTO tags SELECT n, 'Tag ' || n FROM generate_series(1, 200) n UNION SELECT 0, 'changed'; \
             INSERT INTO articles SELECT n, CASE n % 5 WHEN 0 THEN (n / 5 - 1) % {authors} + 1 ELSE 0 END, \
               'Article ' || n, repeat('A narrowboat waits at lock ' || n || '. ', 10) \
               FROM generate_series(1, {authors} * {ARTICLES_PER_AUTHOR}) n; \
             INSERT INTO article_tags SELECT id, unnest(ARRAY[1 + id % 97, 100 + id % 101]) FROM articles"
        );
        source.execute(&tables).await?;
        source.execute("VACUUM ANALYZE").await?;

        Ok(Self {
            replicator: Replicator::start(bench, system).await?,
            source,
            search,
            authors,
        })
    }

    async fn copy(&self, options: &[&str]) -> Outcome<()> {
        let server = self.search.base.replace("http:", "opensearch:");
        self.replicator.create(&format!("{server}/blog_"), options).await
    }

    /// Each change puts the word "changed" into a different article: 80% edit it, 18% tag it, and 2% rename its author.
    async fn stream(&self, latencies: &mut Vec<f64>) -> Outcome<()> {
        let pending = RefCell::new(BTreeMap::new());
        let write = async {
            let mut ticks = tokio::time::interval(CHANGE_INTERVAL);
            for number in 1..=self.authors {
                ticks.tick().await;
                let id = u64::from(number) * 5;
                let sql = match number % 50 {
                    0 => format!("UPDATE authors SET name = 'changed' WHERE id = {number}"),
                    1..=9 => format!("INSERT INTO article_tags VALUES ({id}, 0)"),
                    _ => format!("UPDATE articles SET title = 'changed' WHERE id = {id}"),
                };
                pending.borrow_mut().insert(id, Instant::now());
                self.source.execute(&sql).await?;
            }
            Outcome::Ok(())
        };

        let observe = async {
            while latencies.len() < usize::try_from(self.authors)? {
                tokio::time::sleep(POLL_INTERVAL).await;
                let ids: Vec<_> = pending.borrow().keys().copied().collect();
                let filter = json!([
                    { "terms": { "id": ids } },
                    { "multi_match": { "query": "changed", "fields": ["title", "author.name", "tags.name"] } },
                ]);
                let body = json!({ "size": ids.len(), "_source": ["id"], "query": { "bool": { "filter": filter } } });
                let found = self.post("_search", Some(&body)).await?;
                let hits = found["hits"]["hits"].as_array().into_iter().flatten();
                let written =
                    hits.filter_map(|hit| pending.borrow_mut().remove(&hit["_source"]["id"].as_u64()?));
                latencies.extend(written.map(|time| time.elapsed().as_secs_f64() * 1000.0));
            }
            Ok(())
        };
        tokio::try_join!(write, observe).map(drop)
    }

    /// Prints the progress that the sink reports meanwhile.
    async fn rename(&self) -> Outcome<()> {
        self.source
            .execute("UPDATE authors SET name = 'renamed' WHERE id = 0")
            .await?;
        let path = format!("/connectors/{}-sink/copy", self.replicator.name);
        let mut reports = Vec::new();
        while self.count("author.name:renamed").await? < self.articles() / 5 * 4 {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let status = self
                .replicator
                .runtime()
                .rest
                .get(&path)
                .await
                .unwrap_or_default();
            reports.extend(status["activity"].as_str().map(str::to_owned));
        }
        reports.dedup();
        note(&format!("the reported progress: {reports:#?}"));
        Ok(())
    }

    fn articles(&self) -> u64 {
        u64::from(self.authors) * u64::from(ARTICLES_PER_AUTHOR)
    }

    async fn check_all_match(&self, query: &str) -> Outcome<()> {
        self.post("_refresh", None).await?;
        match self.count(query).await? {
            found if found == self.articles() => Ok(()),
            found => Err(format!("`{query}` finds {found} articles, instead of {}", self.articles()).into()),
        }
    }

    async fn count(&self, query: &str) -> Outcome<u64> {
        let body = json!({ "query": { "query_string": { "query": query } } });
        Ok(self.post("_count", Some(&body)).await?["count"]
            .as_u64()
            .unwrap_or(0))
    }

    async fn post(&self, action: &str, body: Option<&Value>) -> Outcome<Value> {
        call(
            self.search,
            Method::POST,
            &format!("/blog_articles/{action}"),
            body,
        )
        .await
    }

    async fn remove(self) -> Outcome<()> {
        drop(self.replicator);
        call(self.search, Method::DELETE, "/blog_*?expand_wildcards=all", None)
            .await
            .map(drop)
    }
}

async fn call(search: &Rest, method: Method, path: &str, body: Option<&Value>) -> Outcome<Value> {
    match search.call(method, path, body).await? {
        (status, body) if status.is_success() => Ok(body),
        (status, body) => Err(format!("OpenSearch rejected `{path}`: {status} {body}").into()),
    }
}
