//! Runs the examples of the README and the guides on real servers, and compares their output with the page.
//! `docs/develop/development.md` explains how to write one.

mod ports;
mod reader;
mod steps;
mod terminal;

use towpath_testkit::repository_root;

/// The pages that describe no task, or only tasks that need a Kubernetes cluster.
const WITHOUT_EXAMPLES: [&str; 5] = [
    "compatibility",
    "differences",
    "glossary",
    "kubernetes",
    "strimzi",
];

fn read(path: &str) -> String {
    std::fs::read_to_string(repository_root().join(path)).unwrap()
}

/// Follows the README's section whose heading starts with `heading`.
async fn follow_readme(heading: &str) {
    let readme = read("README.md");
    let section = readme.split("\n## ").find(|section| section.starts_with(heading));
    reader::follow(section.expect(heading)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readme_example() {
    follow_readme("Example").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn readme_copy() {
    follow_readme("Copy a database").await;
}

fn assert_all_followed(folder: &str, tests: &[&str]) {
    for entry in repository_root().join("docs").join(folder).read_dir().unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        let Some(page) = file.strip_suffix(".md") else {
            continue;
        };

        let is_followed = tests.contains(&page.replace('-', "_").as_str());
        assert!(
            is_followed || WITHOUT_EXAMPLES.contains(&page),
            "add docs/{folder}/{file} to guides.rs"
        );
    }
}

/// Defines a test for each page of a folder in `docs/`. A page's name has `-` where its test's has `_`.
macro_rules! guides {
    ($folder:ident: $($page:ident)*) => {
        mod $folder {
            #[test]
            fn every_page_is_followed() {
                super::assert_all_followed(stringify!($folder), &[$(stringify!($page)),*]);
            }

            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $page() {
                    let page = stringify!($page).replace('_', "-");
                    let path = format!("docs/{}/{page}.md", stringify!($folder));
                    super::reader::follow(&super::read(&path)).await;
                }
            )*
        }
    };
}

guides! { start:
    installing mysql_to_elasticsearch tutorial examples how_it_works
}

guides! { migrate:
    migrating containers
}

guides! { connectors:
    overview postgres_cdc mysql_cdc cdc_snapshots jdbc_source jdbc_sink elasticsearch_sink http_sink object_storage datagen
    java_plugins
}

guides! { data:
    transforms debezium_confluent_transforms testing_transforms schema_registry errors records offsets
    expressions transforms_in_other_languages
}

guides! { copy:
    setup choose watch verify schema_changes search clickhouse service cutover source_effects topic_per_table
}

guides! { operate:
    cluster recover tune placement limits managed_kafka upgrading gitops schedules activity web_ui health metrics traces
    security access tenants secrets troubleshooting
}
