//! Tests the connectors against real databases, through the plugin traits. Each test has its own database, so tests run
//! in parallel; tests that disrupt a server get their own server.

#[cfg(test)]
mod certificates;
#[cfg(test)]
mod conformance;
#[cfg(test)]
mod databases;
#[cfg(test)]
mod discovery;
#[cfg(test)]
mod fake_mysql;
#[cfg(test)]
mod late_rows;
#[cfg(test)]
mod logins;
#[cfg(test)]
mod mariadb;
#[cfg(test)]
mod mariadb_types;
#[cfg(test)]
mod outages;
#[cfg(test)]
mod pipeline;
#[cfg(test)]
mod postgres;
#[cfg(test)]
mod postgres_types;
#[cfg(test)]
mod properties;
#[cfg(test)]
mod queries;
#[cfg(test)]
mod sink_changes;
#[cfg(test)]
mod sink_configurations;
#[cfg(test)]
mod sink_errors;
#[cfg(test)]
mod sink_model;
#[cfg(test)]
mod sink_others;
#[cfg(test)]
mod sink_outages;
#[cfg(test)]
mod sink_postgres;
#[cfg(test)]
mod sink_rollback;
#[cfg(test)]
mod sink_values;
#[cfg(test)]
mod sinks;
#[cfg(test)]
mod sqlite;
#[cfg(test)]
mod streaming;
#[cfg(test)]
mod times;
#[cfg(test)]
mod tls;
#[cfg(test)]
mod validation;
