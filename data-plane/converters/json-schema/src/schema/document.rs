//! The JSON documents that make up a schema, and `$ref` resolution among them. Only documents from the registry are
//! used. Nothing is fetched from elsewhere.

use std::collections::HashMap;

use serde_json::Value as Json;
use towpath_connect::{ConnectorError, Result};
use url::Url;

/// The base URI for a schema that declares none.
const DEFAULT_BASE_URI: &str = "mem://input/";

/// A schema and the schemas it references.
#[derive(Clone, Debug)]
pub(crate) struct Documents {
    /// Each document with its URI. The first one is the root schema.
    documents: Vec<(Url, Json)>,
    /// Subschemas that declare their own URI or an anchor. An anchor is stored as the URI's fragment.
    named: HashMap<Url, Position>,
}

/// The location of a subschema.
#[derive(Clone, Debug)]
struct Position {
    document: usize,
    /// The JSON pointer to the subschema.
    pointer: String,
}

/// A subschema within a document.
#[derive(Clone, Debug)]
pub(crate) struct Subschema<'d> {
    pub(crate) json: &'d Json,
    document: usize,
    /// The base URI for relative references.
    base: Url,
}

impl<'d> Subschema<'d> {
    pub(crate) fn base(&self) -> &Url {
        &self.base
    }

    /// Returns the location of `json`, which is a subschema of this one.
    pub(crate) fn part(&self, json: &'d Json) -> Self {
        Self {
            json,
            document: self.document,
            base: base_within(&self.base, json),
        }
    }
}

impl Documents {
    /// Parses a schema and the schemas it references, given as `(reference name, text)` pairs.
    ///
    /// # Errors
    /// `Data` if any of them is not valid JSON.
    pub(crate) fn parse<'t>(
        text: &str,
        references: impl Iterator<Item = (&'t str, &'t str)>,
    ) -> Result<Self> {
        let parse = |what: &str, text: &str| {
            serde_json::from_str::<Json>(text)
                .map_err(|cause| ConnectorError::data(format!("{what} is not valid JSON")).with_source(cause))
        };
        let root = parse("the JSON Schema", text)?;

        let nowhere = Url::parse(DEFAULT_BASE_URI)
            .map_err(|cause| ConnectorError::bug("no base address").with_source(cause))?;
        let base = base_within(&nowhere, &root);
        let mut documents = vec![(base.clone(), root)];
        for (name, text) in references {
            let document = parse(
                &format!("the JSON Schema that is referred to as \"{name}\""),
                text,
            )?;
            let address = base.join(name).map_err(|cause| {
                ConnectorError::data(format!("the name \"{name}\" of a reference is not a valid URI"))
                    .with_source(cause)
            })?;
            documents.push((address, document));
        }

        let mut named = HashMap::new();
        for (document, (base, json)) in documents.iter().enumerate() {
            let pointer = String::new();
            collect_named(json, base, &mut Position { document, pointer }, &mut named);
        }
        Ok(Self { documents, named })
    }

    pub(crate) fn root(&self) -> Subschema<'_> {
        let (base, json) = &self.documents[0];
        Subschema {
            json,
            document: 0,
            base: base.clone(),
        }
    }

    /// Returns the document with this URI.
    pub(crate) fn at(&self, address: &str) -> Option<&Json> {
        let mut address = Url::parse(address).ok()?;
        address.set_fragment(None);
        self.document(&address).map(|subschema| subschema.json)
    }

    /// Resolves `reference` relative to `subschema`.
    ///
    /// # Errors
    /// `Data` if no document contains the target.
    pub(crate) fn resolve(&self, subschema: &Subschema<'_>, reference: &str) -> Result<Subschema<'_>> {
        let found = match reference.strip_prefix('#') {
            Some(fragment) => self
                .whole(subschema.document)
                .and_then(|whole| self.within(whole, fragment)),
            None => self.by_address(subschema, reference),
        };
        found.ok_or_else(|| {
            ConnectorError::data(format!(
                "the JSON Schema refers to \"{reference}\", which is neither in it nor among its references in the \
                 registry: register that schema and name it as a reference, since nothing is fetched from elsewhere"
            ))
        })
    }

    fn by_address(&self, subschema: &Subschema<'_>, reference: &str) -> Option<Subschema<'_>> {
        let mut address = subschema.base.join(reference).ok()?;
        let fragment = address.fragment().unwrap_or_default().to_owned();
        address.set_fragment(None);
        let whole = self.document(&address).or_else(|| self.named(&address))?;
        self.within(whole, &fragment)
    }

    fn document(&self, address: &Url) -> Option<Subschema<'_>> {
        let document = self.documents.iter().position(|(own, _)| own == address)?;
        self.whole(document)
    }

    fn whole(&self, document: usize) -> Option<Subschema<'_>> {
        let (base, json) = self.documents.get(document)?;
        Some(Subschema {
            json,
            document,
            base: base.clone(),
        })
    }

    fn named(&self, address: &Url) -> Option<Subschema<'_>> {
        let Position { document, pointer } = self.named.get(address)?;
        let mut base = address.clone();
        base.set_fragment(None);
        Some(Subschema {
            json: self.documents.get(*document)?.1.pointer(pointer)?,
            document: *document,
            base,
        })
    }

    /// Resolves a URI fragment, which is either a JSON pointer or an anchor name.
    fn within<'d>(&'d self, whole: Subschema<'d>, fragment: &str) -> Option<Subschema<'d>> {
        let fragment = percent_encoding::percent_decode_str(fragment).decode_utf8_lossy();
        if fragment.is_empty() {
            return Some(whole);
        }
        if !fragment.starts_with('/') {
            return self.named(&with_anchor(&whole.base, &fragment));
        }
        // A `$defs` pointer also matches the older keyword `definitions`.
        let other = fragment
            .strip_prefix("/$defs/")
            .map(|path| format!("/definitions/{path}"));
        let found = whole
            .json
            .pointer(&fragment)
            .or_else(|| whole.json.pointer(&other?))?;
        Some(whole.part(found))
    }
}

