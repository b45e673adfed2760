//! Which tables of an earlier sink a new one may adopt.

use prost::Message;
use towpath_copy::adoption::{find_own, fingerprint};
use towpath_copy::keys::{CHECK_FINGERPRINT, CHECK_RELEASED, CHECK_TABLES, ORDERED};
use towpath_copy::messages::{Name, StreamState, Table, TableProgress, TableState, Translation};
use towpath_copy::sink::Stored;

fn orders(schema: &str) -> Table {
    Table {
        name: Some(Name::new(schema, "orders")),
        ..Table::default()
    }
}

/// The state after `shop.orders` was copied to `public.orders`.
fn stored(id: Option<u64>) -> Stored {
    let stream = StreamState {
        format: 1,
        origin: "1".into(),
        fingerprint: fingerprint(&1, &"db"),
        ..StreamState::default()
    };
    let table = TableState {
        visible: Some(orders("public")),
        translation: Some(Translation {
            source: Some(orders("shop")),
            ..Translation::default()
        }),
        progress: Some(TableProgress {
            id,
            ..TableProgress::default()
        }),
        ..TableState::default()
    };
    Stored {
        stream: stream.encode_to_vec().into(),
        tables: vec![table.encode_to_vec().into()],
        ..Stored::default()
    }
}

#[tokio::test(start_paused = true)]
async fn only_an_unused_copy_of_the_same_table_and_source_is_adopted() {
    let live = stored(Some(1));
    let removed = Stored {
        stream: live.reset_stream(&[]).unwrap(),
        ..live.clone()
    };
    for (state, identity, address, schema, token, expected) in [
        (&live, 1, "db", "shop", 0, Some(CHECK_FINGERPRINT)),
        (&removed, 1, "db", "shop", 0, Some(CHECK_RELEASED)),
        (&live, 1, "db", "shop", 1, Some(CHECK_TABLES)),
        (&live, 2, "db", "shop", 0, None),
        (&live, 1, "clone", "shop", 0, None),
        (&live, 1, "db", "other", 0, None),
        (&stored(None), 1, "db", "shop", 0, None),
    ] {
        let tables = [(Name::new(schema, "orders"), orders("public"))];
        let later = async {
            Ok::<_, ()>(Stored {
                token,
                ..state.clone()
            })
        };
        let mut warnings = Vec::new();
        let own = find_own(
            fingerprint(&identity, &address),
            &tables,
            state,
            later,
            &mut warnings,
        )
        .await;
        assert_eq!(own.unwrap().is_empty(), expected.is_none());
        assert_eq!(warnings.last().map(|warning| warning.key.as_str()), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn table_that_an_adopting_pipeline_omitted_is_still_adopted() {
    let mut state = stored(None);
    let mut table = TableState::decode(state.tables.remove(0)).unwrap();
    table.progress.as_mut().unwrap().is_from_same_source = true;
    state.tables.push(table.encode_to_vec().into());

    let tables = [(Name::new("shop", "orders"), orders("public"))];
    for (identity, count) in [(1, 1), (2, 0)] {
        let later = async { Ok::<_, ()>(state.clone()) };
        let own = find_own(
            fingerprint(&identity, &"db"),
            &tables,
            &state,
            later,
            &mut Vec::new(),
        )
        .await;
        assert_eq!(own.unwrap().len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn warning_names_the_copies_that_are_not_adopted() {
    let mut state = stored(Some(1));
    let dropped = TableState {
        visible: Some(orders("old")),
        progress: Some(TableProgress {
            id: Some(2),
            ..TableProgress::default()
        }),
        ..TableState::default()
    };
    state.tables.push(dropped.encode_to_vec().into());
    let tables = [(Name::new("shop", "orders"), orders("public"))];
    let later = async { Ok::<_, ()>(state.clone()) };
    let mut warnings = Vec::new();
    find_own(fingerprint(&1, &"db"), &tables, &state, later, &mut warnings)
        .await
        .unwrap();
    let message = &warnings[0].message;
    assert!(message.ends_with("without updates: old.orders"), "{message}");
}

#[tokio::test(start_paused = true)]
async fn filtered_copy_is_refused_without_a_condition() {
    let with_condition = |condition| Table {
        condition,
        ..orders("public")
    };
    let mut state = stored(Some(1));
    let mut table = TableState::decode(state.tables.remove(0)).unwrap();
    table.visible = Some(with_condition(7));
    state.tables.push(table.encode_to_vec().into());

    for condition in [0, 8] {
        let tables = [(Name::new("shop", "orders"), with_condition(condition))];
        let later = async { Ok::<_, ()>(state.clone()) };
        let mut warnings = Vec::new();
        find_own(fingerprint(&1, &"db"), &tables, &state, later, &mut warnings)
            .await
            .unwrap();
        let is_refused = warnings.iter().any(|warning| warning.key == ORDERED);
        assert_eq!(is_refused, condition == 0);
    }
}
