//! Computes a document's embedded fields and their digests from joined rows. It sends no requests.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use sha2::{Digest, Sha256};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::{Constant, Embedding, Table};
use towpath_json::Text;
use towpath_search_client::kind::Kind;
use towpath_search_client::names::usable_id;

use crate::cluster::Object;
use crate::documents::{DIGESTS, Field, Fields, is_key, kind_of, stored_digests};
use crate::state::Index;

/// The maximum number of rows that one join may yield for a document. It is the default of
/// `index.mapping.nested_objects.limit`.
pub(super) const MAX_JOINED_ROWS: usize = 10_000;
/// The length of an embedded row's digest. The other entries of [`DIGESTS`] are longer, which tells them apart.
const DIGEST_CHARS: usize = 16;

/// The rows that one [`Step`] has found, by their join value. A *join value* has one encoded cell of canonical
/// text for each of the step's lookup columns.
pub(super) type Matches = HashMap<Vec<u8>, Vec<JoinedRow>>;

/// One embedded field of a root.
pub(crate) struct EmbeddedField {
    pub(crate) name: String,
    pub(super) steps: Vec<Arc<Step>>,
    /// The positions of the embedded columns in the last step's rows.
    columns: Vec<usize>,
    /// The field's mapping type, if a template has chosen it.
    template_type: Option<String>,
}

/// One join of an embedded field. Its rows have only the columns of `table`.
pub(super) struct Step {
    /// Distinguishes this step's digests from those of other steps and rules.
    pub(super) salt: u64,
    pub(super) table: Arc<Table>,
    pub(super) fields: Fields,
    /// The positions of the lookup columns in this step's rows: the join columns, and then those with constants.
    own: Vec<usize>,
    /// The positions of the join columns in the previous table's rows.
    outer: Vec<usize>,
    /// The values of the remaining lookup columns.
    constants: Vec<Constant>,
    /// What a row of the previous table must have to be joined.
    outer_tests: Vec<OuterTest>,
    /// The positions by which rows are sorted: the key's, or all in a keyless table.
    order: Vec<usize>,
}

struct OuterTest {
    position: usize,
    field: Field,
    constant: Constant,
}

pub(super) struct JoinedRow {
    pub(super) cells: Vec<u8>,
    key: u64,
    version: u64,
}

/// What a document needs in addition to its own row.
#[derive(Default)]
pub(crate) struct Embedded {
    /// The JSON of each embedded field.
    pub(crate) values: Vec<Vec<u8>>,
    digests: BTreeSet<u64>,
}

impl EmbeddedField {
    pub(crate) fn new(root: &Table, embedding: &Embedding, index: &Index) -> Self {
        let position = |table: &Table, id: u32| {
            let found = table.columns.iter().position(|column| column.id == id);
            found.expect("a rule is resolved together with its root's definition")
        };

        let mut salt = digest(0, &embedding.identity());
        let mut previous = root;
        let mut steps = Vec::new();
        for join in &embedding.joins {
            let table = join.table.as_ref().expect("a resolved join has a table");
            let mut fields = Fields::new(table);
            for field in &mut fields.0 {
                let path = format!("{}.{}", embedding.field, field.name);
                field.template_type = index.template_fields.get(&path).cloned();
            }
            let mut order: Vec<_> = table.key.iter().map(|id| position(table, *id)).collect();
            if order.is_empty() {
                order.extend(0..table.columns.len());
            }

            let outer_tests = join.outer_constants.iter().map(|constant| {
                let position = position(previous, constant.column);
                OuterTest {
                    position,
                    field: Fields::new(previous).0.swap_remove(position),
                    constant: constant.clone(),
                }
            });

            salt = salt.wrapping_add(1);
            steps.push(Arc::new(Step {
                salt,
                table: Arc::new(table.clone()),
                fields,
                own: join.lookup_columns().map(|id| position(table, id)).collect(),
                outer: join
                    .column_pairs()
                    .map(|(id, _)| position(previous, id))
                    .collect(),
                constants: join.constants.clone(),
                outer_tests: outer_tests.collect(),
                order,
            }));
            previous = table;
        }

        Self {
            name: embedding.field.clone(),
            steps,
            columns: embedding
                .columns
                .iter()
                .map(|id| position(previous, *id))
                .collect(),
            template_type: index.template_fields.get(&embedding.field).cloned(),
        }
    }

