//! Integration tests against a real search engine. They drive the sink as the runtime does: retry `put` until it
//! succeeds, then commit the written offsets.

#[cfg(test)]
mod conformance;
#[cfg(test)]
mod failures;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod outage;
#[cfg(test)]
mod secure;
#[cfg(test)]
mod validation;
#[cfg(test)]
mod writing;
