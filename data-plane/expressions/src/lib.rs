//! The transform `Compute` and the predicate `Condition`, which evaluate expressions in CEL.
//!
//! The `cel` crate only parses. Its interpreter makes `2 == value.price` false for a decimal, and `value.id == '2'` for a
//! number, and its errors quote their operands. So `expression` compiles the syntax tree into one that borrows from the
//! record, and evaluates that with `operators` and `functions`.

mod compute;
mod condition;
mod context;
mod decimals;
mod expression;
mod fault;
mod functions;
mod operators;
mod path;
mod val;

use towpath_connect::{Plugin, PluginFactory};

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    let plugin = |class, config_def, factory| Plugin {
        class,
        aliases: &[],
        version: env!("CARGO_PKG_VERSION"),
        config_def,
        factory,
    };
    vec![
        plugin(
            "io.towpath.connect.transforms.Compute",
            compute::config_def,
            PluginFactory::Transform(compute::new),
        ),
        plugin(
            "io.towpath.connect.transforms.predicates.Condition",
            condition::config_def,
            PluginFactory::Predicate(condition::new),
        ),
    ]
}

#[cfg(test)]
mod tests;
