//! Parses JSON according to a Connect schema. As in Kafka Connect, a string in place of a number reads as 0, and
//! members without a matching field are ignored. Unlike in Kafka Connect, a number that is too large for its type is
//! rejected instead of being truncated to its low bits.

use towpath_connect::data::validate;
use towpath_connect::{ConnectorError, Map, NullDefaults, Schema, SchemaRef, Struct, Type, Value};
use towpath_json::{Cursor, Kind, ReadError, plain_type, read_scalar, schemaless};

type Read<T> = Result<T, ReadError>;

pub(super) struct Directed<'c, 'a> {
    cursor: &'c mut Cursor<'a>,
    null_defaults: NullDefaults,
    /// The number of non-null JSON values that were read as null. Such a result needs validation, because its schema
    /// may not allow null.
    unexpected_nulls: usize,
}

impl<'c, 'a> Directed<'c, 'a> {
    pub(super) fn new(cursor: &'c mut Cursor<'a>, null_defaults: NullDefaults) -> Self {
        Self {
            cursor,
            null_defaults,
            unexpected_nulls: 0,
        }
    }

    pub(super) fn has_unexpected_nulls(&self) -> bool {
        self.unexpected_nulls > 0
    }

    /// Reads the next value.
    pub(super) fn value(&mut self, schema: Option<&SchemaRef>) -> Read<Value> {
        let Some(schema) = schema else {
            return Ok(schemaless::read(self.cursor)?);
        };
        let kind = self.cursor.kind()?;
        self.value_of_kind(schema, kind)
    }

    /// Reads the next value, whose JSON kind is already known.
    pub(super) fn value_of_kind(&mut self, schema: &SchemaRef, kind: Kind) -> Read<Value> {
        if kind == Kind::Null {
            self.cursor.null()?;
            return self.null(schema);
        }
        if let Some(value) = read_scalar(self.cursor, schema, kind)? {
            self.unexpected_nulls += usize::from(value.is_null());
            return Ok(value);
        }
        match schema.kind() {
            Type::Array => self.array(schema, kind),
            Type::Map => self.map(schema, kind),
            _ => self.structure(schema, kind),
        }
    }

    /// Returns the value of a missing field. It has no null to keep, so it gets its default unless that is turned off.
    fn missing(&mut self, schema: &Schema) -> Read<Value> {
        match schema.default_value() {
            Some(default) if self.null_defaults != NullDefaults::Never => Ok(self.cursor.copy(default)?),
            _ => self.null(schema),
        }
    }

    fn null(&mut self, schema: &Schema) -> Read<Value> {
        match self.null_defaults.replacement(schema) {
            Some(default) => Ok(self.cursor.copy(default)?),
            _ if schema.is_optional() => Ok(Value::Null),
            _ => Err(data(format!(
                "Invalid null value for required {} field",
                schema.kind()
            ))),
        }
    }

    fn array(&mut self, schema: &Schema, kind: Kind) -> Read<Value> {
        let element_schema = schema.value_schema();
        let mut elements = Vec::new();
        let null_defaults = self.null_defaults;
        let mut unexpected_nulls = 0;
        let mut element = |cursor: &mut Cursor<'a>| {
            let mut inner = Directed::new(cursor, null_defaults);
            elements.push(inner.value(element_schema)?);
            unexpected_nulls += inner.unexpected_nulls;
            Ok(())
        };

        match kind {
            Kind::Array => self.cursor.array::<ReadError>(element)?,
            // Kafka Connect accepts an object's values as the elements of an array.
            Kind::Object => self.cursor.object::<ReadError>(|cursor, _| element(cursor))?,
            Kind::String | Kind::Number | Kind::Boolean | Kind::Null | Kind::Missing => {
                if kind != Kind::Missing {
                    self.cursor.skip()?;
                }
            }
        }