    /// Maps the embedded columns that no template maps. Returns `None` for a type without subfields.
    pub(crate) fn mapping(&self, unsigned_type: &str) -> Option<Json> {
        let own_type = self.template_type.as_deref().unwrap_or("object");
        let fields = self.columns.iter().map(|at| &self.last_step().fields.0[*at]);
        let unmapped = fields.filter(|field| field.template_type.is_none());
        let properties =
            Object::from_iter(unmapped.map(|field| (field.name.clone(), field.mapping(unsigned_type))));
        (matches!(own_type, "object" | "nested") && !properties.is_empty())
            .then(|| json!({ "type": own_type, "properties": properties }))
    }

    /// Adds this field to a root row's `embedded`, given each step's matches. Returns `None` if the field is too large.
    pub(super) fn embed(&self, root: &[u8], matches: &[Matches], embedded: &mut Embedded) -> Option<()> {
        let mut rows = vec![root];
        for (step, matches) in self.steps.iter().zip(matches) {
            let mut joined = Vec::new();
            for value in BTreeSet::from_iter(rows.iter().filter_map(|row| step.outer_value(row))) {
                embedded.digests.insert(step.join_digest(&value));
                for row in matches.get(&value).into_iter().flatten() {
                    embedded.digests.extend([row.key, row.version]);
                    joined.push(row.cells.as_slice());
                }
                if joined.len() > MAX_JOINED_ROWS {
                    return None;
                }
            }
            rows = joined;
        }

        rows.sort_by(|one, other| self.last_step().compare(one, other));
        embedded.values.push(self.to_json(&rows));
        Some(())
    }

    fn last_step(&self) -> &Step {
        self.steps.last().expect("a rule has at least one join")
    }

    fn to_json(&self, rows: &[&[u8]]) -> Vec<u8> {
        let mut out = Text::default();
        if !self.steps.iter().all(|step| step.is_unique()) {
            out.push_byte(b'[');
            for (count, row) in rows.iter().enumerate() {
                if count > 0 {
                    out.push_byte(b',');
                }
                self.write_object(&mut out, row);
            }
            out.push_byte(b']');
        } else if let Some(row) = rows.first() {
            self.write_object(&mut out, row);
        } else {
            out.push(b"null");
        }
        out.take()
    }

    fn write_object(&self, out: &mut Text, row: &[u8]) {
        for (count, &at) in self.columns.iter().enumerate() {
            let field = &self.last_step().fields.0[at];
            out.push_byte(if count == 0 { b'{' } else { b',' });
            out.string(&field.name);
            out.push_byte(b':');
            field.write(out, value_at(row, at));
        }
        out.push_byte(b'}');
    }
}

impl Step {
    pub(super) fn lookup_fields(&self) -> impl Iterator<Item = &Field> {
        self.own.iter().map(|at| &self.fields.0[*at])
    }

    pub(super) fn lookup_columns(&self) -> Vec<u32> {
        self.lookup_fields().map(|field| field.column).collect()
    }

    pub(super) fn is_by_key(&self) -> bool {
        is_key(&self.table, &self.lookup_columns())
    }

    /// Whether a join value matches at most one row.
    fn is_unique(&self) -> bool {
        let is_compared = |id: &u32| self.lookup_fields().any(|field| field.column == *id);
        !self.table.key.is_empty() && self.table.key.iter().all(is_compared)
    }

    /// The join value that a row of the previous table looks up, if any.
    pub(super) fn outer_value(&self, row: &[u8]) -> Option<Vec<u8>> {
        for test in &self.outer_tests {
            if *test.field.canonical(value_at(row, test.position)?) != *test.constant.value {
                return None;
            }
        }

        let columns = self.outer.iter().map(|at| value_at(row, *at));
        let constants = self.constants.iter().map(|constant| Some(&*constant.value));
        self.join_value(columns.chain(constants))
    }

    /// The join value by which one of this step's rows is found, if any.
    pub(super) fn own_value(&self, row: &[u8]) -> Option<Vec<u8>> {
        self.join_value(self.own.iter().map(|at| value_at(row, *at)))
    }

