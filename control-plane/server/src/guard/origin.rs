//! Determines the original client of a request. Nodes and workers forward requests and identify the client in headers.
//! Those headers are trusted only from an authorized sender, and are rewritten here so that all later code can rely on
//! them.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use towpath_transport::{Connection, Subject};

use super::rule::{Port, RequestedAction};
use crate::hop::{CALLER, FORWARDED, SCHEME};

/// The name in the client's certificate.
const SUBJECT: HeaderName = HeaderName::from_static("towpath-subject");

#[derive(Debug)]
pub(super) struct Origin {
    pub(super) address: IpAddr,
    pub(super) subject: Option<Subject>,
    /// Whether the direct connection to this node uses TLS.
    pub(super) is_tls: bool,
    pub(super) is_forwarded: bool,
}

impl Origin {
    pub(super) fn establish(
        port: Port,
        asked: &RequestedAction,
        connection: &Connection,
        headers: &mut HeaderMap,
    ) -> Self {
        let is_node = matches!(connection.subject, Some(Subject::Node(_)));
        let is_worker = matches!(connection.subject, Some(Subject::Worker(_)));
        // Without TLS, nodes and workers are indistinguishable from clients.
        let may_be = |is_proven: bool| port == Port::Grpc && (is_proven || !connection.is_tls);
        let is_forwarded = may_be(is_node) && headers.contains_key(FORWARDED);
        let is_relayed = is_forwarded || (may_be(is_worker) && asked.is_for_rest_port);
        let stated = |name| headers.get(name).filter(|_| is_relayed)?.to_str().ok();

        let subject = if is_relayed {
            // Accept a client's identity only from a node, because a worker runs third-party code.
            let name = stated(SUBJECT).filter(|_| is_node);
            name.map(|name| Subject::from_name(&percent_decode_str(name).decode_utf8_lossy()))
        } else {
            connection.subject.clone()
        };
        let address = stated(CALLER).and_then(|address| address.parse().ok());
        let is_https = if is_relayed {
            stated(SCHEME) == Some("https")
        } else {
            connection.is_tls
        };

        let origin = Self {
            address: address.unwrap_or(connection.address),
            subject,
            is_tls: connection.is_tls,
            is_forwarded,
        };

        headers.insert(
            SCHEME,
            HeaderValue::from_static(if is_https { "https" } else { "http" }),
        );
        origin.write_to(headers);
        origin
    }

    fn write_to(&self, headers: &mut HeaderMap) {
        let value = |text: String| HeaderValue::try_from(text).expect("the text is printable ASCII");
        headers.insert(CALLER, value(self.address.to_string()));
        headers.remove(SUBJECT);
        if let Some(subject) = &self.subject {
            headers.insert(
                SUBJECT,
                value(utf8_percent_encode(&subject.to_string(), NON_ALPHANUMERIC).to_string()),
            );
        }
        if !self.is_forwarded {
            headers.remove(FORWARDED);
        }
    }
}
