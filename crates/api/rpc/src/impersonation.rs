//! Client impersonation for engine requests that a manager forwards to a node. The request is
//! limited to the permissions of the original client.

use std::net::SocketAddr;

use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

/// Metadata key that carries the client ID and source address.
const HEADER: &str = "swarm-client";

/// Identity of the client on behalf of which a request is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Impersonation {
    pub client_id: String,
    pub source_addr: Option<SocketAddr>,
}

impl Impersonation {
    /// Adds the client identity to the metadata of `request`.
    pub fn apply<T>(&self, request: &mut Request<T>) -> Result<(), Status> {
        let source_addr =
            self.source_addr.map(|source_addr| source_addr.to_string()).unwrap_or_default();
        let value = MetadataValue::try_from(format!("{} {source_addr}", self.client_id))
            .map_err(|_| Status::internal("client ID is not a valid header value"))?;
        request.metadata_mut().insert(HEADER, value);
        Ok(())
    }

    /// Extracts the client identity from `request`. Returns `None` for a manager's own request.
    pub fn from_request<T>(request: &Request<T>) -> Option<Self> {
        // A malformed header yields an empty client ID, which matches no client, so the request is
        // denied.
        let text = request.metadata().get(HEADER)?.to_str().unwrap_or_default();
        let (id, source_addr) = text.split_once(' ').unwrap_or((text, ""));
        Some(Self { client_id: id.to_owned(), source_addr: source_addr.parse().ok() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_through_metadata() {
        let mut request = Request::new(());
        assert_eq!(Impersonation::from_request(&request), None);
        for source_addr in [None, "[2001:db8::1]:99".parse().ok()] {
            let client = Impersonation { client_id: "c1".into(), source_addr };
            client.apply(&mut request).unwrap();
            assert_eq!(Impersonation::from_request(&request), Some(client));
        }
        let client = Impersonation { client_id: "a\nb".into(), source_addr: None };
        assert!(client.apply(&mut request).is_err());
    }
}
