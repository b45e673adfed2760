//! Integration tests of the store as the server uses it, with real files and sockets.

#![cfg(test)]

mod damage;
mod election;
mod group;
mod handover;
mod killed;
mod long;
mod members;
mod restoring;
mod single;
mod slow_link;
mod support;
mod versions;
mod wiped;
