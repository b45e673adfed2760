//! Translates a table's definition, and derives the conversion of each column.

use bytes::Bytes;

use super::Translator;
use super::rules::{Action, Choice, Rule, Rules};
use super::values::{Converted, has_date};
use crate::messages::user_type::Kind;
use crate::messages::{
    Column, Conversion, Fallback, Index, IndexPart, Name, Problem, Table, Translation, Type, TypeKind,
    UserType,
};

/// The text length for an enum column. It is PostgreSQL's limit for labels, so labels that are added later fit too.
const MAX_LABEL_CHARACTERS: i64 = 63;

impl Translator {
    /// Returns the target's definition, and a [`Translation`] if it differs from the source's.
    /// Sets `withheld` if translation fails.
    pub fn translate(&self, engine: &str, source: &Table) -> (Table, Option<Translation>) {
        let stored = self.revisions.get(&source.id).copied();
        self.translate_at(stored.unwrap_or(self.default_revision), engine, source)
    }

    pub(super) fn translate_at(
        &self,
        revision: u32,
        engine: &str,
        source: &Table,
    ) -> (Table, Option<Translation>) {
        let mut table = source.clone();
        let mut translation = Translation {
            revision,
            ..Translation::default()
        };
        if let Err(problem) = self.rewrite(engine, source, &mut table, &mut translation) {
            table.withheld.get_or_insert(problem);
        }
        if table == *source && translation.keeps_expressions && translation.notes.is_empty() {
            return (table, None);
        }
        translation.source = Some(source.clone());
        (table, Some(translation))
    }

    fn rewrite(
        &self,
        engine: &str,
        source: &Table,
        table: &mut Table,
        translation: &mut Translation,
    ) -> Result<(), Problem> {
        let name = source.name.clone().unwrap_or_default();
        let is_native = self.dialect.is_native(engine);
        table.name = Some(self.table_name(&name)?);

        // The names of the renamed and retyped columns, as expressions spell them.
        let mut altered = Vec::new();
        for column in &mut table.columns {
            let choice = self.choose(&name, source, column);
            if choice.kind.is_some() || choice.name.is_some() {
                altered.push(column.name.replace('"', "\"\""));
            }
            if choice.kind.is_some() || !is_native {
                let conversion = self.neutralize(&name, source, column, &choice)?;
                translation.conversions.insert(column.id, conversion);
            }
            if let Some(name) = choice.name {
                name.clone_into(&mut column.name);
            }
        }

        rename_secrets(source, table);
        translation.keeps_expressions = is_native && altered.is_empty();
        remove_expressions(table, translation, |expression| {
            expression.is_empty() || (is_native && !altered.iter().any(|name| expression.contains(name)))
        })?;
        if !is_native {
            table.types.clear();
        } else if self.move_types(table) {
            // Do not keep expressions after the types have moved, because the predicate of a dropped partition uses the
            // types' old names.
            translation.keeps_expressions = false;
        }

        self.check_column_names(&name, source, &table.columns)?;
        translation.notes.extend(self.dialect.adapt(table, engine)?);
        self.dialect.refine(engine, source, table, translation)?;
        for column in &mut table.columns {
            require_cast_digits(column, translation)?;
            finish_conversion(column, translation);
        }
        Ok(())
    }

