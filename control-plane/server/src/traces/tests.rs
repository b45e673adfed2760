//! Tests of which runs belong to the trace of a change.

use super::*;

fn carried(span: u64) -> PropagatedContext {
    PropagatedContext {
        traceparent: format!("00-0af7651916cd43dd8448eb211c80319c-{span:016x}-01"),
        tracestate: String::new(),
    }
}

fn name(name: &str) -> ConnectorName {
    ConnectorName::new(name).unwrap()
}

#[tokio::test(start_paused = true)]
async fn first_run_after_a_change_inherits_its_trace_context() {
    let changes = TracedChanges::default();
    let orders = name("orders");
    let connector = UnitId::Connector(orders.clone());
    let task = UnitId::task(&orders, 0);
    changes.remember(&orders, carried(1), Revision(10));

    for (unit, epoch, expected) in [
        (&connector, 10, None),
        (&connector, 11, Some(carried(1))),
        (&connector, 11, Some(carried(1))),
        (&task, 9, None),
        (&task, 14, Some(carried(1))),
        // The task was moved or restarted.
        (&task, 20, None),
        (&UnitId::task(&name("others"), 0), 12, None),
    ] {
        assert_eq!(changes.context_of(unit, Epoch(epoch)), expected, "{unit} {epoch}");
    }

    changes.remember(&orders, carried(2), Revision(20));
    assert_eq!(changes.context_of(&task, Epoch(21)), Some(carried(2)));
    tokio::time::advance(RETENTION).await;
    assert_eq!(changes.context_of(&task, Epoch(21)), None);
}

#[tokio::test(start_paused = true)]
async fn oldest_traced_change_is_evicted_at_capacity() {
    let changes = TracedChanges::default();
    for number in 0..=MAX_CHANGES {
        changes.remember(&name(&format!("c{number}")), carried(1), Revision(0));
        tokio::time::advance(Duration::from_millis(1)).await;
    }
    let is_known = |connector: &str| {
        changes
            .context_of(&UnitId::task(&name(connector), 0), Epoch(1))
            .is_some()
    };
    assert!(!is_known("c0") && is_known("c1") && is_known(&format!("c{MAX_CHANGES}")));
}
