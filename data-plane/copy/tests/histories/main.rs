//! The tests of ordered copies that need no server.
#![cfg(test)]

mod model;
mod seeded;
mod sink;
mod stream;
mod translation;
