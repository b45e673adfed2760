//! Which tables of an earlier sink a new one may adopt.

use prost::Message;
use towpath_copy::adoption::{Adopter, UNSELECTED, find_own, fingerprint, omitted_tables};
use towpath_copy::keys::{CHECK_FINGERPRINT, CHECK_RELEASED, CHECK_TABLES, ORDERED};
use towpath_copy::messages::{
    Column, Name, Secrets, StreamState, Table, TableProgress, TableState, Translation,
};
use towpath_copy::sink::Stored;

fn orders(schema: &str) -> Table {
    Table {
        name: Some(Name::new(schema, "orders")),
        ..Table::default()
    }
}

fn adopter(identity: u32, address: &str) -> Adopter {
    Adopter {
        fingerprint: fingerprint(&identity, &address),
        definitions: Vec::new(),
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
        let own = find_own(adopter(identity, address), &tables, state, later, &mut warnings).await;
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
        let own = find_own(adopter(identity, "db"), &tables, &state, later, &mut Vec::new()).await;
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
    find_own(adopter(1, "db"), &tables, &state, later, &mut warnings)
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
        find_own(adopter(1, "db"), &tables, &state, later, &mut warnings)
            .await
            .unwrap();
        let is_refused = warnings.iter().any(|warning| warning.key == ORDERED);
        assert_eq!(is_refused, condition == 0);
    }
}

/// Parses `TABLE COLUMN...`. A column is hidden with `-`, truncated with `~`, allowed with `+` and tested with `?`.
fn described(text: &str) -> Table {
    let mut words = text.split(' ');
    let mut table = Table {
        name: words.next().map(|name| Name::new("shop", name)),
        ..Table::default()
    };
    let mut secrets = Secrets::default();
    for word in words {
        let name = word.trim_start_matches(['-', '~', '+', '?']).to_owned();
        match word.chars().next() {
            Some('-') => {
                secrets.hidden.push(name);
                continue;
            }
            Some('~') => secrets.truncated.push(name.clone()),
            Some('+') => secrets.allowed.push(name.clone()),
            Some('?') => secrets.tested.push(name.clone()),
            _ => {}
        }
        table.columns.push(Column {
            name,
            ..Column::default()
        });
    }
    secrets.has_hidden_rows = !secrets.tested.is_empty();
    table.secrets = secrets.into_option();
    table
}

#[tokio::test(start_paused = true)]
async fn adoption_that_would_reveal_hidden_data_is_refused() {
    let stream = StreamState {
        format: 1,
        origin: "1".into(),
        fingerprint: fingerprint(&1, &"db"),
        exclusions: vec![r"(?-i)(?:shop\.tokens)".to_owned()],
        ..StreamState::default()
    };
    let earlier = ["users id -email ~zip", "admins id email", "posts id ?state"].map(|text| TableState {
        wanted: Some(described(text)),
        progress: Some(TableProgress {
            id: Some(1),
            ..TableProgress::default()
        }),
        ..TableState::default()
    });
    let mut state = Stored {
        stream: stream.encode_to_vec().into(),
        tables: Vec::from_iter(earlier.iter().map(|table| table.encode_to_vec().into())),
        ..Stored::default()
    };
    state.stream = state.reset_stream(&[]).unwrap();

    for (table, advised) in [
        ("users id -email ~zip age", None),
        ("users id +email -zip", None),
        ("users id email ~zip", Some("`shop.users.email`")),
        ("users id ~email zip", Some("`shop.users.email,shop.users.zip`")),
        ("users id mail ~zip", Some("`shop.users.mail`")),
        ("admins id email", None),
        ("saved id email", Some("`shop.saved.email`")),
        ("tokens id token", Some("`shop.tokens.*`")),
        ("tokens_old id token", Some("`shop.tokens_old.*`")),
        ("tokens +id -token", None),
        ("posts_backup id state", Some("`--where`")),
        ("posts_backup id ?state", None),
    ] {
        let adopter = Adopter {
            definitions: vec![described(table)],
            ..adopter(1, "db")
        };
        let later = async { Ok::<_, ()>(state.clone()) };
        let mut warnings = Vec::new();
        find_own(adopter, &[], &state, later, &mut warnings)
            .await
            .unwrap();
        assert_eq!(
            warnings.len(),
            usize::from(advised.is_some()),
            "{table}: {warnings:?}"
        );
        for (warning, advised) in warnings.iter().zip(advised) {
            assert!(
                warning.key == ORDERED && warning.message.contains(advised),
                "{warning:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn warning_names_the_tables_that_the_earlier_pipeline_did_not_select() {
    let long = vec![r"shop\.orders"; 100];
    for (inclusions, expected) in [
        (
            &[r"(?-i)shop\.orders", r"SHOP\.new.*"][..],
            Some("them: shop.tokens"),
        ),
        (&long, Some("them: shop.news, shop.tokens")),
        (&[r"(?-i)shop\..*"], None),
        (&[], None),
    ] {
        let mut state = stored(Some(1));
        let mut stream = StreamState::decode(state.stream.clone()).unwrap();
        stream.exclusions = omitted_tables(&[], &Vec::from_iter(inclusions.iter().map(ToString::to_string)));
        state.stream = stream.encode_to_vec().into();

        let adopter = Adopter {
            definitions: ["orders id", "news id", "tokens id"].map(described).into(),
            ..adopter(1, "db")
        };
        let later = async { Ok::<_, ()>(state.clone()) };
        let mut warnings = Vec::new();
        find_own(adopter, &[], &state, later, &mut warnings)
            .await
            .unwrap();
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        for (warning, expected) in warnings.iter().zip(expected) {
            assert!(
                warning.key == UNSELECTED && warning.message.ends_with(expected),
                "{warning:?}"
            );
        }
    }
}
