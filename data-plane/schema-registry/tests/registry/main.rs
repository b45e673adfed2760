//! Converters' questions to schema registries: a real one, and a small one for what that lacks.

#[cfg(test)]
mod broken;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod lacking;
#[cfg(test)]
mod mock;
#[cfg(test)]
mod real;
#[cfg(test)]
mod redirects;
