//! Tests the client against real servers, and against scripted ones for what a real server does not do on request.

#[cfg(test)]
mod database;
#[cfg(test)]
mod logins;
#[cfg(test)]
mod queries;
#[cfg(test)]
mod replication;
#[cfg(test)]
mod scripted;
