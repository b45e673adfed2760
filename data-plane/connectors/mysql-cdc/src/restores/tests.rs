//! Tests the orders in which listings and statements can arrive. Each step restarts from the offset.

use super::*;

fn table() -> TableId {
    TableId {
        namespace: "d".to_owned(),
        name: "t".to_owned(),
    }
}

fn time(seconds: i64) -> ServerTime {
    ServerTime {
        server_id: 1,
        seconds,
    }
}

/// A listing that covers all earlier statements.
fn listing(created: i64, now: i64) -> Listing {
    Listing {
        began: Instant::now() + Duration::from_secs(3600),
        time: time(now),
        tables: Some(vec![(table(), created)]),
        is_partial: false,
        purged: None,
        end: LogPosition {
            file: "b.1".to_owned(),
            position: 4,
            gtids: None,
        },
    }
}

enum Step {
    /// A statement that began at this time.
    Logged(i64),
    Listed(Listing),
    /// A listing whose end the stream has not reached.
    Ahead(Listing),
}

/// Returns the occurrence of the table's gap.
fn outcome(steps: Vec<Step>) -> Option<String> {
    let mut restores = Restores::starting_at(time(100));
    for step in steps {
        let has_read = !matches!(step, Step::Ahead(_));
        match step {
            Step::Logged(seconds) => restores.follow_statement(&[table()], seconds, &|_| true),
            Step::Listed(listing) | Step::Ahead(listing) => restores.receive(listing),
        }
        restores.compare(&|_| has_read, &|_| None);
        let mut offset = OffsetMap::new();
        restores.store(&mut offset);
        restores = Restores::from_offset(&offset).unwrap();
    }
    let gaps = restores.findings().next()?.gaps?;
    Some(gaps.items[0].occurrence.clone())
}

#[test]
fn creation_time_is_a_gap_unless_a_statement_explains_it() {
    use Step::{Ahead, Listed, Logged};
    let seen = |created, now| Listed(listing(created, now));
    let overtaken = Listing {
        began: Instant::now(),
        ..listing(90, 104)
    };
    let locked = Listing {
        is_partial: true,
        ..listing(0, 110)
    };
    let dropped = Listing {
        tables: Some(Vec::new()),
        ..listing(0, 120)
    };
    let mut promoted = listing(105, 110);
    promoted.time.server_id = 2;
    for (case, steps, expected) in [
        ("before the snapshot", vec![seen(100, 110)], None),
        ("restored", vec![seen(105, 110), seen(105, 120)], Some("105")),
        (
            "restored twice",
            vec![seen(105, 110), seen(110, 120)],
            Some("110"),
        ),
        ("altered", vec![Logged(105), seen(105, 110), seen(105, 120)], None),
        (
            "altered, then restored",
            vec![Logged(105), seen(105, 110), seen(115, 120)],
            Some("115"),
        ),
        (
            "restored, then altered",
            vec![seen(105, 110), Logged(115), seen(115, 120)],
            Some("105"),
        ),
        ("lagging", vec![Ahead(listing(105, 110))], None),
        (
            "altered during a listing",
            vec![Logged(105), Listed(overtaken), seen(105, 120)],
            None,
        ),
        (
            "logged late",
            vec![seen(105, 110), Logged(105), seen(105, 120)],
            None,
        ),
        ("locked", vec![Listed(locked), seen(105, 120)], Some("105")),
        ("dropped", vec![seen(105, 110), Listed(dropped)], None),
        ("failover", vec![Listed(promoted.clone()), Listed(promoted)], None),
    ] {
        assert_eq!(outcome(steps).as_deref(), expected, "{case}");
    }
}
