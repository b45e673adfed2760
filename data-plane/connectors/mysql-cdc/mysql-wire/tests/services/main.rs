//! Tests the client against MySQL and MariaDB, and against scripted servers for what those do not do on request.

#[cfg(test)]
mod charsets;
#[cfg(test)]
mod events;
#[cfg(test)]
mod logins;
#[cfg(test)]
mod queries;
#[cfg(test)]
mod scripted;
#[cfg(test)]
mod server;
#[cfg(test)]
mod streams;
