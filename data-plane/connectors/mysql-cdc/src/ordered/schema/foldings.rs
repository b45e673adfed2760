//! Derives a collation's folding from the weights that the server gives its characters.
//!
//! The folding is exact if two texts are equal whenever the sequences of their characters' weights are equal. That
//! excludes collations with contractions or with several levels.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Mutex, PoisonError};

use towpath_connect::Result;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_copy::messages::Folding;
use towpath_mysql_ddl::shape::charset_of;
use towpath_mysql_wire::{Connection, Error};

use super::server::Scope;
use super::tables::Tables;

/// The suitable collations of the Unicode Collation Algorithm that distinguish characters above U+FFFF.
const FULL_UCA: [&str; 2] = ["unicode_520_ci", "0900_ai_ci"];
const BASIC_UCA: &str = "unicode_ci";
/// The collations with one weight for each character. All those of `latin1` are suitable too.
const SIMPLE: [&str; 3] = ["general_ci", "general_cs", "general_mysql500_ci"];
/// In the Unicode Collation Algorithm (UCA), the first byte of an implicit weight. Such a weight continues in the next
/// weight.
const IMPLICIT_WEIGHT: u8 = 0xfb;
/// The blocks of 4096 code points in which Unicode 9 lists explicit weights. In all other blocks, each character has an
/// implicit weight.
const LISTED_BLOCKS: [u32; 22] = [
    0, 1, 2, 3, 4, 0xa, 0xb, 0xc, 0xd, 0xf, 0x10, 0x11, 0x12, 0x13, 0x14, 0x16, 0x1b, 0x1d, 0x1e, 0x1f, 0x2f,
    0xe0,
];
/// The first code point of a plane without assigned characters. Its code points represent the weights that occur only
/// in expansions.
const FIRST_SPARE: char = '\u{d0000}';
/// The maximum number of cached foldings. It is small, because a folding of a full UCA collation has tens of thousands
/// of characters.
const MAX_CACHED: usize = 16;

/// The most recent foldings, by server, version and collation. The cache outlives tasks, because deriving one folding
/// can require reading 40,000 rows.
static CACHE: Mutex<Vec<(String, Option<Folding>)>> = Mutex::new(Vec::new());

/// The foldings of the collations that cascading keys use.
///
/// Invariant: a collation is examined once in a run, also if it turns out to have no folding.
#[derive(Default)]
pub(super) struct Foldings {
    /// `None` if no folding describes the collation.
    by_collation: BTreeMap<String, Option<Folding>>,
}

impl Foldings {
    pub(super) fn get(&self, collation: &str) -> Option<&Folding> {
        self.by_collation.get(collation)?.as_ref()
    }

