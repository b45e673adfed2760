//! Reads and validates the configurations of workers and connectors, and masks their secrets. Nothing is started here.

pub mod connector_file;
pub mod environment;
pub mod handling;
pub mod ordered_copy;
pub mod plugin_view;
pub mod secrets;
pub mod tenant;
pub mod validation;
pub mod worker_config;
pub mod written_files;
