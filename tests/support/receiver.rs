//! Network servers that record what a node sends to them, such as container logs.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::{TimeVal, TimeValLike};
use parking_lot::Mutex;

use crate::cluster::Cluster;
use crate::wait::eventually;

/// Interval at which an idle server checks whether it was dropped.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Records the bytes that a server has received.
#[derive(Clone)]
pub struct Recorder(Weak<Mutex<Vec<u8>>>);

impl Recorder {
    /// Appends `data`. Returns `false` if the server has been dropped.
    pub fn record(&self, data: &[u8]) -> bool {
        let Some(received) = self.0.upgrade() else { return false };
        received.lock().extend_from_slice(data);
        true
    }

    /// Records a stream until it ends.
    pub fn record_stream(&self, mut stream: impl Read) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = stream.read(&mut buffer) {
            self.record(&buffer[..length]);
        }
    }

    /// Records HTTP requests with their headers, and accepts them.
    pub fn record_http(&self, stream: TcpStream) {
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        let mut length = 0;

        loop {
            let start = head.len();
            let Ok(1..) = reader.read_line(&mut head) else { return };
            if let Some(value) = head[start..].strip_prefix("content-length: ") {
                length = value.trim().parse().expect("invalid content length");
            }
            if head.ends_with("\r\n\r\n") {
                let mut body = vec![0; length];
                let Ok(()) = reader.read_exact(&mut body) else { return };
                self.record(&[std::mem::take(&mut head).into_bytes(), body].concat());
                let _ = reader.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            }
        }
    }
}

/// A server on the loopback interface of a node. It stops when dropped.
pub struct Receiver(Arc<Mutex<Vec<u8>>>);

impl Receiver {
    /// Calls `poll` repeatedly in a thread. It must not block for long.
    pub fn spawn(mut poll: impl FnMut(&Recorder) + Send + 'static) -> Self {
        let received = Arc::default();
        let recorder = Recorder(Arc::downgrade(&received));
        thread::spawn(move || {
            while recorder.record(&[]) {
                poll(&recorder);
            }
        });
        Self(received)
    }

    /// Listens on a TCP port, and calls `serve` in a thread for each connection.
    pub fn tcp(
        cluster: &Cluster,
        node: &str,
        port: u16,
        serve: impl Fn(&Recorder, TcpStream) + Clone + Send + 'static,
    ) -> Self {
        let bind = || TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("failed to bind");
        let listener = cluster.lab().run_in_netns(node, bind).expect("host should be up");

        // On Linux, the receive timeout also limits `accept`, so the thread notices a drop.
        let timeout = TimeVal::milliseconds(POLL_INTERVAL.subsec_millis().into());
        setsockopt(&listener, sockopt::ReceiveTimeout, &timeout)
            .expect("failed to configure listener");

        Self::spawn(move |recorder| match listener.accept() {
            Ok((stream, _)) => {
                // An accepted socket inherits the timeout of the listener.
                stream.set_read_timeout(None).expect("failed to configure connection");
                let recorder = recorder.clone();
                let serve = serve.clone();
                thread::spawn(move || serve(&recorder, stream));
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => panic!("failed to accept: {error}"),
        })
    }

    /// Listens on a UDP port.
    pub fn udp(cluster: &Cluster, node: &str, port: u16) -> Self {
        let bind = || UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).expect("failed to bind");
        let socket = cluster.lab().run_in_netns(node, bind).expect("host should be up");
        socket.set_read_timeout(Some(POLL_INTERVAL)).expect("failed to configure socket");
        let mut buffer = vec![0; 64 << 10];
        Self::spawn(move |recorder| {
            if let Ok(length) = socket.recv(&mut buffer) {
                recorder.record(&buffer[..length]);
            }
        })
    }

    /// Returns the received bytes as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock()).into_owned()
    }

    /// Waits until the received text contains all of `parts`, and returns it.
    pub fn wait_for(&self, parts: &[&str]) -> String {
        eventually(&format!("the receiver has {parts:?}"), || {
            let text = self.text();
            if parts.iter().all(|part| text.contains(part)) { Ok(text) } else { Err(text) }
        })
    }
}