    /// Returns the key of the row with a join value, in a join by key.
    pub(super) fn key<'a>(&self, value: &'a [u8]) -> impl Iterator<Item = Cell<'a>> {
        self.table.key.iter().filter_map(move |id| {
            let part = self.lookup_fields().position(|field| field.column == *id)?;
            Cells::new(value).nth(part)
        })
    }

    /// Returns `None` if a part is null, which matches nothing.
    fn join_value<'a>(&self, parts: impl Iterator<Item = Option<&'a [u8]>>) -> Option<Vec<u8>> {
        let mut value = Vec::new();
        for (field, part) in self.lookup_fields().zip(parts) {
            Cell::Value(&field.canonical(part?)).write(&mut value);
        }
        Some(value)
    }

    /// Reduces a row with `fields` to this step's columns. They correspond by name, as when a document is read.
    pub(super) fn project(&self, fields: &Fields, row: &[u8]) -> Vec<u8> {
        let mut cells = Vec::new();
        for wanted in &self.fields.0 {
            let position = fields.0.iter().position(|field| field.name == wanted.name);
            Cell::from(position.and_then(|at| value_at(row, at))).write(&mut cells);
        }
        cells
    }

    pub(super) fn joined_row(&self, id: &str, cells: Vec<u8>) -> JoinedRow {
        let key = self.key_digest(id);
        JoinedRow {
            key,
            version: self.version_digest(key, &cells),
            cells,
        }
    }

    pub(super) fn key_digest(&self, id: &str) -> u64 {
        digest(self.salt, id.as_bytes())
    }

    /// Returns the digest of a join value. In a join by a key of one column, it equals the key digest, so documents
    /// store only one of the two.
    pub(super) fn join_digest(&self, value: &[u8]) -> u64 {
        let ([at], Some(value)) = (&self.own[..], value_at(value, 0)) else {
            return digest(!self.salt, value);
        };
        if !self.is_by_key() {
            return digest(!self.salt, value);
        }
        let text = String::from_utf8_lossy(value);
        self.key_digest(&usable_id(self.fields.0[*at].text(&text).into_owned()))
    }

    /// Hashes the values as documents spell them, which is the same for a streamed row and one that was read back.
    pub(super) fn version_digest(&self, key: u64, row: &[u8]) -> u64 {
        let mut text = Text::default();
        for (field, cell) in self.fields.0.iter().zip(Cells::new(row)) {
            field.write(&mut text, cell.value());
            text.push_byte(b',');
        }
        digest(key, text.as_bytes())
    }

    fn compare(&self, one: &[u8], other: &[u8]) -> Ordering {
        let mut orderings = self.order.iter().map(|&at| {
            let is_number = matches!(kind_of(self.fields.0[at].kind), Kind::Integer | Kind::Decimal);
            match (value_at(one, at), value_at(other, at)) {
                (Some(one), Some(other)) if is_number => compare_numbers(one, other),
                (one, other) => one.cmp(&other),
            }
        });
        orderings
            .find(|ordering| ordering.is_ne())
            .unwrap_or(Ordering::Equal)
    }
}

impl Embedded {
    pub(crate) fn digests(&self) -> impl Iterator<Item = String> {
        self.digests.iter().copied().map(term)
    }

    /// Returns the names of the fields in which a stored document differs.
    pub(super) fn differences(&self, fields: &[EmbeddedField], source: Option<&RawValue>) -> Vec<String> {
        let stored: HashMap<String, &RawValue> = source
            .and_then(|source| serde_json::from_str(source.get()).ok())
            .unwrap_or_default();
        let differing = fields.iter().zip(&self.values).filter(|(field, value)| {
            stored
                .get(&field.name)
                .is_none_or(|json| json.get().as_bytes() != value.as_slice())
        });
        let mut names: Vec<_> = differing.map(|(field, _)| field.name.clone()).collect();

        let digests = stored_digests(source)
            .into_iter()
            .filter(|digest| digest.len() == DIGEST_CHARS);
        if names.is_empty() && digests.ne(self.digests()) {
            names.push(DIGESTS.to_owned());
        }
        names
    }
}

/// Formats a digest for documents and queries.
pub(super) fn term(digest: u64) -> String {
    format!("{digest:0DIGEST_CHARS$x}")
}

/// Hashes bytes with a salt. 64 bits are enough, because a collision hides a change only if it occurs within one
/// document.
fn digest(salt: u64, bytes: &[u8]) -> u64 {
    let hash = Sha256::new_with_prefix(salt.to_be_bytes())
        .chain_update(bytes)
        .finalize();
    u64::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}

fn value_at(row: &[u8], at: usize) -> Option<&[u8]> {
    Cells::new(row).nth(at)?.value()
}

/// Compares decimal numbers of any length.
fn compare_numbers(one: &[u8], other: &[u8]) -> Ordering {
    let whole_digits = |number: &[u8]| number.iter().take_while(|byte| **byte != b'.').count();
    let magnitudes = (whole_digits(one), one).cmp(&(whole_digits(other), other));
    match (one.starts_with(b"-"), other.starts_with(b"-")) {
        (false, false) => magnitudes,
        (true, true) => magnitudes.reverse(),
        (true, false) => Ordering::Less,
        (false, true) => Ordering::Greater,
    }
}
