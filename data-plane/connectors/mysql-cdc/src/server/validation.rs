//! The checks of the server and of the user that both formats need.

mod hosting;
pub(crate) mod privileges;
pub(crate) mod replica;
pub(crate) mod variables;