    fn choose(&self, name: &Name, source: &Table, column: &Column) -> Choice<'_> {
        let mut choice = Choice::default();
        let is_key = source.key.contains(&column.id);
        if !is_key
            && !source
                .references
                .iter()
                .any(|reference| reference.columns.contains(&column.id))
        {
            self.default_rules.choose(name, column, &mut choice);
            choice.is_explicit = false;
        }
        self.rules.choose(name, column, &mut choice);
        if is_key {
            // Never substitute a key value: it could collide with another row's key, and not every target would notice.
            choice.fallback = Some(Fallback::Park);
        }
        choice
    }

    /// Replaces a column's type with an engine-neutral one: a [`TypeKind`], plus any length or precision.
    fn neutralize(
        &self,
        name: &Name,
        source: &Table,
        column: &mut Column,
        choice: &Choice<'_>,
    ) -> Result<Conversion, Problem> {
        let declared = column.r#type.take().unwrap_or_default();
        let mut neutral = neutral_type(source, &declared);
        if let Some(kind) = choice.kind {
            if let Some(word) = impossible_cast(&declared, kind) {
                let reason = format!(
                    "a rule casts its column \"{}\" to {word}, but that is no number",
                    column.name
                );
                let rule = Rule::new(name, Some(&column.name), Action::Keep);
                return Err(Problem::new(reason, Rules(vec![rule]).advice()));
            }

            if std::mem::take(&mut neutral.is_array) {
                neutral.set_kind(TypeKind::Text);
            }
            // A cast invalidates the length limit, except from binary to text: n bytes are at most n characters.
            if kind != neutral.kind() && (neutral.kind(), kind) != (TypeKind::Binary, TypeKind::Text) {
                neutral.modifiers.clear();
            }
        }

        let own = if neutral.is_array {
            TypeKind::Json
        } else {
            neutral.kind()
        };
        let kind = choice.kind.unwrap_or(own);
        let limits = self.limits().to_conversion(kind);
        let mut conversion = Conversion {
            source_kind: widest(neutral.kind()).into(),
            cast_kind: widest(kind).into(),
            is_array: neutral.is_array,
            fallback: choice.fallback.unwrap_or_default().into(),
            forbids_substitutes: choice.forbids_substitutes(),
            rounds: matches!(choice.kind, Some(TypeKind::Decimal | TypeKind::Float64)),
            trims_padding: self.dialect.trims_padding()
                && kind == TypeKind::Text
                && is_padded(source, &declared),
            holds_special_values: limits.holds_special_values || self.dialect.holds_special_values(),
            ..limits
        };

        if choice.kind == Some(TypeKind::Decimal) {
            conversion.precision = choice.digits.precision;
            conversion.scale = choice.digits.scale;
            neutral.modifiers = vec![conversion.precision.to_string(), conversion.scale.to_string()];
        }

        neutral.is_array &= self.dialect.holds_arrays();
        if !neutral.is_array {
            neutral.set_kind(kind);
        }
        // Dates are nullable even while invalid ones park the table, so that adding a `null` rule alters no column.
        column.is_nullable |= match choice.fallback {
            None | Some(Fallback::Unspecified) => has_date(kind),
            Some(Fallback::Null) => true,
            Some(Fallback::Park) => false,
        };
        column.r#type = Some(neutral);
        column.collation = None;
        Ok(conversion)
    }
}

/// Gives the masked columns in a translated table's secrets the names that they have in the target.
fn rename_secrets(source: &Table, table: &mut Table) {
    let Some(secrets) = &mut table.secrets else {
        return;
    };
    for name in secrets.hidden.iter_mut().chain(&mut secrets.truncated) {
        let mut pairs = source.columns.iter().zip(&table.columns);
        if let Some((_, column)) = pairs.find(|(original, _)| original.name == *name) {
            name.clone_from(&column.name);
        }
    }
}

/// Returns the name of the cast to `kind` if it needs a number, and the source's type is none.
fn impossible_cast(declared: &Type, kind: TypeKind) -> Option<&'static str> {
    let own = widest(declared.kind());
    let is_exact = matches!(own, TypeKind::Int64 | TypeKind::Decimal);
    let is_money = declared.name.as_ref().is_some_and(|name| name.name == "money");
    let is_number = is_exact || is_money || matches!(own, TypeKind::Float32 | TypeKind::Float64);

    let (word, is_possible) = match kind {
        TypeKind::Boolean => ("boolean", is_exact || own == TypeKind::Boolean),
        TypeKind::Decimal => ("decimal", is_number),
        TypeKind::Float64 => ("float", is_number),
        _ => return None,
    };
    (declared.is_array || !is_possible).then_some(word)
}

/// Maps every integer kind to `Int64`, so that widening a column keeps its conversion and needs no reload.
fn widest(kind: TypeKind) -> TypeKind {
    if matches!(kind, TypeKind::Int16 | TypeKind::Int32) {
        TypeKind::Int64
    } else {
        kind
    }
}

/// Resolves nested domains to their base type. One reverse pass suffices, because a domain is listed after its base type.
fn base_type<'a>(table: &'a Table, declared: &'a Type) -> &'a Type {
    table
        .types
        .iter()
        .rev()
        .fold(declared, |base, own| match &own.kind {
            Some(Kind::Domain(domain)) if own.name == base.name => domain.r#type.as_ref().unwrap_or(base),
            Some(_) | None => base,
        })
}

/// Whether a type is PostgreSQL's `char(n)`, or a domain over it.
fn is_padded(table: &Table, declared: &Type) -> bool {
    let base = base_type(table, declared);
    !declared.is_array && !base.is_array && base.name.as_ref().is_some_and(|name| name.name == "bpchar")
}

