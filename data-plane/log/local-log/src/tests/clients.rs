//! The contracts of the clients on an intact log.

use std::ops::ControlFlow;
use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::OpenError;

#[test]
fn folder_is_private_and_locked_while_open() {
    let parent = tempdir().unwrap();
    let folder = parent.path().join("log");
    let log = LocalLog::open(&folder, None).unwrap();
    assert_eq!(fs::metadata(&folder).unwrap().permissions().mode() & 0o777, 0o700);
    assert!(matches!(LocalLog::open(&folder, None), Err(OpenError::Locked(_))));
    drop(log);
    LocalLog::open(&folder, None).unwrap();
}

#[tokio::test]
async fn restart_keeps_records_topic_ids_and_group_offsets() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), None).unwrap();
    let mut sent = record(TOPIC, 7, 10);
    sent.key = Some(Bytes::new());
    sent.headers = vec![("traceparent".into(), Some("1".into())), ("null".into(), None)].into();
    send(
        &mut *log.producer(&owner("source")).await.unwrap(),
        &[sent.clone()],
    )
    .await;
    join(&log, "sink", 0).await.commit(&at(1)).await.unwrap();
    let id = topic_id(&log);
    drop(log);

    let log = LocalLog::open(folder.path(), None).unwrap();
    let mut sink = join(&log, "sink", 0).await;
    assert_eq!(sink.group().unwrap().topic_id(TOPIC), id);
    assert_eq!(sink.committed(&[]).await.unwrap(), at(1));
    let mut batch = Vec::new();
    sink.next(DEADLINE, &mut batch).await.unwrap();
    assert_eq!(batch[0].key, sent.key);
    assert_eq!(batch[0].value, sent.value);
    assert_eq!(batch[0].headers, sent.headers);
    assert_eq!(write(&log, TOPIC, 0..1, 10).await, [1]);
}

#[tokio::test]
async fn new_clients_fence_only_those_of_their_connector() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), None).unwrap();
    let mut old = log.producer(&owner("source")).await.unwrap();
    let mut new = log.producer(&owner("source")).await.unwrap();
    write(&log, "other", 0..1, 10).await;
    let records = [record(TOPIC, 0, 10)];
    assert!(matches!(
        old.send(&records).await,
        Err(ClientError::RestartTask(_))
    ));
    assert_eq!(send(&mut *new, &records).await, [0]);

    let mut old = join(&log, "sink", 0).await;
    let mut new = join(&log, "sink", 0).await;
    let _other = join(&log, "other", 0).await;
    assert!(matches!(
        read(&mut *old, 0).await,
        Err(ClientError::RestartTask(_))
    ));
    assert!(old.commit(&at(1)).await.is_err());
    old.close().await;
    assert_eq!(read(&mut *new, 0).await.unwrap(), [0]);

    let group = SinkGroup {
        consumer: owner("sink"),
        admin_overrides: ConfigMap::new(),
    };
    assert!(matches!(
        log.delete_group(&group).await,
        Err(ClientError::GroupInUse(_))
    ));
    new.close().await;
    log.delete_group(&group).await.unwrap();
}

#[tokio::test]
async fn consumer_honors_limits_pauses_and_seeks() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), None).unwrap();
    write(&log, TOPIC, 0..10, 100).await;
    let mut sink = join(&log, "sink", 0).await;
    sink.limit_batches(BatchLimit {
        records: 3,
        bytes: 250,
    });
    assert_eq!(read(&mut *sink, 0).await.unwrap(), [0, 1]);
    sink.limit_memory(1);
    assert_eq!(read(&mut *sink, 0).await.unwrap(), [2]);
    assert_eq!(sink.lag(), Some(7));

    let partitions: Vec<_> = at(0).into_keys().collect();
    sink.pause(&partitions).unwrap();
    let event = sink.next(Duration::ZERO, &mut Vec::new()).await;
    assert!(matches!(event, Ok(ConsumerEvent::Idle)));
    sink.resume(&partitions).unwrap();
    sink.seek(&at(8)).await.unwrap();
    assert_eq!(read(&mut *sink, 0).await.unwrap(), [8]);

    sink.seek(&at(11)).await.unwrap();
    assert_eq!(
        read(&mut *sink, 0).await.unwrap(),
        [0],
        "a target that is ahead of the log must not wait"
    );
}

#[tokio::test]
async fn reader_returns_the_unread_range() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), None).unwrap();
    write(&log, TOPIC, 0..10, 100).await;
    let reading = tokio::task::spawn_blocking(move || {
        let reader = log.reader(&owner("sink"), ReadAs::Consumer).unwrap();
        let range = |offsets| OffsetRanges::from([(partition_of(&TOPIC.into()), offsets)]);
        let rest = reader.read(range(2..5), &mut |_| ControlFlow::Break(())).unwrap();
        let mut offsets = Vec::new();
        let rest = reader.read(rest, &mut |record| {
            offsets.push(record.offset);
            ControlFlow::Continue(())
        });
        assert_eq!(offsets, [3, 4]);
        assert!(rest.unwrap().is_empty());
    });
    reading.await.unwrap();
}

#[test]
fn client_overrides_are_reported() {
    let folder = tempdir().unwrap();
    let log = LocalLog::open(folder.path(), None).unwrap();
    let warnings = log.setting_warnings(ClientSettings {
        client: Client::Consumer,
        overrides: &ConfigMap::from_iter([("group.id", "mine")]),
        is_transactional: false,
    });
    assert_eq!(warnings[0].key, "consumer.override.group.id");
}
