//! Tests the client against MySQL and MariaDB, and against scripted servers for what those do not do on request.

#![cfg(test)]

mod charsets;
mod events;
mod handshake;
mod logins;
mod queries;
mod server;
mod streams;