fn neutral_type(table: &Table, declared: &Type) -> Type {
    let base = base_type(table, declared);
    let numbers = base.modifiers.iter().filter_map(|text| text.parse::<i32>().ok());
    let is_enum = |own: &UserType| own.name == base.name && matches!(own.kind, Some(Kind::Enumeration(_)));
    let counts_bytes = base
        .name
        .as_ref()
        .is_some_and(|name| name.name.ends_with("binary"));
    let numbers: Vec<_> = numbers.map(i64::from).collect();
    let modifiers = match (declared.kind(), &numbers[..]) {
        _ if declared.is_array => Vec::new(),
        (TypeKind::Text, &[length]) => vec![length],
        (TypeKind::Text, _) if table.types.iter().any(is_enum) => vec![MAX_LABEL_CHARACTERS],
        (TypeKind::Binary, &[length]) if counts_bytes => vec![length],
        // Normalize the precision and scale, because a source's scale can be negative, or exceed the precision.
        (TypeKind::Decimal, &[precision, scale]) => {
            vec![(precision - scale).max(0) + scale.max(0), scale.max(0)]
        }
        _ => Vec::new(),
    };

    let is_known = declared.kind() != TypeKind::Unspecified;
    Type {
        kind: if is_known {
            declared.kind
        } else {
            TypeKind::Text.into()
        },
        modifiers: modifiers.iter().map(i64::to_string).collect(),
        // An array of an unknown type stays text, because its delimiter may not be a comma.
        is_array: declared.is_array && is_known,
        ..Type::default()
    }
}

/// Removes the generated columns and indexes that the target cannot compute.
fn remove_expressions(
    table: &mut Table,
    translation: &mut Translation,
    is_usable: impl Fn(&str) -> bool,
) -> Result<(), Problem> {
    let conversions = &mut translation.conversions;
    let is_lost = |column: &mut Column| {
        !column.expression.is_empty()
            && (conversions.contains_key(&column.id) || !is_usable(&column.expression))
    };

    let lost: Vec<_> = table.columns.extract_if(.., is_lost).collect();
    for Column { id, name, .. } in &lost {
        let note =
            format!("column \"{name}\" is not copied, because the source generates it without logging it");
        if table.key.contains(id) {
            return Err(Problem::new(format!("its key {note}"), "exclude the table"));
        }
        conversions.remove(id);
        translation.notes.push(note);
    }

    table.indexes.retain_mut(|index| {
        let is_lost = |id: &u32| lost.iter().any(|column| column.id == *id);
        let is_computable = |expression: &str| {
            is_usable(expression) && !lost.iter().any(|column| expression.contains(&column.name))
        };
        index.included.retain(|id| !is_lost(id));
        let is_converted = index
            .parts
            .iter()
            .any(|part| conversions.contains_key(&part.column));
        index
            .parts
            .iter()
            .all(|part| is_computable(&part.expression) && !is_lost(&part.column))
            && if is_converted {
                simplify(index)
            } else {
                is_computable(&index.predicate)
            }
    });
    Ok(())
}

/// Strips engine-specific features from an index. Returns whether to keep it, which requires a B-tree on plain columns.
fn simplify(index: &mut Index) -> bool {
    let is_plain = index.method == "btree" && index.parts.iter().all(|part| part.expression.is_empty());
    index.is_unique &= std::mem::take(&mut index.predicate).is_empty();
    index.included.clear();
    index.options.clear();
    for part in &mut index.parts {
        *part = IndexPart {
            column: part.column,
            is_descending: part.is_descending,
            has_nulls_first: part.is_descending,
            ..IndexPart::default()
        };
    }
    is_plain
}

/// Fails if the target has chosen other digits than a `decimal(P,S)` rule asks for.
fn require_cast_digits(column: &Column, translation: &Translation) -> Result<(), Problem> {
    let conversion = translation.conversions.get(&column.id);
    let (Some(cast), Some(stored)) = (conversion.filter(|own| own.rounds), &column.r#type) else {
        return Ok(());
    };

    let asked = format!("{},{}", cast.precision, cast.scale);
    let chosen = stored.modifiers.join(",");
    if cast.cast_kind() != TypeKind::Decimal || chosen.is_empty() || chosen == asked {
        return Ok(());
    }
    let reason = format!(
        "a rule casts its column \"{}\" to `decimal({asked})`, which the target does not have",
        column.name
    );
    let fix = format!("end the rule with `=decimal({chosen})`, or with fewer digits");
    Err(Problem::new(reason, fix))
}

/// Records the target's type in the column's conversion, and converts `fill`,
/// the value that existing rows get for a new column.
fn finish_conversion(column: &mut Column, translation: &mut Translation) {
    let (Some(conversion), Some(stored)) = (translation.conversions.get_mut(&column.id), &column.r#type)
    else {
        return;
    };

    conversion.set_target_kind(if stored.is_array {
        TypeKind::Json
    } else {
        widest(stored.kind())
    });
    if let (TypeKind::Decimal, [precision, scale]) = (stored.kind(), &stored.modifiers[..]) {
        conversion.precision = precision.parse().unwrap_or(0);
        conversion.scale = scale.parse().unwrap_or(0);
    }

    let Some(fill) = column.fill.take() else {
        return;
    };
    let converted = conversion.convert(&fill);
    column.fill = converted.value().map(Bytes::copy_from_slice);
    match converted {
        Converted::Exact(_) => {}
        Converted::Changed(_) => translation.changed_fills.push(column.id),
        Converted::Rejected => translation.rejected_fills.push(column.id),
    }
}