        self.unexpected_nulls += unexpected_nulls;
        Ok(Value::Array(elements))
    }

    fn map(&mut self, schema: &Schema, kind: Kind) -> Read<Value> {
        let by_name = schema.key_schema().is_none_or(|key| key.kind() == Type::String);
        match (by_name, kind) {
            (true, Kind::Object) => self.map_of_members(schema),
            (false, Kind::Array) => self.map_of_tuples(schema),
            (true, kind) => Err(data(format!(
                "Maps with string fields should be encoded as JSON objects, but found {}",
                kind.name()
            ))),
            (false, kind) => Err(data(format!(
                "Maps with non-string fields should be encoded as JSON array of tuples, but found {}",
                kind.name()
            ))),
        }
    }

    fn map_of_members(&mut self, schema: &Schema) -> Read<Value> {
        let mut entries = Vec::new();
        if self.cursor.open(b'}', 0)? {
            return Ok(Value::Map(Map::new()));
        }
        loop {
            let name = self.cursor.member_name_slice()?;
            entries.push((Value::String(name), self.value(schema.value_schema())?));
            if self.cursor.closed(b'}')? {
                return Ok(Value::Map(Map::from_entries(entries)));
            }
        }
    }

    fn map_of_tuples(&mut self, schema: &Schema) -> Read<Value> {
        let mut entries = Vec::new();
        if self.cursor.open(b']', 0)? {
            return Ok(Value::Map(Map::new()));
        }
        loop {
            entries.push(self.tuple(schema)?);
            if self.cursor.closed(b']')? {
                return Ok(Value::Map(Map::from_entries(entries)));
            }
        }
    }

    fn tuple(&mut self, schema: &Schema) -> Read<(Value, Value)> {
        let kind = self.cursor.kind()?;
        if kind != Kind::Array {
            return Err(data(format!(
                "Found invalid map entry instead of array tuple: {}",
                kind.name()
            )));
        }

        let mut length = 0;
        self.cursor
            .at(self.cursor.position())
            .array::<ReadError>(|cursor| {
                length += 1;
                Ok(cursor.skip()?)
            })?;
        if length != 2 {
            return Err(data(format!(
                "Found invalid map entry, expected length 2 but found :{length}"
            )));
        }

        self.cursor.open(b']', 0)?;
        let key = self.value(schema.key_schema())?;
        self.cursor.closed(b']')?;
        let value = self.value(schema.value_schema())?;
        self.cursor.closed(b']')?;
        Ok((key, value))
    }

    fn structure(&mut self, schema: &SchemaRef, kind: Kind) -> Read<Value> {
        if kind != Kind::Object {
            return Err(data(format!(
                "Structs should be encoded as JSON objects, but found {}",
                kind.name()
            )));
        }

        self.cursor.make_room(schema.fields().len())?;
        let start = self.cursor.position();
        let mut fields = FieldsFound::new(schema);
        if !self.cursor.open(b'}', 0)? {
            loop {
                match fields.next_member_field(self.cursor)? {
                    Some(index) => match self.plain_field(&schema.fields()[index].schema) {
                        Some(value) => fields.set_plain(index, value),
                        None => match self.field(schema, index) {
                            Ok(value) => fields.set(index, value),
                            Err(error) => {
                                return Err(self.earlier_error(start, &mut fields, index).unwrap_or(error));
                            }
                        },
                    },
                    None => self.cursor.skip()?,
                }
                if self.cursor.closed(b'}')? {
                    break;
                }
            }
        }

        fields.fill(schema.fields().len());
        for index in 0..fields.values.len() {
            if fields.is_missing(index) {
                fields.values[index] = self.missing(&schema.fields()[index].schema)?;
            }
        }

        Ok(Value::Struct(Struct::of(
            SchemaRef::clone(schema),
            fields.values,
        )?))
    }

    /// Finds an error in the unread fields before field `failed` of the object at `start`. Kafka Connect would report
    /// that earlier error, because it reads fields in the schema's order.
    #[cold]
    fn earlier_error(&self, start: usize, fields: &mut FieldsFound<'_>, failed: usize) -> Option<ReadError> {
        let schema = fields.schema;
        let mut cursor = self.cursor.at(start);
        let mut positions = vec![None; schema.fields().len()];
        let scanned = cursor.object(|cursor, name| {
            if let Some(field) = schema.field(&name) {
                positions[field.index] = Some(cursor.position());
            }
            cursor.skip()
        });
        scanned.ok()?;

        fields.fill(failed);
        (0..failed)
            .filter(|&index| fields.is_missing(index))
            .find_map(|index| {
                cursor = cursor.at(positions[index].unwrap_or(start));
                let mut reader = Directed::new(&mut cursor, self.null_defaults);
                match positions[index] {
                    Some(_) => reader.field_or_null(schema, index).err(),
                    None => reader.missing(&schema.fields()[index].schema).err(),
                }
            })
    }

    /// The fast path for a field that has no logical type and whose value needs no conversion.
    #[inline]
    fn plain_field(&mut self, schema: &Schema) -> Option<Value> {
        self.cursor.plain(plain_type(schema)?)
    }

    /// Reads a field that is present in the JSON, applying its default if the value is null.
    pub(super) fn field_or_null(&mut self, schema: &Schema, index: usize) -> Read<Value> {
        match self.field(schema, index)? {
            None => self.null(&schema.fields()[index].schema),
            Some(value) => Ok(value),
        }
    }

    /// Reads a field's value. Returns `None` for a JSON null that is treated as a missing field.
    fn field(&mut self, schema: &Schema, index: usize) -> Read<Option<Value>> {
        let field = &schema.fields()[index];
        let kind = self.cursor.kind()?;
        if kind == Kind::Null {
            self.cursor.null()?;
            let hides_default = field.schema.default_value().is_some()
                && field.schema.is_optional()
                && self.null_defaults.replacement(&field.schema).is_none();
            return Ok(hides_default.then_some(Value::Null));
        }
        let nulls_before = self.unexpected_nulls;
        let value = self.value_of_kind(&field.schema, kind)?;
        if self.unexpected_nulls > nulls_before {
            validate::named(&validate::Place::Field(&field.name), &field.schema, &value)?;
        }
        Ok(Some(value))
    }
}

