//! Compiles an annotated Avro schema into a generator. Types map to Connect as they do in Confluent's Avro converter.

use std::collections::HashMap;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use towpath_connect::data::logical;
use towpath_connect::{SchemaBuilder, SchemaRef, Type, Value};

use crate::annotations::{self, Annotations, PROPERTY};
use crate::generator::{Generator, MAX_RECORD_BYTES, Rule};
use crate::literal::{self, ENUM, UNION};

/// The maximum nesting depth. The limit also rejects recursive types, which Connect schemas cannot express.
const MAX_DEPTH: usize = 32;
/// The size limit of a compiled schema. Named types are expanded at every use, so a short schema can become huge.
const MAX_EXPANDED_BYTES: usize = 32 << 20;
/// The approximate size of a compiled type without its annotations.
const TYPE_BYTES: usize = 512;
const CONNECT_PACKAGE: &str = "org.apache.kafka.connect.data.";

/// The context that a type inherits from the enclosing type.
#[derive(Clone, Copy, Default)]
struct Scope<'a> {
    namespace: &'a str,
    depth: usize,
    is_optional: bool,
}

#[derive(Default)]
struct Compiler<'a> {
    /// Definitions by namespace and name.
    named: HashMap<(&'a str, &'a str), &'a Json>,
    /// The field names that lead to the current type. After an error, this is the path of the invalid field.
    path: Vec<&'a str>,
    expanded_bytes: usize,
    unused: Vec<String>,
}

/// Returns the generator, and the annotations that have no effect.
pub(crate) fn compile(avro: &Json) -> Result<(Generator, Vec<String>), String> {
    if avro["type"] != "record" {
        return Err("the schema must have the `type` `record`".to_owned());
    }
    let mut compiler = Compiler::default();
    match compiler.any(avro, Scope::default()) {
        Err(problem) if compiler.path.is_empty() => Err(problem),
        Err(problem) => Err(format!("in field \"{}\", {problem}", compiler.path.join("."))),
        Ok(generator) if generator.max_bytes() > MAX_RECORD_BYTES => Err(format!(
            "a record could take more than {} MB; reduce `length`, or the repetitions in `regex`",
            MAX_RECORD_BYTES >> 20
        )),
        Ok(generator) => Ok((generator, compiler.unused)),
    }
}

impl<'a> Scope<'a> {
    fn inner(self) -> Self {
        Self {
            depth: self.depth + 1,
            is_optional: false,
            ..self
        }
    }

    fn qualify(self, name: &'a str) -> (&'a str, &'a str) {
        name.rsplit_once('.').unwrap_or((self.namespace, name))
    }

    fn build(self, builder: SchemaBuilder) -> Result<SchemaRef, String> {
        builder
            .with_optional(self.is_optional)
            .build()
            .map_err(|error| error.to_string())
    }

    fn generator(self, builder: SchemaBuilder, rule: Rule) -> Result<Generator, String> {
        Ok(Generator {
            schema: self.build(builder)?,
            rule,
        })
    }
}

impl<'a> Compiler<'a> {
    fn any(&mut self, avro: &'a Json, scope: Scope<'a>) -> Result<Generator, String> {
        if scope.depth > MAX_DEPTH {
            return Err(format!(
                "types must not be recursive or nested more than {MAX_DEPTH} deep"
            ));
        }
        if let Json::Array(branches) = avro {
            return self.union(branches, scope);
        }

        let mut annotations = Annotations::from_type(avro)?;
        let generator = match type_name(avro) {
            "record" => self.record(avro, scope)?,
            "enum" => enumeration(&self.define(avro, scope)?.0, avro, scope)?,
            "fixed" => fixed(&self.define(avro, scope)?.0, avro, &mut annotations, scope)?,
            "array" => {
                let items = self.any(&avro["items"], scope.inner())?;
                let builder = SchemaBuilder::array(Arc::clone(&items.schema));
                scope.generator(builder, Rule::Array(annotations.length()?, Box::new(items)))?
            }
            "map" => self.map(avro, &mut annotations, scope)?,
            name => match self.named.get_key_value(&scope.qualify(name)) {
                Some((&(namespace, _), &definition)) => self.any(definition, Scope { namespace, ..scope })?,
                None => primitive(avro, &mut annotations, scope)?,
            },
        };
        self.finish(avro, generator, annotations)
    }

