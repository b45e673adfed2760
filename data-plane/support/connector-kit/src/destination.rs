//! Identifies the server that a sink writes to, so that a repair recognizes a shared target behind two addresses.

use towpath_connect::Claim;

/// The result of a sink's claim probe. `container` is the schema or MySQL database of an unqualified table.
pub fn destination_claim(identity: Vec<String>, container: Option<&str>) -> Claim {
    let consequence = "a repair would delete the other sink's rows as extra";
    Claim::exclusive("destination", identity, "connection.url", consequence)
        .shared()
        .with_parts(Vec::from_iter(container.map(str::to_lowercase)))
}