fn text<'d>(json: &'d Json, name: &str) -> Option<&'d str> {
    json.get(name)?.as_str()
}

/// Returns the base URI inside a schema: its own `$id` if it declares one, otherwise `base`.
fn base_within(base: &Url, json: &Json) -> Url {
    let id = text(json, "$id").or_else(|| text(json, "id"));
    let own = id
        .filter(|id| !id.starts_with('#'))
        .and_then(|id| base.join(id).ok());
    own.map_or_else(
        || base.clone(),
        |mut own| {
            own.set_fragment(None);
            own
        },
    )
}

fn with_anchor(base: &Url, anchor: &str) -> Url {
    let mut address = base.clone();
    address.set_fragment(Some(anchor));
    address
}

/// Collects subschemas with a URI or an anchor. The JSON parser's depth limit bounds the recursion.
fn collect_named(json: &Json, outside: &Url, position: &mut Position, named: &mut HashMap<Url, Position>) {
    let base = base_within(outside, json);
    if base != *outside {
        named.entry(base.clone()).or_insert_with(|| position.clone());
    }

    let anchors = [
        text(json, "$anchor"),
        text(json, "$id").and_then(|id| id.strip_prefix('#')),
        text(json, "id").and_then(|id| id.strip_prefix('#')),
    ];
    for anchor in anchors.into_iter().flatten() {
        named
            .entry(with_anchor(&base, anchor))
            .or_insert_with(|| position.clone());
    }

    let length = position.pointer.len();
    let mut part = |name: &str, json: &Json| {
        if json.is_object() || json.is_array() {
            position.pointer.push('/');
            position
                .pointer
                .push_str(&name.replace('~', "~0").replace('/', "~1"));
            collect_named(json, &base, position, named);
            position.pointer.truncate(length);
        }
    };
    match json {
        Json::Object(members) => members.iter().for_each(|(name, json)| part(name, json)),
        Json::Array(elements) => {
            for (index, json) in elements.iter().enumerate() {
                part(&index.to_string(), json);
            }
        }
        _ => {}
    }
}
