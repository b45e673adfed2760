//! The predicate `Condition`.

use towpath_connect::{
    ConfigDef, ConfigKey, ConfigMap, ConfigWarning, ConnectRecord, ConnectorError, Predicate, Result,
};
use towpath_connector_kit::change_events::Placeholder;

use crate::context::{self, Context};
use crate::expression::{Expression, Options};
use crate::path::Input;

const CONDITION: &str = "condition";

#[derive(Debug)]
struct Condition {
    expression: Expression,
    placeholder: Option<Placeholder>,
}

pub(crate) fn config_def() -> ConfigDef {
    let condition = ConfigKey::string(CONDITION)
        .high()
        .doc("A CEL expression that is true for the records that match.");
    ConfigDef::new()
        .define(condition)
        .define(context::placeholder_key())
        .warn_with(|config| {
            let problem = config.get(CONDITION).and_then(|source| compile(source).err());
            Vec::from_iter(problem.map(|problem| ConfigWarning::blocking(CONDITION, problem)))
        })
}

fn compile(source: &str) -> Result<Expression, String> {
    Expression::compile(CONDITION, source, Options::default())
}

pub(crate) fn new(config: &ConfigMap) -> Result<Box<dyn Predicate>> {
    let expression = compile(config_def().parse(config)?.string(CONDITION));
    Ok(Box::new(Condition {
        expression: expression
            .map_err(|problem| ConnectorError::config(format!("`{CONDITION}`: {problem}")))?,
        placeholder: context::placeholder(config),
    }))
}

impl Predicate for Condition {
    fn test(&mut self, record: &ConnectRecord) -> Result<bool> {
        self.expression
            .test(Input::new(record, None), &Context::new(self.placeholder.as_ref()))
    }

    fn is_stateless(&self) -> bool {
        !self.expression.reads.is_volatile
    }
}
