//! Pairs a source's tables with the stream's IDs and with the target's definitions.

use std::borrow::Cow;
use std::collections::BTreeMap;

use chrono::DateTime;
use towpath_copy::messages::{Column, Conversion, Table, Translation, Type, TypeKind};
use towpath_copy::translation::{Converted, Embeddings, Translator, canonical};
use towpath_copy::verify::{SinkState, SourceTable};
use twox_hash::XxHash3_64;

use super::name_of;
use crate::host::Side;

/// Tables that the sink does not know yet get provisional IDs, starting at this value.
pub(super) const FIRST_PROVISIONAL_ID: u64 = 1 << 63;

/// How long before its expiry a row may be missing. This covers the length of a round, and differences between clocks.
const EXPIRY_MARGIN_SECONDS: i64 = 15 * 60;

/// A table's definitions in the source and in the target. Both use the same column IDs.
pub(super) struct Pair {
    /// The source's definition, limited to the copied columns.
    pub(super) source: Table,
    pub(super) target: Table,
    pub(super) translation: Translation,
    /// Whether `copy.embed.only` omits the table from the target.
    pub(super) is_omitted: bool,
    /// The column of the target's TTL, and the time, as text, before which its rows may have expired.
    pub(super) expiry: Option<(u32, String)>,
    respells_native: bool,
}

/// Normalizes a column's values, so that equal values have the same text in the source and the target.
#[derive(Clone, Copy)]
pub(super) struct Spelling {
    conversion: Option<Conversion>,
    kind: TypeKind,
}

impl Pair {
    pub(super) fn new(
        translator: &Translator,
        embeddings: &Embeddings,
        engine: &str,
        source: &Table,
    ) -> Self {
        let (mut target, translation) = translator.translate(engine, source);
        let mut translation = translation.unwrap_or_default();
        embeddings.hide(&mut target, &mut translation);

        let mut source = source.clone();
        source.columns.retain(|column| target.column(column.id).is_some());
        Self {
            is_omitted: embeddings.omits(&source),
            source,
            expiry: expiry(&target),
            target,
            translation,
            respells_native: translator.limits().respells_native,
        }
    }

    /// Returns `None` if the column's values need no normalization.
    pub(super) fn spelling(&self, column: &Column, side: Side) -> Option<Spelling> {
        let conversion = self.translation.conversions.get(&column.id);
        let is_respelled = |kind: &TypeKind| {
            self.respells_native && matches!(kind, TypeKind::Float32 | TypeKind::Float64 | TypeKind::Json)
        };
        let native = column.r#type.as_ref().map(Type::kind).filter(is_respelled);
        Some(Spelling {
            kind: conversion.map(Conversion::target_kind).or(native)?,
            conversion: conversion.copied().filter(|_| side == Side::Source),
        })
    }
}

impl Spelling {
    /// Returns the normalized value, or `None` if the value converts to null.
    pub(super) fn apply<'a>(&self, value: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let converted = match self.conversion.map(|conversion| conversion.convert(value)) {
            Some(Converted::Exact(value)) => value,
            Some(Converted::Changed(value)) => value?.into(),
            Some(Converted::Rejected) | None => value.into(),
        };
        Some(match converted {
            Cow::Borrowed(value) => canonical(self.kind, value),
            Cow::Owned(value) => canonical(self.kind, &value).into_owned().into(),
        })
    }
}

fn expiry(target: &Table) -> Option<(u32, String)> {
    let expiry = target.target_layout.as_ref()?.expiry?;
    let seconds = towpath_clock::now_ms() / 1000 - i64::from(expiry.seconds) + EXPIRY_MARGIN_SECONDS;
    Some((
        expiry.column,
        DateTime::from_timestamp(seconds, 0)?.naive_utc().to_string(),
    ))
}

/// Copies IDs, keys and foreign keys from the sink's definitions to `tables`, matching tables and columns by name.
pub(super) fn adopt_ids(tables: &mut [SourceTable], state: &SinkState) {
    let known = state
        .tables
        .values()
        .map(|table| (&table.definition.name, &table.definition));
    let known: BTreeMap<_, _> = known.collect();

    for table in tables.iter_mut().map(|table| &mut table.definition) {
        let Some(known) = known.get(&table.name) else {
            table.id = XxHash3_64::oneshot(name_of(table).as_bytes()) | FIRST_PROVISIONAL_ID;
            continue;
        };
        for (unused, column) in (0..u32::MAX).rev().zip(&mut table.columns) {
            let namesake = known.columns.iter().find(|other| other.name == column.name);
            column.id = namesake.map_or(unused, |namesake| namesake.id);
        }

        let has_all = |ids: &[u32]| ids.iter().all(|id| table.column(*id).is_some());
        let key = if has_all(&known.key) {
            known.key.clone()
        } else {
            Vec::new()
        };
        let references: Vec<_> = known
            .references
            .iter()
            .filter(|own| has_all(&own.columns))
            .cloned()
            .collect();

        table.id = known.id;
        table.key = key;
        table.references = references;
        table.indexes = Vec::new();
        table.foreign_keys = Vec::new();
    }
}