/// The field values of a struct that have been read so far.
struct FieldsFound<'s> {
    schema: &'s Schema,
    /// Values by field index, up to the highest index read so far. Unread fields are null.
    values: Vec<Value>,
    /// The indexes of the fields that were read as null and are not missing, which is rare.
    null: Vec<usize>,
    /// The index of the field expected next. Members usually appear in field order.
    next: usize,
}

impl<'s> FieldsFound<'s> {
    fn new(schema: &'s Schema) -> Self {
        Self {
            schema,
            values: Vec::with_capacity(schema.fields().len()),
            null: Vec::new(),
            next: 0,
        }
    }

    /// Consumes the next member name and returns the index of the matching field, if there is one.
    fn next_member_field(&mut self, cursor: &mut Cursor<'_>) -> Read<Option<usize>> {
        let expected = self.schema.fields().get(self.next);
        let index = match expected {
            Some(field) if cursor.eat_member_name(&field.name) => self.next,
            _ => match self.schema.field(&cursor.member_name()?) {
                Some(field) => field.index,
                None => return Ok(None),
            },
        };
        self.next = index + 1;
        Ok(Some(index))
    }

    /// A faster [`FieldsFound::set`] for non-null values.
    #[inline]
    fn set_plain(&mut self, index: usize, value: Value) {
        if index == self.values.len() {
            self.values.push(value);
        } else {
            self.set(index, Some(value));
        }
    }

    fn set(&mut self, index: usize, value: Option<Value>) {
        if !self.null.is_empty() {
            self.null.retain(|&null| null != index);
        }
        if matches!(value, Some(Value::Null)) {
            self.null.push(index);
        }
        let value = value.unwrap_or_default();
        self.fill(index);
        match self.values.get_mut(index) {
            Some(before) => *before = value,
            None => self.values.push(value),
        }
    }

    /// Pads `values` with nulls for the fields that were skipped.
    fn fill(&mut self, length: usize) {
        while self.values.len() < length {
            self.values.push(Value::Null);
        }
    }

    fn is_missing(&self, index: usize) -> bool {
        self.values[index].is_null() && !self.null.contains(&index)
    }
}

fn data(message: String) -> ReadError {
    ReadError::Data(ConnectorError::data(message))
}