    fn finish(
        &mut self,
        avro: &Json,
        generator: Generator,
        mut annotations: Annotations,
    ) -> Result<Generator, String> {
        let generator = annotations.apply(generator)?;
        for name in annotations.unused() {
            self.report_unused(name);
        }
        // `format_as_time` is a ksql-datagen annotation. The Java connector ignores it too.
        if avro.get("format_as_time").is_some() {
            self.report_unused("format_as_time");
        }

        self.expanded_bytes += TYPE_BYTES
            + match &generator.rule {
                Rule::Options { values, max_bytes } => values.len() * max_bytes,
                _ => avro[PROPERTY].to_string().len(),
            };
        if self.expanded_bytes > MAX_EXPANDED_BYTES {
            return Err(format!(
                "the schema expands to more than {} MB; use fewer types or options",
                MAX_EXPANDED_BYTES >> 20
            ));
        }
        Ok(generator)
    }

    fn report_unused(&mut self, name: &str) {
        self.unused
            .push(format!("`{name}` of field \"{}\"", self.path.join(".")));
    }

    /// Registers a named type. Returns its full name and the scope of its parts.
    fn define(&mut self, avro: &'a Json, mut scope: Scope<'a>) -> Result<(String, Scope<'a>), String> {
        scope.namespace = avro["namespace"].as_str().unwrap_or(scope.namespace);
        let (namespace, name) = scope.qualify(avro["name"].as_str().ok_or("the type needs a `name`")?);
        self.named.insert((namespace, name), avro);
        let dot = if namespace.is_empty() { "" } else { "." };
        Ok((
            format!("{namespace}{dot}{name}"),
            Scope {
                namespace,
                ..scope.inner()
            },
        ))
    }

    fn record(&mut self, avro: &'a Json, scope: Scope<'a>) -> Result<Generator, String> {
        let (name, inner) = self.define(avro, scope)?;
        let mut builder = SchemaBuilder::new_struct().name(name);
        let mut fields = Vec::new();

        for field in avro["fields"]
            .as_array()
            .ok_or("a record needs a list of `fields`")?
        {
            let name = field["name"].as_str().ok_or("each field needs a `name`")?;
            self.path.push(name);
            let generator = self.any(&field["type"], inner)?;
            if field.get(PROPERTY).is_some() {
                self.report_unused(PROPERTY);
            }

            let with_default = with_default(&generator.schema, &field["default"]);
            if with_default.is_none() {
                self.report_unused("default");
            }
            builder = builder.field(
                name,
                with_default.unwrap_or_else(|| Arc::clone(&generator.schema)),
            );
            fields.push(generator);
            self.path.pop();
        }
        scope.generator(builder, Rule::Record(fields))
    }

    fn map(
        &mut self,
        avro: &'a Json,
        annotations: &mut Annotations,
        scope: Scope<'a>,
    ) -> Result<Generator, String> {
        let key_type = json!({ "type": "string", PROPERTY: annotations.take("keys") });
        let mut key_annotations = Annotations::from_type(&key_type)?;
        let keys = primitive(&key_type, &mut key_annotations, scope.inner())?;
        let keys = self.finish(&key_type, keys, key_annotations)?;
        let values = self.any(&avro["values"], scope.inner())?;
        let builder = SchemaBuilder::map(Arc::clone(&keys.schema), Arc::clone(&values.schema));
        scope.generator(
            builder,
            Rule::Map(annotations.length()?, Box::new([keys, values])),
        )
    }

    fn union(&mut self, branches: &'a [Json], scope: Scope<'a>) -> Result<Generator, String> {
        let types: Vec<&Json> = branches
            .iter()
            .filter(|branch| type_name(branch) != "null")
            .collect();
        let scope = Scope {
            is_optional: scope.is_optional || types.len() < branches.len(),
            ..scope.inner()
        };

        let present = match types[..] {
            [] => return Err("a union needs a type other than `null`".to_owned()),
            [only] => self.any(only, scope)?,
            _ => {
                let mut builder = SchemaBuilder::new_struct().name(UNION);
                let mut members = Vec::new();
                for branch in types {
                    let member = self.any(
                        branch,
                        Scope {
                            is_optional: true,
                            ..scope
                        },
                    )?;
                    let (_, name) = scope.qualify(branch["name"].as_str().unwrap_or(type_name(branch)));
                    builder = builder.field(name, Arc::clone(&member.schema));
                    members.push(member);
                }
                scope.generator(builder, Rule::Union(members))?
            }
        };

        if !scope.is_optional {
            return Ok(present);
        }
        let schema = Arc::clone(&present.schema);
        let null = Generator {
            schema: Arc::clone(&schema),
            rule: Rule::Options {
                values: vec![Value::Null],
                max_bytes: 0,
            },
        };
        Ok(Generator {
            schema,
            rule: Rule::Either(vec![null, present]),
        })
    }
}

