//! Identifies the server that a sink writes to, so that a repair can detect two sinks that reach the same target
//! through different addresses.

use towpath_connect::Claim;

/// Builds the claim that a sink's claim probe returns. `container` is the schema or MySQL database of an unqualified
/// table.
pub fn destination_claim(identity: Vec<String>, container: Option<&str>) -> Claim {
    let consequence = "a repair would delete the other sink's rows as extra";
    Claim::exclusive("destination", identity, "connection.url", consequence)
        .shared()
        .with_parts(Vec::from_iter(container.map(str::to_lowercase)))
}
