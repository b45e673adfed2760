//! The sink against HTTP servers that the tests start, driven through the plugin traits.

#[cfg(test)]
mod configuration;
#[cfg(test)]
mod failures;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod requests;
#[cfg(test)]
mod tls;
