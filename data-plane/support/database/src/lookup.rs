//! Classifies failed host name lookups.

/// The glibc and musl messages for a transient DNS failure.
const TRANSIENT_LOOKUP_ERRORS: [&str; 2] = ["Temporary failure in name resolution", "Try again"];

/// Whether a host name lookup failed permanently. The standard library has no error code for this, so the message is
/// matched.
pub fn is_unknown_host(error: &(dyn std::error::Error + 'static)) -> bool {
    let words = std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string);
    words
        .filter_map(|words| {
            Some(
                words
                    .split_once("failed to lookup address information: ")?
                    .1
                    .to_owned(),
            )
        })
        .any(|why| {
            !TRANSIENT_LOOKUP_ERRORS
                .iter()
                .any(|passing| why.contains(passing))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn unknown_host_error_of_the_system_resolver_is_recognized() {
        let cause = tokio::net::lookup_host("no-such-host.invalid:1")
            .await
            .err()
            .unwrap();
        let words = cause.to_string();
        // Accept a transient failure too, which the resolver reports if there is no network.
        let is_transient = TRANSIENT_LOOKUP_ERRORS
            .iter()
            .any(|passing| words.contains(passing));
        assert_eq!(is_unknown_host(&cause), !is_transient, "{words}");
    }
}
