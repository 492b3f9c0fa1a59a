//! HTTPS clients, which request the routes through every node. They verify the certificate and
//! never retry.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use support::eventually;

use crate::report::Invariant;
use crate::run::Run;
use crate::timeline::Kind;

/// Each host responds with its name and its version.
pub const HOSTS: [&str; 2] = ["web.test", "shop.test"];
pub const CLIENTS: usize = 8;
/// Delay between the requests of a client, for about 25 requests per second in total.
const INTERVAL: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct HttpsClient {
    config: Arc<ClientConfig>,
}

impl HttpsClient {
    /// Trusts the cluster's CA, and waits until every node serves the routes.
    pub fn new(run: &Run) -> Self {
        let pem = eventually("the CA exists", || run.ctl("m1", "certificate ca"));
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap();
        let config = ClientConfig::builder_with_provider(
            rustls::crypto::aws_lc_rs::default_provider().into(),
        )
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
        let client = Self { config: Arc::new(config) };

        for node in run.nodes() {
            eventually("the routes are served", || client.probe(run, node));
        }
        client
    }

    /// Sends requests until the run ends.
    pub fn send_requests(&self, run: &Run, index: usize) {
        let host = HOSTS[index % HOSTS.len()];
        let nodes = run.nodes();
        while run.pause(INTERVAL.mul_f64(rand::random_range(0.5..1.5))) {
            let node = run.pick(&nodes, Kind::Https);
            // The timeline has recorded a failure.
            let _ = run.request(Kind::Https, node, || self.version(run, node, host));
        }
    }

    /// Checks that `node` serves all routes.
    pub fn probe(&self, run: &Run, node: &str) -> Result<(), String> {
        for host in HOSTS {
            self.version(run, node, host)?;
        }
        Ok(())
    }

    /// Returns the version that `host` serves through `node`.
    pub fn version(&self, run: &Run, node: &str, host: &'static str) -> Result<u32, String> {
        let address = SocketAddr::new(run.cluster.address(node).parse().unwrap(), 443);
        let response = self.exchange(address, host).map_err(|error| format!("{host}: {error}"))?;

        let invalid = || format!("{host}: {response:?}");
        if response.split(' ').nth(1) != Some("200") {
            return Err(invalid());
        }
        let (_, body) = response.split_once("\r\n\r\n").ok_or_else(invalid)?;
        let (name, version) = body.trim_end().split_once(' ').ok_or_else(invalid)?;

        if name != host {
            run.violate(Invariant::Availability, format!("{name} responded for {host} on {node}"));
        }
        version.parse().map_err(|_| invalid())
    }

    fn exchange(&self, address: SocketAddr, host: &'static str) -> io::Result<String> {
        let socket = TcpStream::connect_timeout(&address, TIMEOUT)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_nodelay(true)?;

        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        let session = ClientConnection::new(self.config.clone(), name).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, socket);

        stream.write_all(format!("GET / HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}