fn type_name(avro: &Json) -> &str {
    avro.as_str().or(avro["type"].as_str()).unwrap_or_default()
}

/// Returns the schema with `default` added, or `None` if the default has the wrong type. Struct defaults also give
/// `None`: a struct value refers to its schema, so the schema cannot contain it.
fn with_default(schema: &SchemaRef, default: &Json) -> Option<SchemaRef> {
    if default.is_null() {
        return Some(Arc::clone(schema));
    }
    let default = literal::value(schema, default).filter(|_| schema.kind() != Type::Struct)?;
    SchemaBuilder::like(schema).default_value(default).build().ok()
}

fn primitive(avro: &Json, annotations: &mut Annotations, scope: Scope<'_>) -> Result<Generator, String> {
    let connect_name = avro["connect.name"].as_str();
    let plain = |kind| match connect_name.filter(|name| !name.starts_with(CONNECT_PACKAGE)) {
        Some(name) => SchemaBuilder::new(kind).name(name),
        None => SchemaBuilder::new(kind),
    };
    let number = match (type_name(avro), avro["logicalType"].as_str().or(connect_name)) {
        ("bytes" | "fixed", Some("decimal")) => decimal(avro)?,
        ("int", Some("date" | logical::DATE)) => logical::date(),
        ("int", Some("time-millis" | logical::TIME)) => logical::time(),
        ("long", Some("timestamp-millis" | logical::TIMESTAMP)) => logical::timestamp(),
        ("int", _) if avro["connect.type"] == "int8" => plain(Type::Int8),
        ("int", _) if avro["connect.type"] == "int16" => plain(Type::Int16),
        ("int", _) => plain(Type::Int32),
        ("long", _) => plain(Type::Int64),
        ("float", _) => plain(Type::Float32),
        ("double", _) => plain(Type::Float64),
        ("boolean", _) => return scope.generator(plain(Type::Boolean), annotations.odds()?),
        ("string", _) => return scope.generator(plain(Type::String), annotations.text()?),
        ("bytes", _) => return scope.generator(plain(Type::Bytes), Rule::Bytes(annotations.length()?)),
        ("null", _) => return Err("`null` must be in a union with another type".to_owned()),
        ("", _) => return Err("the name of a type is missing".to_owned()),
        (name, _) => {
            return Err(format!(
                "`{name}` is neither an Avro type nor a name defined earlier"
            ));
        }
    };

    let schema = scope.build(number)?;
    Ok(Generator {
        rule: annotations.number(&schema)?,
        schema,
    })
}

fn decimal(avro: &Json) -> Result<SchemaBuilder, String> {
    let digits = |json: &Json| u8::try_from(json.as_u64()?).ok();
    match (
        digits(&avro["precision"]),
        avro.get("scale").map_or(Some(0), digits),
    ) {
        (Some(precision @ 1..), Some(scale)) if scale <= precision => {
            Ok(logical::decimal(scale.into()).parameter(literal::PRECISION, precision.to_string()))
        }
        _ => {
            Err("a decimal needs a `precision` from 1 to 255, and a `scale` no greater than that".to_owned())
        }
    }
}

fn fixed(
    name: &str,
    avro: &Json,
    annotations: &mut Annotations,
    scope: Scope<'_>,
) -> Result<Generator, String> {
    if avro["logicalType"] == "decimal" {
        return primitive(avro, annotations, scope);
    }
    let size = avro["size"]
        .as_i64()
        .and_then(|size| usize::try_from(size).ok())
        .ok_or("`fixed` needs a `size`")?;
    let builder = SchemaBuilder::new(Type::Bytes)
        .name(name)
        .parameter("connect.fixed.size", size.to_string());
    scope.generator(builder, Rule::Bytes(size..size + 1))
}

fn enumeration(name: &str, avro: &Json, scope: Scope<'_>) -> Result<Generator, String> {
    let symbols = avro["symbols"].as_array().filter(|symbols| !symbols.is_empty());
    let mut builder = SchemaBuilder::new(Type::String).name(name).parameter(ENUM, name);
    for symbol in symbols
        .ok_or("an enum needs a list of `symbols`")?
        .iter()
        .filter_map(Json::as_str)
    {
        builder = builder.parameter(format!("{ENUM}.{symbol}"), symbol);
    }
    let schema = scope.build(builder)?;
    Ok(Generator {
        rule: annotations::options(&schema, &avro["symbols"])?,
        schema,
    })
}
