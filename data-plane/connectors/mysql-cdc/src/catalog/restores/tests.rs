//! Tests the orders in which listings and statements can arrive. Each step restarts from the offset.

use super::*;

const FILTERS: u64 = u64::MAX;
const FORMER_FILTERS: u64 = u64::MAX - 1;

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
        filters_digest: FILTERS,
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
    /// Statements about more uncaptured tables than are remembered, under these filters. The last table has this name.
    Crowded(u64, &'static str),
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
            Step::Logged(seconds) => restores.follow_statement(&[table()], seconds, FILTERS, &|_| true),
            Step::Crowded(filters, last) => {
                let names = (0..MAX_UNCAPTURED)
                    .map(|number| number.to_string())
                    .chain([last.to_owned()]);
                let tables: Vec<_> = names.map(|name| TableId { name, ..table() }).collect();
                restores.follow_statement(&tables, 105, filters, &|_| false);
            }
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

#[test]
fn forgotten_statement_explains_a_creation_time_only_after_the_filters_change() {
    let seen = |created, now| Step::Listed(listing(created, now));
    let excluded = || Step::Crowded(FORMER_FILTERS, "t");
    let others = || Step::Crowded(FILTERS, "u");
    for (case, steps, expected) in [
        (
            "included again",
            vec![excluded(), others(), seen(105, 110), seen(105, 120)],
            None,
        ),
        (
            "restored afterwards",
            vec![excluded(), seen(105, 110), seen(115, 120)],
            Some("115"),
        ),
        ("same filters", vec![others(), seen(105, 110)], Some("105")),
    ] {
        assert_eq!(outcome(steps).as_deref(), expected, "{case}");
    }
}
