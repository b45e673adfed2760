//! The sinks against MinIO and Azurite, driven through the plugin traits. Python's libraries read the objects back.

#[cfg(test)]
mod configuration;
#[cfg(test)]
mod formats;
#[cfg(test)]
mod harness;
#[cfg(test)]
mod names;
#[cfg(test)]
mod relay;
#[cfg(test)]
mod repeats;
#[cfg(test)]
mod tolerance;
#[cfg(test)]
mod uploads;
