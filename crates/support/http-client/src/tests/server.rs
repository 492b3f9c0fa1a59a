//! A loopback server that records its requests. Its two names make it two origins.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// Start of a recorded request whose client has presented a certificate.
pub const AUTHENTICATED: &str = "authenticated ";

/// Responds to `/STATUS/LOCATION` with that status and location, a challenge and the body `hello`.
#[derive(Clone)]
pub struct Server {
    pub port: u16,
    /// Base URL with the IP address.
    pub origin: String,
    /// Base URL with the name `localhost`.
    pub alias: String,
    requests: Arc<Mutex<Vec<String>>>,
    tls: Option<TlsAcceptor>,
}

impl Server {
    pub async fn start(tls: Option<ServerConfig>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let server = Self {
            port,
            origin: format!("{scheme}://127.0.0.1:{port}"),
            alias: format!("{scheme}://localhost:{port}"),
            requests: Arc::default(),
            tls: tls.map(|config| Arc::new(config).into()),
        };

        let shared = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(shared.clone().accept(stream));
            }
        });
        server
    }

    /// Returns for each request so far whether it contains `text`.
    pub fn received(&self, text: &str) -> Vec<bool> {
        self.requests.lock().iter().map(|request| request.contains(text)).collect()
    }

    async fn accept(self, stream: TcpStream) -> io::Result<()> {
        let Some(tls) = &self.tls else { return self.serve(stream, "").await };

        let stream = tls.accept(stream).await?;
        let has_certificate = stream.get_ref().1.peer_certificates().is_some();
        self.serve(stream, if has_certificate { AUTHENTICATED } else { "" }).await
    }

    async fn serve(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        prefix: &str,
    ) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut request = String::new();
            while stream.read_line(&mut request).await? > 2 {}
            if request.is_empty() {
                break Ok(());
            }

            let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
            let length = length.map_or(0, |length| length.parse().unwrap());
            (&mut stream).take(length).read_to_string(&mut request).await?;
            self.requests.lock().push(format!("{prefix}{request}"));

            stream.write_all(respond(&request).as_bytes()).await?;
            stream.flush().await?;
        }
    }
}

fn respond(request: &str) -> String {
    // A request to a proxy has an absolute URL.
    let target = request.split(' ').nth(1).unwrap().trim_start_matches("http://");
    let (_, path) = target.split_once('/').unwrap();
    let (status, location) = path.split_once('/').unwrap_or((path, "/"));
    format!(
        "HTTP/1.1 {status} X\r\nlocation: {location}\r\nwww-authenticate: Basic\r\n\
         content-length: 5\r\n\r\nhello"
    )
}
