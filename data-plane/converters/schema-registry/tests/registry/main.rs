//! Integration tests for registry lookups, against a real registry and against a mock for the features it lacks.

#![cfg(test)]

mod config_errors;
mod harness;
mod mock;
mod mocked;
mod real;
mod redirects;
