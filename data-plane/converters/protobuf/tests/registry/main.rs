//! Integration tests for the converter against a real schema registry.

#![cfg(test)]

mod messages;
