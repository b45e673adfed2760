//! Repository rules that the compiler cannot check: allowed dependencies and source file conventions. (`cfg(test)`
//! tells the lints that these modules are tests, including their helpers.)

#[cfg(test)]
mod dependencies;
#[cfg(test)]
mod readme;
#[cfg(test)]
mod sources;
#[cfg(test)]
mod workspace;
