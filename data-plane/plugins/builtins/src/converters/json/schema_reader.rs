//! Parses schemas from JSON.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::{ConnectorError, NullDefaults, SchemaBuilder, SchemaRef, Type};
use towpath_json::{Cursor, Kind, ReadError};

use super::directed::Directed;

/// The maximum nesting depth of a schema. Parsing a value recurses to the same depth.
const MAX_DEPTH: usize = 200;

/// The maximum total number of struct fields in one default value.
const MAX_DEFAULT_FIELDS: usize = 10_000;

/// The maximum number of fields remembered per nesting level. `MAX_SHARED_BYTES` limits the text of each field.
const MAX_SHARED_FIELDS: usize = 256;
const MAX_SHARED_BYTES: usize = 4096;

const TYPE: &str = "type";
const ITEMS: &str = "items";
const KEYS: &str = "keys";
const VALUES: &str = "values";
const FIELDS: &str = "fields";
const FIELD: &str = "field";
const OPTIONAL: &str = "optional";
const NAME: &str = "name";
const VERSION: &str = "version";
const DOC: &str = "doc";
const PARAMETERS: &str = "parameters";
const DEFAULT: &str = "default";
const MEMBERS: [&str; 12] = [
    TYPE, ITEMS, KEYS, VALUES, FIELDS, FIELD, OPTIONAL, NAME, VERSION, DOC, PARAMETERS, DEFAULT,
];

type Read<T> = Result<T, ReadError>;

/// A field's name and schema.
type Field = (Arc<str>, SchemaRef);

/// A schema parser that lets schemas share their equal fields. Most fields of a change event are the same for all
/// tables.
#[derive(Debug)]
pub(super) struct SchemaParser {
    null_defaults: NullDefaults,
    /// The recent fields of the two outermost levels, by their text.
    fields: [HashMap<Box<str>, Field>; 2],
}

impl SchemaParser {
    pub(super) fn new(null_defaults: NullDefaults) -> Self {
        Self {
            null_defaults,
            fields: Default::default(),
        }
    }

    /// Reads a schema. Returns `None` for a JSON null.
    pub(super) fn read(&mut self, cursor: &mut Cursor<'_>) -> Read<Option<SchemaRef>> {
        read_nested(cursor, self, 0)
    }

    /// Reads a field of a struct at this depth.
    fn field(&mut self, cursor: &mut Cursor<'_>, depth: usize) -> Read<Field> {
        let nameless = || data("Struct schema's field name not specified properly");
        if cursor.kind()? != Kind::Object {
            return Err(nameless());
        }
        let start = cursor.position();
        let object = Object::read(cursor)?;
        let text = cursor.since(start);
        if let Some(field) = self.fields.get(depth).and_then(|fields| fields.get(text)) {
            return Ok(field.clone());
        }
        let field = (
            object.text(FIELD)?.ok_or_else(nameless)?,
            object.schema(self, depth + 1)?,
        );
        self.remember(depth, text, &field);
        Ok(field)
    }

    fn remember(&mut self, depth: usize, text: &str, field: &Field) {
        if let Some(fields) = self
            .fields
            .get_mut(depth)
            .filter(|_| text.len() <= MAX_SHARED_BYTES)
        {
            if fields.len() >= MAX_SHARED_FIELDS {
                fields.clear();
            }
            fields.insert(text.into(), field.clone());
        }
    }
}

fn read_nested(cursor: &mut Cursor<'_>, parser: &mut SchemaParser, depth: usize) -> Read<Option<SchemaRef>> {
    match cursor.kind()? {
        Kind::Null => {
            cursor.null()?;
            Ok(None)
        }
        Kind::Object => Object::read(cursor)?.schema(parser, depth).map(Some),
        _ => {
            cursor.skip()?;
            Err(data("Schema must contain 'type' field"))
        }
    }
}

/// A schema's JSON object, with a cursor at each known member.
struct Object<'a> {
    members: HashMap<&'static str, Cursor<'a>>,
}

impl<'a> Object<'a> {
    fn read(cursor: &mut Cursor<'a>) -> Read<Self> {
        let mut members = HashMap::new();
        cursor.object::<ReadError>(|cursor, name| {
            if let Some(&name) = MEMBERS.iter().find(|member| **member == name) {
                members.insert(name, cursor.clone());
            }
            Ok(cursor.skip()?)
        })?;
        Ok(Self { members })
    }

    /// Returns a member's JSON kind and a cursor at its value.
    fn get(&self, name: &str) -> Read<Option<(Kind, Cursor<'a>)>> {
        let Some(mut cursor) = self.members.get(name).cloned() else {
            return Ok(None);
        };
        Ok(Some((cursor.kind()?, cursor)))
    }

    /// Returns a string member. A member of any other kind is treated as missing.
    fn text(&self, name: &str) -> Read<Option<Arc<str>>> {
        match self.get(name)? {
            Some((Kind::String, mut cursor)) => Ok(Some(cursor.text()?.into())),
            _ => Ok(None),
        }
    }

    fn schema(&self, parser: &mut SchemaParser, depth: usize) -> Read<SchemaRef> {
        if depth >= MAX_DEPTH {
            return Err(data("the schema is nested too deep"));
        }
        self.finish(self.builder(parser, depth)?, parser.null_defaults)
    }

