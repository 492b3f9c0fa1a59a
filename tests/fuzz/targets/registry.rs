//! Fuzzes the registry client: a pull must terminate for any responses. The first input byte
//! selects the authentication method. The rest is one response per connection, separated by a byte
//! that is invalid in UTF-8.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use swarm_image::{PullOptions, RegistryAuth};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{generator, store};

/// Fixed port, so that responses can refer back to the server.
const PORT: u16 = 5000;
/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 22;
/// Maximum step of the paused clock. Tokio advances it whenever all tasks are idle, even during
/// network I/O, so short waits would otherwise trigger timeouts.
const TICK_INTERVAL: Duration = Duration::from_millis(20);
/// Separator between the head and the body of an HTTP message.
const HEADER_END: &[u8] = b"\r\n\r\n";

/// Checks one input, and panics on a violation.
pub fn check(input: &[u8]) {
    let Some((auth_kind, rest)) = input.split_first() else { return };
    let auth = match auth_kind % 3 {
        0 => None,
        1 => RegistryAuth::new("user", "password", ""),
        _ => RegistryAuth::new("", "", "token"),
    };

    let mut responses = responses(rest);
    store::with(async |store| {
        tokio::spawn(async {
            loop {
                tokio::time::sleep(TICK_INTERVAL).await;
            }
        });
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await.expect("port should be free");
        let name = format!("127.0.0.1:{PORT}/app:1");
        let options = PullOptions { auth, ..PullOptions::default() };
        tokio::select! {
            pulled = store.pull(&name, options, |_| ()) => pulled.map(drop),
            error = serve(&listener, &mut responses) => panic!(
                "failed to accept connection: {error}"),
        }
    });
}

/// Responses with the digests of their bodies. A response may reference the digests of later
/// responses, which are numbered from the end.
type Responses = VecDeque<(String, Vec<u8>)>;

fn responses(input: &[u8]) -> Responses {
    let mut responses = Responses::new();
    let mut digests = Vec::new();
    for response in input.split(|byte| *byte == generator::SEPARATOR).rev() {
        let response = generator::with_digests(response, &digests);
        let body = body_offset(&response).unwrap_or(response.len());
        let digest = generator::sha256_hex(&response[body..]);
        digests.push(digest.clone());
        responses.push_front((digest, response));
    }
    responses
}

fn body_offset(message: &[u8]) -> Option<usize> {
    message
        .windows(HEADER_END.len())
        .position(|bytes| bytes == HEADER_END)
        .map(|end| end + HEADER_END.len())
}

async fn serve(listener: &TcpListener, responses: &mut Responses) -> io::Error {
    loop {
        match listener.accept().await {
            // Ignore client disconnects.
            Ok((client, _)) => drop(respond(client, responses).await),
            Err(error) => return error,
        }
    }
}

/// Reads one request and sends the response with the requested digest, or else the next response.
/// TLS is not supported.
async fn respond(mut client: TcpStream, responses: &mut Responses) -> io::Result<()> {
    let mut request = Vec::new();
    while body_offset(&request).is_none() {
        if client.read_buf(&mut request).await? == 0 || request[0] == TLS_HANDSHAKE {
            return Ok(());
        }
    }

    // Layers are requested concurrently, in any order.
    let request = String::from_utf8_lossy(&request);
    let index = responses.iter().position(|(digest, _)| request.contains(digest.as_str()));
    let (_, response) = responses.remove(index.unwrap_or(0)).unwrap_or_default();
    client.write_all(&response).await
}
