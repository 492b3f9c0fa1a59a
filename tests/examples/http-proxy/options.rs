//! Command-line arguments, which select the cases, the peers and the duration.

use crate::peer::Peer;

const DEFAULT_SECONDS: u32 = 5;
const CASES: [&str; 8] =
    ["memory", "http1", "http1-tls", "http2", "http2-tls", "sign-in", "route-change", "wake"];

/// Protocol between the load generator and a proxy. The backend always receives HTTP/1.1.
#[derive(Clone, Copy)]
pub struct Protocol {
    pub name: &'static str,
    pub http2: bool,
    pub tls: bool,
}

impl Protocol {
    pub const HTTP1: Self = Self { name: "http1", http2: false, tls: false };
    pub const HTTP2_TLS: Self = Self { name: "http2-tls", http2: true, tls: true };
    pub const ALL: [Self; 4] = [
        Self::HTTP1,
        Self { name: "http1-tls", http2: false, tls: true },
        Self { name: "http2", http2: true, tls: false },
        Self::HTTP2_TLS,
    ];
}

pub struct Options {
    /// Path of the nginx image archive.
    pub archive: String,
    /// Duration of one measurement.
    pub seconds: u32,
    cases: Vec<String>,
    peers: Vec<Peer>,
}

impl Options {
    /// Parses `ARCHIVE [SECONDS] [CASE…] [PEER…]`. All cases or peers are selected if none is
    /// named.
    pub fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let archive = args.next().ok_or("usage: http-proxy ARCHIVE [SECONDS] [CASE…] [PEER…]")?;
        let mut options =
            Self { archive, seconds: DEFAULT_SECONDS, cases: Vec::new(), peers: Vec::new() };
        for arg in args {
            if let Ok(seconds @ 1..) = arg.parse::<u32>() {
                options.seconds = seconds;
            } else if let Some(peer) = Peer::ALL.into_iter().find(|peer| peer.name() == arg) {
                options.peers.push(peer);
            } else if CASES.contains(&arg.as_str()) {
                options.cases.push(arg);
            } else {
                let (cases, peers) = (CASES.join(", "), Peer::ALL.map(Peer::name).join(", "));
                let expected = format!("seconds, a case ({cases}) or a peer ({peers})");
                return Err(format!("invalid argument {arg:?}: expected {expected}"));
            }
        }
        Ok(options)
    }

    pub fn includes(&self, case: &str) -> bool {
        self.cases.is_empty() || self.cases.iter().any(|selected| selected == case)
    }

    pub fn peers(&self) -> Vec<Peer> {
        if self.peers.is_empty() { Peer::ALL.to_vec() } else { self.peers.clone() }
    }
}