    /// Adds the attributes that all types have. This is a separate function to keep the recursive calls' stack frames
    /// small.
    fn finish(&self, builder: SchemaBuilder, null_defaults: NullDefaults) -> Read<SchemaRef> {
        let mut builder = builder.with_optional(self.is_true(OPTIONAL)?);
        if let Some(name) = self.text(NAME)? {
            builder = builder.name(name);
        }
        if let Some((Kind::Number, mut cursor)) = self.get(VERSION)? {
            let number = cursor.number()?;
            if number.is_integral() {
                builder = builder.version(number.low_int());
            }
        }
        if let Some(doc) = self.text(DOC)? {
            builder = builder.doc(doc);
        }
        builder = self.parameters(builder)?;
        self.default(builder.build()?, null_defaults)
    }

    fn is_true(&self, name: &str) -> Read<bool> {
        match self.get(name)? {
            Some((Kind::Boolean, mut cursor)) => Ok(cursor.boolean()?),
            _ => Ok(false),
        }
    }

    fn builder(&self, parser: &mut SchemaParser, depth: usize) -> Read<SchemaBuilder> {
        let kind = self
            .text(TYPE)?
            .ok_or_else(|| data("Schema must contain 'type' field"))?;
        Ok(SchemaBuilder::new(match kind.as_ref() {
            "boolean" => Type::Boolean,
            "int8" => Type::Int8,
            "int16" => Type::Int16,
            "int32" => Type::Int32,
            "int64" => Type::Int64,
            "float" => Type::Float32,
            "double" => Type::Float64,
            "bytes" => Type::Bytes,
            "string" => Type::String,
            "array" => return self.array(parser, depth),
            "map" => return self.map(parser, depth),
            "struct" => return self.structure(parser, depth),
            _ => return Err(data(format!("Unknown schema type: {kind}"))),
        }))
    }

    fn array(&self, parser: &mut SchemaParser, depth: usize) -> Read<SchemaBuilder> {
        let items = self
            .part(ITEMS, parser, depth)?
            .flatten()
            .ok_or_else(|| data("Array schema did not specify the element type"))?;
        Ok(SchemaBuilder::array(items))
    }

    fn map(&self, parser: &mut SchemaParser, depth: usize) -> Read<SchemaBuilder> {
        let missing = |what| data(format!("Map schema did not specify the {what} type"));
        let null = |what| data(format!("{what}Schema cannot be null."));
        if !self.members.contains_key(KEYS) {
            return Err(missing("key"));
        }
        if !self.members.contains_key(VALUES) {
            return Err(missing("value"));
        }
        let keys = self.part(KEYS, parser, depth)?.flatten();
        let values = self.part(VALUES, parser, depth)?.flatten();
        Ok(SchemaBuilder::map(
            keys.ok_or_else(|| null("key"))?,
            values.ok_or_else(|| null("value"))?,
        ))
    }

    /// Reads a nested schema. Returns `None` if the member is missing and `Some(None)` if it is null.
    fn part(&self, name: &str, parser: &mut SchemaParser, depth: usize) -> Read<Option<Option<SchemaRef>>> {
        match self.get(name)? {
            None => Ok(None),
            Some((_, mut cursor)) => Ok(Some(read_nested(&mut cursor, parser, depth + 1)?)),
        }
    }

    fn structure(&self, parser: &mut SchemaParser, depth: usize) -> Read<SchemaBuilder> {
        let Some((Kind::Array, mut cursor)) = self.get(FIELDS)? else {
            return Err(data("Struct schema's \"fields\" argument is not an array."));
        };
        let mut fields = Vec::new();
        cursor.array::<ReadError>(|cursor| {
            fields.push(parser.field(cursor, depth)?);
            Ok(())
        })?;
        Ok(fields
            .into_iter()
            .fold(SchemaBuilder::new_struct(), |builder, (name, schema)| {
                builder.field(name, schema)
            }))
    }

    fn parameters(&self, mut builder: SchemaBuilder) -> Read<SchemaBuilder> {
        let Some((Kind::Object, mut cursor)) = self.get(PARAMETERS)? else {
            return Ok(builder);
        };
        let mut parameters = Vec::new();
        cursor.object::<ReadError>(|cursor, name| {
            if cursor.kind()? != Kind::String {
                return Err(data("Schema parameters must have string values."));
            }
            let value: Arc<str> = cursor.text()?.into();
            parameters.push((Arc::<str>::from(name), value));
            Ok(())
        })?;
        for (name, value) in parameters {
            builder = builder.parameter(name, value);
        }
        Ok(builder)
    }

    /// Parses the default value using `schema`, which has no default yet, and returns a copy of the schema with that
    /// default.
    fn default(&self, schema: SchemaRef, null_defaults: NullDefaults) -> Read<SchemaRef> {
        let Some((_, cursor)) = self.get(DEFAULT)? else {
            return Ok(schema);
        };
        let mut cursor = cursor.with_room(MAX_DEFAULT_FIELDS);
        let default = Directed::new(&mut cursor, null_defaults).value(Some(&schema))?;
        if default.is_null() && schema.is_optional() {
            return Ok(schema);
        }
        Ok(SchemaBuilder::like(&schema).default_value(default).build()?)
    }
}

fn data(message: impl Into<String>) -> ReadError {
    ReadError::Data(ConnectorError::data(message))
}
