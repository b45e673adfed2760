//! Rewrites bounds as PostgreSQL prints them.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::rewrite;
use crate::storage::Field;
use crate::values::Scalar;

const KNOWN: [(&str, &str); 4] = [
    (
        "((\"At\" IS NOT NULL) AND (\"At\" < '2024-02-01 00:00:00+00'::timestamp(3) with time zone))",
        "`at` IS NOT NULL AND `at` < CAST'2024-02-01 00:00:00' AS DateTime646, 'UTC'",
    ),
    (
        "((n >= '-5'::integer) AND (n < 10))",
        "`n` >= CAST'-5' AS Int32 AND `n` < CAST'10' AS Int32",
    ),
    (
        "((r IS NULL) OR (r = ANY (ARRAY['a'::text, 'it''s'::text])))",
        "`r` IS NULL OR `r` = x'61' OR `r` = x'69742773'",
    ),
    (
        "((r)::text = ANY ((ARRAY['a'::character varying(5), 'b'::character varying(5)])::text[]))",
        "`r` = x'61' OR `r` = x'62'",
    ),
];

fn fields() -> Vec<Field> {
    let field = |(alias, scalar): (&str, Scalar)| Field {
        digits: None,
        id: 0,
        name: alias.to_lowercase(),
        alias: alias.to_owned(),
        data_type: scalar.nullable(),
    };
    [("At", Scalar::Instant), ("n", Scalar::Int32), ("r", Scalar::Text)]
        .map(field)
        .into()
}

#[test]
fn ranges_and_lists_are_rewritten() {
    for (bounds, expected) in KNOWN {
        let sql = rewrite(bounds, &fields()).unwrap();
        assert_eq!(sql.replace(['(', ')'], ""), expected);
    }
}

#[test]
fn bounds_that_could_select_other_rows_are_refused() {
    for bounds in [
        "(r >= 'a'::text)",
        "(r = 'a'::citext)",
        "(r = 'a '::bpchar)",
        "(n = 1.5)",
        "(n <> 1)",
        "(NOT (n = 1))",
        "(other = 1)",
        "(\"At\" < 'infinity'::timestamp with time zone)",
        "(\"At\" < '9999-01-01 00:00:00+00'::timestamp with time zone)",
        "(\"At\" < '2024-01-01 00:00:00+02'::timestamp with time zone)",
        &"(".repeat(10_000),
    ] {
        assert_eq!(rewrite(bounds, &fields()), None, "{bounds}");
    }
}

#[test]
fn mutated_bounds_are_refused_or_balanced() {
    let mut random = SmallRng::seed_from_u64(0);
    for (bounds, _) in KNOWN.iter().cycle().take(4000) {
        let mut text = (*bounds).to_owned();
        let moved = text.remove(random.random_range(0..text.len()));
        text.insert(random.random_range(0..text.len()), moved);

        let sql = rewrite(&text, &fields()).unwrap_or_default();
        assert_eq!(sql.matches('(').count(), sql.matches(')').count(), "{text}");
    }
}