    /// The collations of cascading keys that have not been examined yet.
    pub(super) fn missing(&self, tables: &Tables) -> BTreeSet<String> {
        let columns = tables.entries().values().flat_map(|entry| {
            let names = tables
                .scope()
                .unlogged_keys(&entry.shape)
                .flat_map(|key| &key.columns);
            names.filter_map(|name| entry.shape.column(name))
        });
        let collations = columns
            .filter(|column| column.r#type.name.ends_with("char"))
            .map(|column| &column.r#type.collation);
        collations
            .filter(|name| !self.by_collation.contains_key(*name))
            .cloned()
            .collect()
    }

    pub(super) async fn read(
        &mut self,
        connection: &mut Connection,
        scope: &Scope,
        collation: String,
    ) -> Result<()> {
        let mut folding = outline(&collation);
        if let Some(outline) = folding.take_if(|_| !collation.ends_with("_bin")) {
            folding = match complete(scope, connection, outline).await {
                Ok(folding) => folding,
                Err(error) if error.is_transient() || error.code().is_none() => return Err(error.into()),
                Err(error) => {
                    tracing::warn!(collation, %error, "cannot read a collation's weights, so its cascades cause reloads");
                    None
                }
            };
        }

        self.by_collation.insert(collation, folding);
        Ok(())
    }

    /// Decides which of the missing collations have a folding, without reading their characters from the server.
    pub(super) fn assume(&mut self, tables: &Tables) {
        for collation in self.missing(tables) {
            let folding = outline(&collation);
            self.by_collation.insert(collation, folding);
        }
    }
}

async fn complete(
    scope: &Scope,
    connection: &mut Connection,
    outline: Folding,
) -> Result<Option<Folding>, Error> {
    let cache = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    let key = format!(
        "{} {} {}",
        scope.settings.connection, scope.server.version, outline.name
    );
    if let Some((_, folding)) = cache().iter().find(|(other, _)| *other == key) {
        return Ok(folding.clone());
    }

    tracing::info!(
        collation = outline.name,
        "reading a collation's weights; the stream waits meanwhile"
    );
    let weights = read_weights(connection, &outline.name).await?;
    let folding = derive(outline, &weights);

    let mut cache = cache();
    cache.insert(0, (key, folding.clone()));
    cache.truncate(MAX_CACHED);
    Ok(folding)
}

/// A collation's name without its character set and its padding.
pub(super) fn family(collation: &str) -> String {
    collation
        .split_once('_')
        .unwrap_or_default()
        .1
        .replace("nopad_", "")
}

/// Whether a collation ignores trailing spaces.
pub(super) fn pads(collation: &str) -> bool {
    !collation.contains("_nopad_") && !collation.contains("_0900_")
}

/// Returns a folding with no characters filled in yet, or `None` if the collation cannot have a folding.
fn outline(collation: &str) -> Option<Folding> {
    let family = family(collation);
    let is_listed = FULL_UCA
        .iter()
        .chain(&SIMPLE)
        .chain(&[BASIC_UCA, "bin", "0900_bin"])
        .any(|name| *name == family);
    (is_listed || charset_of(collation) == "latin1").then(|| Folding {
        name: collation.to_owned(),
        pads: pads(collation),
        ..Folding::default()
    })
}

/// Reads the weights of the characters that can compare equal to other texts, in character order. Most of Unicode has
/// implicit weights, which encode the code point. A character with an implicit weight is read only if another
/// character's weight refers to it.
async fn read_weights(connection: &mut Connection, collation: &str) -> Result<Vec<(char, Box<[u8]>)>, Error> {
    const IS_EXPLICIT: &str = "CAST(CONV(HEX(LEFT(weight, 4)), 16, 10) AS UNSIGNED) & 0xff3fffff \
        <> (0xfb008000 | (code >> 15 << 16) | (code & 0x7fff))";
    // Without the full algorithm, all characters above U+FFFF have the same weight.
    let blocks = if FULL_UCA.contains(&family(collation).as_str()) {
        LISTED_BLOCKS.to_vec()
    } else {
        (0..=0x10).collect()
    };
    let mut weights = Vec::new();
    for block in blocks {
        // Stop before the surrogates, because after a surrogate MySQL returns null for valid characters too.
        let count = if block == 0xd { 2048 } else { 4096 };
        let code = |index: &str| format!("{block} * 4096 + {index}");
        weights.extend(query_weights(connection, collation, count, code, IS_EXPLICIT).await?);
    }

    let units = weights
        .iter()
        .flat_map(|(_, weight)| weight.windows(4).step_by(2));
    let named: BTreeSet<_> = units.filter_map(implicit_character).collect();
    let named: Vec<_> = named
        .into_iter()
        .map(|character| u32::from(character).to_string())
        .collect();
    if !named.is_empty() {
        let code = |index: &str| format!("CAST(ELT(1 + {index}, {}) AS UNSIGNED)", named.join(","));
        weights.extend(query_weights(connection, collation, named.len(), code, "TRUE").await?);
    }

    weights.sort_by_key(|(character, _)| *character);
    weights.dedup_by_key(|(character, _)| *character);
    Ok(weights)
}

/// The character that an implicit weight encodes.
fn implicit_character(weight: &[u8]) -> Option<char> {
    let &[IMPLICIT_WEIGHT, page, high @ 0x80..=0xff, low] = weight else {
        return None;
    };
    char::from_u32((u32::from(page & 0x3f) << 15) | u32::from(u16::from_be_bytes([high & 0x7f, low])))
}

/// Reads the weights of `count` code points, skipping those that the character set lacks or that fail `condition`.
/// `code` turns the SQL expression for an index into the expression for its code point. Each weight is followed by the
/// weight of an `a`, which keeps the server from trimming it.
async fn query_weights(
    connection: &mut Connection,
    collation: &str,
    count: usize,
    code: impl FnOnce(&str) -> String,
    condition: &str,
) -> Result<Vec<(char, Box<[u8]>)>, Error> {
    let [charset, name] = [charset_of(collation), collation].map(quote_identifier);
    let [high, low] = [count.div_ceil(64), 64]
        .map(|count| Vec::from_iter((0..count).map(|digit| format!("SELECT {digit} n"))).join(" UNION ALL "));
    let code = code("high.n * 64 + low.n");
    let character = format!("CONVERT(CHAR({code} USING utf32) USING {charset})");
    let sql = format!(
        "SELECT {code} code, WEIGHT_STRING(CONCAT({character}, 'a') COLLATE {name}) weight FROM ({high}) high, ({low}) low \
         WHERE HEX(CONVERT({character} USING utf32)) = LPAD(HEX({code}), 8, '0') HAVING {condition}"
    );

    let rows = connection.query(&sql).await?;
    let weights = rows.iter().filter_map(|row| {
        Some((
            char::from_u32(row.text(0)?.parse().ok()?)?,
            Box::from(row.cells().nth(1)??),
        ))
    });
    Ok(weights.collect())
}

/// Maps each character to the characters that represent its weights. Returns `None` if a printable ASCII character
/// would fold to anything but its lower case, because targets rely on that mapping.
fn derive(mut folding: Folding, weights: &[(char, Box<[u8]>)]) -> Option<Folding> {
    let family = family(&folding.name);
    let is_full = FULL_UCA.contains(&family.as_str());
    let is_uca = is_full || family == BASIC_UCA;
    let width = weights
        .iter()
        .find(|(character, _)| *character == 'a')
        .map(|(_, weight)| weight.len() / 2)
        .filter(|width| *width > 0)?;
    let weights = weights
        .iter()
        .map(|(character, weight)| (*character, &weight[..weight.len().saturating_sub(width)]));

    let is_printable = |character: char| matches!(character, ' '..='~');
    let preferred = weights
        .clone()
        .filter(|(character, _)| is_printable(*character) && !character.is_ascii_uppercase());
    let mut representatives = HashMap::new();
    for (character, weight) in preferred.chain(weights.clone()) {
        representatives.entry(weight).or_insert(character);
    }

    let mut spare = FIRST_SPARE..;
    for (character, mut weight) in weights {
        let mut folded = String::new();
        while let Some(&first) = weight.first() {
            let length = if is_uca && first == IMPLICIT_WEIGHT {
                2 * width
            } else {
                width
            };
            let unit = weight.split_off(..length.min(weight.len()))?;
            folded.push(
                *representatives
                    .entry(unit)
                    .or_insert_with(|| spare.next().unwrap_or_default()),
            );
        }

        if character > '\u{ffff}' && !is_full {
            folding.supplementary = folded;
        } else if folded.chars().ne([character]) {
            if is_printable(character) && folded.chars().ne([character.to_ascii_lowercase()]) {
                return None;
            }
            folding.characters.push(character);
            folding.replacements.push(folded);
        }
    }
    Some(folding)
}
