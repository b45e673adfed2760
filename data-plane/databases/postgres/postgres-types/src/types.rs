//! PostgreSQL's types, and the cache that resolves an OID to a type.

use std::collections::{BTreeSet, HashMap};

use towpath_postgres_wire::{Connection, Error};

use crate::queries::{self, Attribute, TypeRow};

/// OIDs below this one belong to built-in objects.
const FIRST_USER_OID: u32 = 16_384;
/// The deepest nesting of domains and arrays that is resolved.
const MAX_DEPTH: u32 = 64;

#[derive(Clone, Debug)]
pub(crate) struct PgType {
    /// Zero if the type is not in the catalog.
    oid: u32,
    pub(crate) name: String,
    /// The type's schema, if that is not on the search path.
    pub(crate) hidden_in: Option<String>,
    pub(crate) class: Class,
    /// The dimensions that a domain over an array declares.
    pub(crate) dimensions: u16,
}

#[derive(Clone, Debug)]
pub(crate) enum Class {
    /// A built-in type or the base type of an extension. Its name identifies it.
    Base,
    Domain {
        base: Box<PgType>,
        modifier: i32,
    },
    Array {
        element: Box<PgType>,
        delimiter: u8,
    },
    Enum(Vec<String>),
    /// A composite type, a user's range type, or a dropped type that has no substitute.
    Other,
}

impl PgType {
    /// A base type, or an array of one if the name starts with `_`.
    pub(crate) fn from_name(name: &str) -> Self {
        let base = |name: &str| Self::new(name, Class::Base);
        let Some(element) = name.strip_prefix('_') else {
            return base(name);
        };
        let delimiter = if element == "box" { b';' } else { b',' };
        let element = Box::new(base(element));
        Self::new(name, Class::Array { element, delimiter })
    }

    fn new(name: &str, class: Class) -> Self {
        Self {
            oid: 0,
            name: name.to_owned(),
            hidden_in: None,
            class,
            dimensions: 0,
        }
    }

    /// The type below all domains.
    pub(crate) fn root(&self) -> &Self {
        match &self.class {
            Class::Domain { base, .. } => base.root(),
            _ => self,
        }
    }

    /// The element type of an array. `None` for `int2vector` and `oidvector`, which have a syntax of their own.
    pub(crate) fn element(&self) -> Option<&Self> {
        match &self.class {
            Class::Array { element, .. } if !matches!(self.name.as_str(), "int2vector" | "oidvector") => {
                Some(element)
            }
            _ => None,
        }
    }

    /// The OID and modifier of the base type below all domains and one array, and whether there is such an array.
    fn base(&self, modifier: i32) -> Option<((u32, i32), bool)> {
        match (&self.class, self.element()) {
            (Class::Domain { base, modifier }, _) => base.base(*modifier),
            (_, Some(element)) => {
                let (base, is_nested) = element.base(modifier)?;
                (!is_nested).then_some((base, true))
            }
            (Class::Base | Class::Array { .. }, None) => Some(((self.oid, modifier), false)),
            (Class::Enum(_) | Class::Other, None) => None,
        }
    }

    /// The name of a base type, and empty for other types, whose names users choose.
    pub(crate) fn base_name(&self) -> &str {
        match self.class {
            Class::Base => &self.name,
            _ => "",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct TypeCache {
    rows: HashMap<u32, TypeRow>,
    labels: HashMap<u32, Vec<String>>,
    /// The base types that stand in for types which were dropped before they could be loaded.
    substitutes: HashMap<u32, String>,
    /// How DDL spells base types, by OID and modifier.
    spellings: HashMap<(u32, i32), String>,
}

impl TypeCache {
    /// Loads the user-defined types of all columns, so that they stay known if they are dropped later.
    pub(crate) async fn preload(
        &mut self,
        connection: &mut Connection,
        sorts_labels: bool,
    ) -> Result<(), Error> {
        let used = queries::column_types(connection, FIRST_USER_OID).await?;
        self.load(connection, used, sorts_labels).await
    }

    /// Records a substitute for a type that the stream announces: its built-in base type if it has one, and otherwise
    /// `text`.
    pub(crate) fn announce(&mut self, oid: u32, schema: &str, name: &str) {
        let substitute = if schema.is_empty() { name } else { "text" };
        self.substitutes.insert(oid, substitute.to_owned());
    }

    /// Loads these types and the types that they are built from. The labels of enums are always reloaded.
    pub(crate) async fn load(
        &mut self,
        connection: &mut Connection,
        mut wanted: BTreeSet<u32>,
        sorts_labels: bool,
    ) -> Result<(), Error> {
        let mut enums = Vec::new();
        for _ in 0..MAX_DEPTH {
            let missing = wanted.iter().filter(|oid| !self.rows.contains_key(oid));
            let missing: Vec<u32> = missing.copied().collect();
            self.rows.extend(queries::types(connection, &missing).await?);

            let mut parts = BTreeSet::new();
            for oid in wanted {
                match self.rows.get(&oid) {
                    Some(row) if row.kind == b'e' => enums.push(oid),
                    Some(row) => parts.extend([row.base, row.element].into_iter().filter(|&oid| oid != 0)),
                    None => {}
                }
            }
            wanted = parts;
        }

        self.labels
            .extend(queries::labels(connection, &enums, sorts_labels).await?);
        Ok(())
    }

    /// Loads what [`declared`](Self::declared) needs for columns whose types are loaded.
    pub(crate) async fn load_spellings(
        &mut self,
        connection: &mut Connection,
        columns: &[&Attribute],
    ) -> Result<(), Error> {
        let missing = columns
            .iter()
            .filter_map(|column| Some(self.resolve(column.type_oid).base(column.modifier)?.0))
            .filter(|base| !self.spellings.contains_key(base))
            .collect();
        self.spellings
            .extend(queries::spellings(connection, &missing).await?);
        Ok(())
    }

    /// A type as DDL spells it, with domains replaced by their base types. `None` if it needs a user's definition, or
    /// if its spelling was not loaded.
    pub(crate) fn declared(&self, pg_type: &PgType, modifier: i32) -> Option<String> {
        let (base, is_array) = pg_type.base(modifier)?;
        let brackets = if is_array { "[]" } else { "" };
        Some(format!("{}{brackets}", self.spellings.get(&base)?))
    }

    pub(crate) fn resolve(&self, oid: u32) -> PgType {
        self.resolve_at(oid, 0)
    }

    fn resolve_at(&self, oid: u32, depth: u32) -> PgType {
        let Some(row) = self.rows.get(&oid).filter(|_| depth < MAX_DEPTH) else {
            let substitute = self.substitutes.get(&oid);
            return substitute.map_or_else(
                || PgType::new("unknown", Class::Other),
                |name| PgType::from_name(name),
            );
        };

        let part = |oid| Box::new(self.resolve_at(oid, depth + 1));
        let class = match row.kind {
            b'd' => Class::Domain {
                base: part(row.base),
                modifier: row.modifier,
            },
            b'e' => Class::Enum(self.labels.get(&oid).cloned().unwrap_or_default()),
            _ if row.element != 0 => Class::Array {
                element: part(row.element),
                delimiter: row.delimiter,
            },
            kind if kind == b'b' || oid < FIRST_USER_OID => Class::Base,
            _ => Class::Other,
        };

        PgType {
            oid,
            name: row.name.clone(),
            hidden_in: row.hidden_in.clone(),
            dimensions: match &class {
                Class::Domain { base, .. } => row.dimensions.max(base.dimensions),
                _ => 0,
            },
            class,
        }
    }
}
