//! The tests of ordered copies that need no server.
#![cfg(test)]

mod adoption;
mod conditions;
mod seeded;
mod sink;
mod stream;
mod translation;
