//! Repository rules that the compiler cannot check: allowed dependencies and source file conventions.

#![cfg(test)]

mod dependencies;
mod formats;
mod layout;
mod readme;
mod sources;
mod workspace;
