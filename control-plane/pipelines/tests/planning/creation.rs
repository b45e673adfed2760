//! Creation, its rollback, and the leftovers of earlier pipelines.

use serde_json::json;
use towpath_pipelines::PartitionEnd;
use towpath_wire::v1::Offset;

use crate::memory::{FROM, Memory, SINK, SOURCE, TO, actions, assert_refused, assert_valid, findings};

#[test]
fn offsets_and_losses_of_an_earlier_pipeline_are_cleared_before_the_start() {
    let offset = |server: &str| Offset {
        partition_json: json!({"server": server}).to_string(),
        offset_json: Some("{}".to_owned()),
    };
    let mut cluster = Memory::new();
    cluster.offsets = [
        (SOURCE, vec![offset("shop"), offset("other")]),
        (SINK, vec![Offset::default()]),
    ]
    .into();
    assert_valid(&cluster.create(json!({})), &["removed the offset"]);
    let steps = [
        "CreateStopped shop-source",
        "CreateStopped shop-sink",
        "AlterOffsets shop-source",
        r#"{"server":"shop"} = None"#,
        "ResetOffsets shop-sink",
        "ResetTarget shop-sink",
        "AcknowledgeLoss shop-sink",
        "Resume shop-sink",
        "AcknowledgeLoss shop-source",
        "Resume shop-source",
    ];
    assert_eq!(cluster.take_steps(), steps);
}

#[test]
fn consumer_group_must_be_deletable_only_if_it_has_offsets() {
    for count in [0, 1] {
        let mut cluster = Memory::new();
        cluster.offsets.insert(SINK, vec![Offset::default(); count]);
        cluster.failures.push(("ResetOffsets shop-sink", 500));
        assert_eq!(cluster.try_create(json!({})).is_ok(), count == 0);
    }
}

#[test]
fn role_is_required_for_every_connector_before_any_validation() {
    for name in [SOURCE, SINK, "shop-sink-2"] {
        let mut cluster = Memory::new();
        cluster.forbidden = name;
        let result = cluster.try_create(json!({"ordered": true, "target_urls": [TO, "opensearch://es"]}));
        assert_eq!(result.unwrap_err().status, 403);
        assert!(cluster.validated(SOURCE).is_null() && cluster.take_steps().is_empty());
    }
}

#[test]
fn source_is_deleted_if_the_sink_cannot_be_created() {
    let mut cluster = Memory::new();
    cluster.failures.push(("CreateStopped shop-sink", 409));
    let error = cluster.try_create(json!({})).unwrap_err();
    assert_eq!(
        error.message,
        "the pipeline was not created: [hidden] was refused"
    );
    assert_eq!(cluster.take_steps()[2..], ["Delete shop-source"]);
}

#[test]
fn interrupted_creation_names_what_to_delete_also_when_repeated() {
    let mut cluster = Memory::new();
    cluster.failures = ["ResetTarget shop-sink", "Delete shop-source", "Delete shop-sink"]
        .map(|step| (step, 503))
        .into();
    let advice = "`kcctl delete connector shop-source shop-sink`";
    let error = cluster.try_create(json!({})).unwrap_err();
    assert!(error.status == 500 && error.message.contains(advice), "{error}");
    assert_valid(&cluster.create(json!({})), &["not-running", advice]);
    cluster.topics = [SOURCE, SINK]
        .map(|name| (name, vec!["shop.public.orders"]))
        .into();
    assert!(
        !findings(&cluster.create(json!({}))).contains("delete"),
        "these connectors have run"
    );
}

#[test]
fn topics_of_an_earlier_pipeline_prevent_the_start() {
    let mut cluster = Memory::new();
    for (topic, partition, offset) in [("empty", 0, 0), ("full", 0, 7), ("wide", 1, 0), ("wide", 2, 0)] {
        cluster.ends.push(PartitionEnd {
            topic: topic.to_owned(),
            partition,
            offset,
        });
    }
    assert_refused(
        &cluster.create(json!({})),
        &["used-topics", "partitions: full, wide |"],
    );
    assert_eq!(
        cluster.take_steps()[2..],
        ["Delete shop-source", "Delete shop-sink"]
    );
}

#[test]
fn existing_pipeline_is_accepted_only_if_it_is_the_same() {
    let cluster = Memory::new().with_pipeline(json!({}));
    let plan = cluster.create(json!({"source_url": FROM.replace("cdc", "other"), "tasks": 2}));
    assert_refused(
        &plan,
        &[
            "ERROR differs",
            "\"shop-source\" differs in the user in `--from`",
            "`--tasks`",
            "kcctl apply",
        ],
    );
    let mut from_strimzi = cluster.config(SOURCE);
    from_strimzi["tasks.max"] = json!("1");
    from_strimzi["database.password"] = json!("${strimzisecrets:kafka/login:password}");
    cluster.put(SOURCE, from_strimzi);
    let plan = cluster.create(json!({}));
    assert!(
        plan.findings.is_empty() && actions(&plan) == ["KEEP"; 2],
        "{plan:?}"
    );
    assert!(cluster.take_steps().is_empty());
}

#[test]
fn check_counts_all_connectors_against_the_quota() {
    let mut cluster = Memory::new();
    cluster.connector_quota = Some(2);
    assert_valid(&cluster.check(json!({})), &[]);
    let request = json!({"ordered": true, "target_urls": [TO, "opensearch://es"]});
    assert_refused(&cluster.check(request), &["over the quota"]);
}

#[test]
fn repeated_request_stores_a_new_password_only_if_it_works() {
    for ordered in [false, true] {
        let request = |password: &str| {
            let [from, to] = ["db", "copy"].map(|host| format!("postgres://u:{password}@{host}/shop"));
            json!({"ordered": ordered, "source_url": from, "target_urls": [to]})
        };
        let cluster = Memory::new()
            .with_pipeline(request("hunter1"))
            .on(SINK, |answer| {
                if answer.config["connection.password"] == "hunter2" {
                    answer.error("connection.url", "wrong password");
                }
            });
        assert_refused(&cluster.create(request("hunter2")), &["wrong password"]);
        assert_eq!(actions(&cluster.create(request("hunter3"))), ["UPDATE"; 2]);
        assert_eq!(cluster.take_steps(), ["Patch shop-source", "Patch shop-sink"]);
        assert_eq!(cluster.config(SOURCE)["database.password"], "hunter3");
        assert_valid(&cluster.create(request("${env:PASSWORD}")), &[]);
        assert_refused(&cluster.create(request("hunter3")), &["differs"]);
    }
}

#[test]
fn finding_names_the_flag_instead_of_a_generated_key() {
    let cluster = Memory::new().on(SOURCE, |answer| {
        answer.error("database.user", "any words about `database.password`");
        answer.error("snapshot.mode", "other words");
    });
    let plan = cluster.check(json!({}));
    let messages = Vec::from_iter(plan.findings.iter().map(|finding| finding.message.as_str()));
    for expected in [
        "any words about the password in `--from`",
        "`snapshot.mode`: other words",
    ] {
        assert!(messages.contains(&expected), "{messages:?}");
    }
}
