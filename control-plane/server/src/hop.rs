//! The path prefix, headers and markers with which nodes and workers pass a request on to the leader.

use http::HeaderName;

/// The path prefix under which a node serves its REST API to other nodes, on its gRPC port.
pub(crate) const REST_PREFIX: &str = "/towpath.v1.Rest";

/// Marks a request that another node has forwarded. The guard removes it from all other requests.
pub(crate) const FORWARDED: HeaderName = HeaderName::from_static("towpath-forwarded");

/// A response header (or gRPC metadata key) meaning that the node did nothing because it is not the leader.
pub(crate) const NOT_LEADER_HEADER: &str = "towpath-not-led";

/// A response extension that marks a response relayed from another node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ByLeader;

/// The client's address.
pub(crate) const CALLER: HeaderName = HeaderName::from_static("towpath-caller");

/// The scheme with which the client connected: `http` or `https`.
pub(crate) const SCHEME: HeaderName = HeaderName::from_static("towpath-scheme");
