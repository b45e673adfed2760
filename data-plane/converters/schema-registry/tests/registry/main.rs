//! Integration tests for registry lookups, against a real registry and against a mock for the features it lacks.

#[cfg(test)]
mod broken;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod mock;
#[cfg(test)]
mod mocked;
#[cfg(test)]
mod real;
#[cfg(test)]
mod redirects;
