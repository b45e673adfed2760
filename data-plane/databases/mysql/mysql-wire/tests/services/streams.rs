//! The tests that need a server of their own, and the ways in which a stream starts and ends.

use towpath_mysql_wire::{Body, Connection, Error, Flavor, GtidSet, Start};

use crate::server::{Server, has_mysql, images, next, request, run};
use crate::{events, logins};

#[tokio::test]
async fn mysql_client_authenticates_decodes_events_and_resumes_streams() {
    if !has_mysql("logins, events and streams").await {
        return;
    }
    let server = Server::private(Flavor::MySql, "--mysql-native-password=ON").await;
    let mut connection = server.open().await;
    logins::on_mysql(&server, &mut connection).await;
    events::on_both(&server, &mut connection).await;
    events::on_mysql(&server, &mut connection).await;
    resume_by_gtids(&server, &mut connection, "SET gtid_next = 'AUTOMATIC:Batch_1'").await;
    failures(&server, &mut connection).await;
}

#[tokio::test]
async fn mariadb_client_authenticates_decodes_events_and_resumes_streams() {
    let server = Server::private(Flavor::MariaDb, "--max-allowed-packet=64M").await;
    let mut connection = server.open().await;
    logins::on_mariadb(&server).await;
    events::on_both(&server, &mut connection).await;
    events::on_mariadb(&server, &mut connection).await;
    resume_by_gtids(&server, &mut connection, "SET gtid_domain_id = 9").await;
    failures(&server, &mut connection).await;
}

async fn gtids(connection: &mut Connection) -> GtidSet {
    connection.log_position().await.unwrap().unwrap().gtids.unwrap()
}

/// `switch` makes the session write GTIDs with a tag, or in another domain.
async fn resume_by_gtids(server: &Server, connection: &mut Connection, switch: &str) {
    run(connection, "CREATE TABLE resumed (a CHAR(1))").await;
    let plain = gtids(connection).await;
    run(
        connection,
        &format!("INSERT INTO resumed VALUES ('a'); {switch}; INSERT INTO resumed VALUES ('b')"),
    )
    .await;
    let mixed = gtids(connection).await;
    run(connection, "INSERT INTO resumed VALUES ('c')").await;
    let end = connection.log_position().await.unwrap().unwrap();
    for (mut set, expected) in [
        (plain, &["Write a", "Write b", "Write c"][..]),
        (mixed, &["Write c"]),
    ] {
        let mut reader = server.stream(Start::Gtids(set.clone())).await.unwrap();
        let mut events = Vec::new();
        loop {
            let event = next(&mut reader).await.unwrap();
            if let Body::Gtid {
                gtid,
                commit_time_us,
                opens_transaction,
                ..
            } = &event.body
            {
                assert!(!set.contains(gtid.as_ref().unwrap()));
                set.add(gtid.as_ref().unwrap());
                assert_eq!(*opens_transaction, server.flavor == Flavor::MariaDb);
                let is_near = |time: i64| (time / 1_000_000 - i64::from(event.time)).abs() < 60;
                assert_eq!(
                    commit_time_us.is_some_and(is_near),
                    server.flavor == Flavor::MySql
                );
            }
            if matches!(event.body, Body::Xid) && Some(&set) == end.gtids.as_ref() {
                let sql = format!(
                    "SHOW BINLOG EVENTS IN '{}' FROM {} LIMIT 1",
                    end.file, event.position
                );
                let listed = connection.query(&sql).await.unwrap();
                assert_eq!(listed[0].text(4), Some(event.next_position.to_string().as_str()));
                break;
            }
            events.push(event);
        }
        assert_eq!(images(&events), expected);
    }
    if server.flavor == Flavor::MariaDb {
        assert_eq!(
            connection
                .mariadb_gtids_at(&end.file, end.position)
                .await
                .unwrap(),
            end.gtids
        );
    }
}

async fn stream_error(server: &Server, start: Start) -> Error {
    let read = async {
        let mut reader = server.stream(start).await?;
        for _ in 0..1000 {
            next(&mut reader).await?;
        }
        Ok::<(), Error>(())
    };
    read.await.unwrap_err()
}

async fn failures(server: &Server, connection: &mut Connection) {
    let end = connection.log_position().await.unwrap().unwrap();
    let at = |position| Start::File {
        name: end.file.clone(),
        position,
    };

    let mut first = server.stream(at(end.position)).await.unwrap();
    let second = server.stream(at(end.position)).await.unwrap();
    let error = loop {
        if let Err(error) = next(&mut first).await {
            break error;
        }
    };
    assert_eq!(
        (error.key(), error.is_transient()),
        (Some("database.server.id"), false),
        "{error}"
    );
    assert_eq!(first.try_next().unwrap_err().to_string(), error.to_string());
    second.close().await;

    run(connection, "CREATE USER bystander IDENTIFIED BY 'secret'").await;
    let mut bystander = server.try_open("user=bystander").await.unwrap();
    let denied = bystander.log_position().await.unwrap_err();
    for error in [
        denied,
        bystander.start_replication(&request(at(4))).await.unwrap_err(),
    ] {
        assert!(
            !error.is_transient() && error.to_string().contains("GRANT REPLICATION"),
            "{error}"
        );
    }

    let error = stream_error(server, at(5 << 30)).await;
    assert!(error.to_string().contains("no event starts"), "{error}");

    let reset = match server.flavor {
        Flavor::MySql => "RESET BINARY LOGS AND GTIDS TO 50",
        Flavor::MariaDb => "RESET MASTER TO 50",
    };
    run(connection, reset).await;
    // MariaDB must know the domain to notice that the position is ahead of it.
    run(connection, "DELETE FROM resumed LIMIT 1").await;
    for start in [at(end.position), Start::Gtids(end.gtids.clone().unwrap())] {
        let error = stream_error(server, start).await;
        assert_eq!(
            (error.code(), error.is_transient()),
            (Some(1236), false),
            "{error}"
        );
        assert!(error.to_string().contains("new snapshot"), "{error}");
    }
}
