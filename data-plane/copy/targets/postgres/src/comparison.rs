//! Publishes a reload while its table takes changes. A job finds the differing keys, and the first connection copies
//! their rows.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::types::{ToSql, Type};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::sink::Place;
use towpath_sql_target::comparison::{Keys, decline, query_limit, require_few};
use towpath_sql_target::faults::{ActionError, During, Result, Step};
use towpath_sql_target::names::joined;

use crate::cache::ColumnCache;
use crate::database::Database;
use crate::pipeline::Text;
use crate::publish::{column_list, row_text, values};
use crate::sql::literal;
use crate::{changes, columns, indexes, integrity};

/// Returns the keys of the differing rows. One statement reads both tables, so it sees them at the same commit.
pub(super) async fn find_differences(db: &Database, staging: &Place, visible: &Place) -> Result<Keys> {
    require_same_structure(db, staging, visible).await?;

    // Keep autovacuum off the staging table, because dropping the table would wait for it. This lock blocks no write.
    let lock = format!("LOCK ONLY {} IN SHARE UPDATE EXCLUSIVE MODE", db.table(staging));
    db.link().attempt(&lock).await?.ok();

    let table = &visible.definition;
    let key: Vec<_> = table.key.iter().filter_map(|id| table.column(*id)).collect();
    let names = joined((0..key.len()).map(|at| format!("k{at}, ")), "");
    let texts = joined(
        values("s", &key)
            .into_iter()
            .map(|value| format!("concat({value}) COLLATE \"C\", ")),
        "",
    );
    let row = row_text(values("s", &Vec::from_iter(table.streamed_columns())));

    let [old, new] = [(visible, -1), (staging, 1)].map(|(place, sign)| {
        format!(
            "SELECT {texts}sha256(textsend({row})), {sign} FROM ONLY {} s",
            db.table(place)
        )
    });
    let sql = format!(
        "SELECT DISTINCT {names}true FROM ({old} UNION ALL {new}) r({names}digest, sign) \
         GROUP BY {names}digest HAVING sum(sign) <> 0 LIMIT {}",
        query_limit(table)
    );

    let rows = db.link().read(&sql).await?;
    let keys = rows.iter().map(|texts| {
        let mut cells = Vec::new();
        for text in texts.iter().take(key.len()) {
            Cell::Value(text.as_bytes()).write(&mut cells);
        }
        cells
    });
    require_few(table, keys.collect())
}

/// Gives the visible table the staging table's current rows for `keys`, and drops the staging table.
pub(super) async fn publish(
    db: &Database,
    cache: &mut ColumnCache,
    staging: &Place,
    visible: &Place,
    keys: &Keys,
) -> Result<(), ActionError> {
    for place in [staging, visible] {
        integrity::require_intact(db, place)
            .await
            .during(Step::Publish, place)?;
    }

    if !keys.is_empty() {
        cache.fill(db, vec![staging, visible]).await?;
        copy_rows(db, cache, staging, visible, keys)
            .await
            .during(Step::Publish, visible)?;
    }

    cache.forget(staging.number);
    let sql = format!(
        "DROP TABLE {}; {}",
        db.table(staging),
        db.own().unregister_sql(&[staging])
    );
    db.run(&sql).await.during(Step::Publish, visible)
}

/// Declines if the visible table needs more than its rows repaired.
async fn require_same_structure(db: &Database, staging: &Place, visible: &Place) -> Result<()> {
    integrity::require_intact(db, staging).await?;
    integrity::require_intact(db, visible).await?;

    let actual = columns::actual_columns(db, visible).await?;
    let model = columns::actual_columns(db, staging).await?;
    let has_columns = model
        .iter()
        .all(|new| columns::find(&actual, &new.name).is_some_and(|old| old.can_stand_for(new)));
    let has_key = visible.definition.key.is_empty() || indexes::has_key_index(db, visible).await?;

    if has_columns && has_key {
        return Ok(());
    }
    Err(decline("its columns or its key's index differ from the reload's"))
}

async fn copy_rows(
    db: &Database,
    cache: &ColumnCache,
    staging: &Place,
    visible: &Place,
    keys: &Keys,
) -> Result<()> {
    db.run("SET LOCAL enable_seqscan = off").await?;
    let old = locate(db, cache, visible, keys).await?;
    let new = locate(db, cache, staging, keys).await?;

    // Use sets, because keys that are equal but not identical find the same rows.
    let only_in = |one: &BTreeMap<i64, String>, other: &BTreeMap<i64, String>| {
        let rows = one.iter().filter(|(key, _)| !other.contains_key(key));
        tid_array(BTreeSet::from_iter(rows.map(|(_, row)| row)))
    };
    let deleted = only_in(&old, &new);
    let inserted = only_in(&new, &old);
    let pairs: BTreeMap<_, _> = old
        .iter()
        .filter_map(|(key, row)| Some((row, new.get(key)?)))
        .collect();
    let updated = tid_array(pairs.keys().copied());
    let updates = tid_array(pairs.values().copied());

    let from = db.table(staging);
    let to = db.table(visible);
    let names = column_list(visible);
    let row = values("s", &Vec::from_iter(visible.definition.streamed_columns())).join(", ");
    let sql = format!(
        "DELETE FROM ONLY {to} WHERE ctid = ANY({deleted}); \
         UPDATE ONLY {to} t SET {names} = ROW({row}) FROM unnest({updated}, {updates}) p(old_id, new_id), \
         LATERAL (SELECT * FROM {from} WHERE ctid = p.new_id OFFSET 0) s WHERE t.ctid = p.old_id; \
         INSERT INTO {to} {names} SELECT {row} FROM {from} s WHERE ctid = ANY({inserted}); \
         SET LOCAL enable_seqscan = on"
    );
    Ok(db.run(&sql).await?)
}

/// Returns the `ctid` of each key's row, by the key's position in `keys`.
async fn locate(
    db: &Database,
    cache: &ColumnCache,
    place: &Place,
    keys: &Keys,
) -> Result<BTreeMap<i64, String>> {
    let positions: Vec<i64> = (0..).take(keys.len()).collect();
    let column = |at| Vec::from_iter(keys.iter().map(|key| Cells::new(key).nth(at)?.value().map(Text)));
    let columns: Vec<_> = (0..place.definition.key.len()).map(column).collect();

    let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = vec![(&positions, Type::INT8_ARRAY)];
    for column in &columns {
        parameters.push((column, Type::TEXT_ARRAY));
    }

    let link = db.link();
    let sql = changes::locate_query(db.own(), cache, place)?;
    let rows = link.wait(link.client().query_typed(&sql, &parameters)).await?;
    let pairs = rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?)));
    Ok(pairs
        .collect::<Result<_, _>>()
        .map_err(|error| link.error(error))?)
}

fn tid_array<'a>(ids: impl IntoIterator<Item = &'a String>) -> String {
    let items = joined(ids.into_iter().map(|id| format!("\"{id}\"")), ",");
    format!("{}::tid[]", literal(&format!("{{{items}}}")))
}
