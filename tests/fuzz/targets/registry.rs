//! Whatever a registry answers, a pull ends. The first byte of the input says how the client logs in. What each connection gets
//! follows, with a byte between that is in no text.
#![no_main]

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use swarm_engine::image::{PullOptions, RegistryAuth};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

mod sketch;
mod store;

/// Answers name it, where they lead back.
const PORT: u16 = 5000;
/// What a connection with TLS begins with.
const TLS_HANDSHAKE: u8 = 22;
/// How far the clock goes on at once while all wait, be it for the network: else a moment would pass for a timeout.
const TICK: Duration = Duration::from_millis(20);
/// Between the head of a message and its body.
const HEADER_END: &[u8] = b"\r\n\r\n";

fuzz_target!(|input: &[u8]| {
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
                tokio::time::sleep(TICK).await;
            }
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, PORT)).await.expect("a free port");
        let name = format!("127.0.0.1:{PORT}/app:1");
        let options = PullOptions { auth, ..PullOptions::default() };
        tokio::select! {
            pulled = store.pull(&name, options, |_| ()) => pulled.map(drop),
            error = serve(&listener, &mut responses) => panic!("no connection: {error}"),
        }
    });
});

/// Messages with the digests of their bodies. Each may have the digests of those after it; the last one is the first of them.
type Responses = VecDeque<(String, Vec<u8>)>;

fn responses(input: &[u8]) -> Responses {
    let (mut responses, mut digests) = (Responses::new(), Vec::new());
    for response in input.split(|byte| *byte == sketch::END).rev() {
        let response = sketch::with_digests(response, &digests);
        let body = body_offset(&response).unwrap_or(response.len());
        let digest = sketch::sha256_hex(&response[body..]);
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
            // A client that is gone does not matter.
            Ok((client, _)) => drop(respond(client, responses).await),
            Err(error) => return error,
        }
    }
}

/// Reads one request, and gives what it asks for by its digest, or else the next answer. It speaks no TLS.
async fn respond(mut client: TcpStream, responses: &mut Responses) -> io::Result<()> {
    let mut request = Vec::new();
    while body_offset(&request).is_none() {
        if client.read_buf(&mut request).await? == 0 || request[0] == TLS_HANDSHAKE {
            return Ok(());
        }
    }
    // Layers are asked for at the same time, in any order.
    let request = String::from_utf8_lossy(&request);
    let index = responses.iter().position(|(digest, _)| request.contains(digest.as_str()));
    let (_, response) = responses.remove(index.unwrap_or(0)).unwrap_or_default();
    client.write_all(&response).await
}
