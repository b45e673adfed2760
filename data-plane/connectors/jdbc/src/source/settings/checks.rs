//! Validation across several keys. Single-key checks are in the key definitions, and checks that need the database are
//! in `validation.rs`.

use towpath_connect::{ConfigMap, ParsedConfig, Password};
use towpath_sql_client::validation::{KeyError, check_connection};

use crate::keys::Choice;
use crate::source::keys::choices::Mode;
use crate::source::{keys, settings};

/// Returns all cross-key validation errors.
pub(crate) fn problems(parsed: &ParsedConfig, config: &ConfigMap) -> Vec<KeyError> {
    let mut problems = Vec::new();
    filters(parsed, &mut problems);
    query(parsed, &mut problems);
    columns(parsed, &mut problems);
    if parsed.string(keys::MODE).is_empty() {
        problems.push((
            keys::MODE,
            "`mode` is not set; use `bulk`, `incrementing`, `timestamp` or `timestamp+incrementing`"
                .to_owned(),
        ));
    }
    check_connection(parsed, config, &mut problems);
    problems
}

fn is_set(parsed: &ParsedConfig, key: &str) -> bool {
    let is_word = |text: &str| !text.is_empty();
    parsed.optional_string(key).is_some_and(is_word)
        || parsed.list(key).iter().any(|item| is_word(item))
        || parsed.password(key).map(Password::expose).is_some_and(is_word)
}

fn filters(parsed: &ParsedConfig, problems: &mut Vec<KeyError>) {
    let is_set = |key| is_set(parsed, key);
    if is_set(keys::WHITELIST) && is_set(keys::BLACKLIST) {
        problems.push((
            keys::BLACKLIST,
            "`table.whitelist` and `table.blacklist` cannot both be set; use one of them".to_owned(),
        ));
    }

    for old in [keys::WHITELIST, keys::BLACKLIST] {
        for new in [keys::INCLUDE, keys::EXCLUDE] {
            if is_set(old) && is_set(new) {
                problems.push((
                    old,
                    format!("`{old}` and `{new}` cannot both be set; use the include and exclude lists only"),
                ));
            }
        }
    }

    if is_set(keys::EXCLUDE) && !is_set(keys::INCLUDE) {
        problems.push((
            keys::EXCLUDE,
            "`table.exclude.list` requires `table.include.list`; set that to `.*` to include all tables"
                .to_owned(),
        ));
    }
}

fn query(parsed: &ParsedConfig, problems: &mut Vec<KeyError>) {
    let key = if is_set(parsed, keys::QUERY) {
        keys::QUERY
    } else {
        keys::QUERY_MASKED
    };
    if is_set(parsed, keys::QUERY) && is_set(parsed, keys::QUERY_MASKED) {
        problems.push((
            keys::QUERY,
            "`query` and `query.masked` cannot both be set; use one of them".to_owned(),
        ));
    }

    let Some(query) = settings::query(parsed) else {
        return;
    };
    for filter in [keys::WHITELIST, keys::BLACKLIST, keys::INCLUDE, keys::EXCLUDE] {
        if is_set(parsed, filter) {
            problems.push((
                key,
                format!("`{key}` and `{filter}` cannot both be set: the query says which tables it reads"),
            ));
        }
    }

    if !query.reads {
        problems.push((key, format!("`{key}` must begin with `SELECT` or `WITH`")));
    }
    if query.is_followed {
        problems.push((
            key,
            format!("`{key}` holds several statements; leave one `SELECT`"),
        ));
    }

    let is_incremental = Mode::from_word(parsed.string(keys::MODE)).is_some_and(|mode| mode != Mode::Bulk);
    if is_incremental && query.skips_rows {
        problems.push((
            key,
            format!(
                "`{key}` has an `OFFSET`, which would skip new rows on every read; remove it, and limit each read \
                 with `query.suffix`, for example `LIMIT 1000`"
            ),
        ));
    }

    if parsed.string(keys::TOPIC_PREFIX).is_empty() {
        problems.push((
            keys::TOPIC_PREFIX,
            format!("`topic.prefix` is the name of the topic when `{key}` is set, so it must not be empty"),
        ));
    }
}

fn columns(parsed: &ParsedConfig, problems: &mut Vec<KeyError>) {
    let is_set = |key| is_set(parsed, key);
    for (same, by_table) in [
        (keys::INCREMENTING, keys::INCREMENTING_MAPPING),
        (keys::TIMESTAMP, keys::TIMESTAMP_MAPPING),
    ] {
        if is_set(same) && is_set(by_table) {
            problems.push((
                same,
                format!("`{same}` and `{by_table}` cannot both be set; use one of them"),
            ));
        }
    }

    let has_query = settings::query(parsed).is_some();
    let mode = Mode::from_word(parsed.string(keys::MODE));
    let in_mode = parsed.string(keys::MODE);
    if mode.is_some_and(Mode::uses_incrementing) && has_query && !is_set(keys::INCREMENTING) {
        problems.push((
            keys::INCREMENTING,
            format!("`incrementing.column.name` must be set in mode `{in_mode}` with a query"),
        ));
    }

    let has_timestamp = is_set(keys::TIMESTAMP) || (is_set(keys::TIMESTAMP_MAPPING) && !has_query);
    if mode.is_some_and(Mode::uses_timestamp) && !has_timestamp {
        problems.push((
            keys::TIMESTAMP,
            format!("`timestamp.column.name` must be set in mode `{in_mode}`"),
        ));
    }
}
