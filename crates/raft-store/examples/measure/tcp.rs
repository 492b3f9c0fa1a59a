//! Loopback TCP transport for replicas in separate processes. A frame consists of a big-endian
//! length (4 bytes), a kind (1 byte) and the body. Each connection carries one call at a time.

use std::collections::HashMap;
use std::io;
use std::pin::Pin;

use parking_lot::Mutex;
use swarm_raft_store::{
    ChunkStream, Member, RaftRpc, Replica, StoreError, Transport, TransportError,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

const APPEND: u8 = 0;
const VOTE: u8 = 1;
const TRANSFER: u8 = 2;
const SNAPSHOT: u8 = 3;
const CHUNK: u8 = 4;
const END: u8 = 5;
const RESPONSE: u8 = 6;
const FAILURE: u8 = 7;
const PROBE: u8 = 8;

/// TCP transport with a pool of idle connections per address.
#[derive(Default)]
pub struct TcpTransport(Mutex<HashMap<String, Vec<TcpStream>>>);

async fn send(stream: &mut TcpStream, kind: u8, body: &[u8]) -> io::Result<()> {
    let mut frame = Vec::with_capacity(5 + body.len());
    frame.extend_from_slice(&u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes());
    frame.push(kind);
    frame.extend_from_slice(body);
    stream.write_all(&frame).await
}

async fn receive(stream: &mut TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut header = [0; 5];
    stream.read_exact(&mut header).await?;
    let [a, b, c, d, kind] = header;
    let mut body = vec![0; u32::from_be_bytes([a, b, c, d]) as usize];
    stream.read_exact(&mut body).await?;
    Ok((kind, body))
}

fn unreachable_error(target: &Member, error: &io::Error) -> TransportError {
    TransportError::Unreachable { addr: target.addr.clone(), reason: error.to_string() }
}

impl TcpTransport {
    async fn connection(&self, addr: &str) -> io::Result<TcpStream> {
        let idle = self.0.lock().get_mut(addr).and_then(Vec::pop);
        if let Some(stream) = idle {
            return Ok(stream);
        }
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    /// Reads the response and returns the connection to the pool.
    async fn read_response(
        &self,
        target: &Member,
        mut stream: TcpStream,
    ) -> Result<Vec<u8>, TransportError> {
        let response = receive(&mut stream).await.map_err(|e| unreachable_error(target, &e))?;
        let mut idle = self.0.lock();
        idle.entry(target.addr.clone()).or_default().push(stream);
        match response {
            (RESPONSE, body) => Ok(body),
            (_, text) => Err(TransportError::Failed {
                addr: target.addr.clone(),
                reason: String::from_utf8_lossy(&text).into_owned(),
            }),
        }
    }
}

type ResponseFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Vec<u8>, TransportError>> + Send + 'a>>;

impl Transport for TcpTransport {
    fn call<'a>(&'a self, target: &'a Member, rpc: RaftRpc, body: Vec<u8>) -> ResponseFuture<'a> {
        let kind = match rpc {
            RaftRpc::Append => APPEND,
            RaftRpc::Vote => VOTE,
            RaftRpc::TransferLeader => TRANSFER,
            RaftRpc::Probe => PROBE,
        };
        Box::pin(async move {
            let to_transport_error = |e: io::Error| unreachable_error(target, &e);
            let mut stream = self.connection(&target.addr).await.map_err(to_transport_error)?;
            send(&mut stream, kind, &body).await.map_err(to_transport_error)?;
            self.read_response(target, stream).await
        })
    }

    fn install_snapshot<'a>(
        &'a self,
        target: &'a Member,
        mut chunks: ChunkStream,
    ) -> ResponseFuture<'a> {
        Box::pin(async move {
            let to_transport_error = |e: io::Error| unreachable_error(target, &e);
            let mut stream = self.connection(&target.addr).await.map_err(to_transport_error)?;
            send(&mut stream, SNAPSHOT, &[]).await.map_err(to_transport_error)?;
            while let Some(chunk) = chunks.next().await {
                send(&mut stream, CHUNK, &chunk?).await.map_err(to_transport_error)?;
            }
            send(&mut stream, END, &[]).await.map_err(to_transport_error)?;
            self.read_response(target, stream).await
        })
    }
}

/// Accepts connections and serves RPCs from other members.
pub async fn serve(listener: TcpListener, replica: Replica) {
    while let Ok((stream, _)) = listener.accept().await {
        let replica = replica.clone();
        // The task exits when the client closes the connection.
        tokio::spawn(async move { serve_connection(stream, &replica).await });
    }
}

async fn serve_connection(mut stream: TcpStream, replica: &Replica) -> io::Result<()> {
    stream.set_nodelay(true)?;
    loop {
        let (kind, body) = receive(&mut stream).await?;
        let response = match kind {
            APPEND => replica.handle_rpc(RaftRpc::Append, &body).await,
            VOTE => replica.handle_rpc(RaftRpc::Vote, &body).await,
            TRANSFER => replica.handle_rpc(RaftRpc::TransferLeader, &body).await,
            PROBE => replica.handle_rpc(RaftRpc::Probe, &body).await,
            _ => receive_snapshot(&mut stream, replica).await?,
        };
        match response {
            Ok(body) => send(&mut stream, RESPONSE, &body).await?,
            Err(error) => send(&mut stream, FAILURE, error.to_string().as_bytes()).await?,
        }
    }
}

async fn receive_snapshot(
    stream: &mut TcpStream,
    replica: &Replica,
) -> io::Result<Result<Vec<u8>, StoreError>> {
    let (chunk_tx, chunk_rx) = tokio::sync::mpsc::channel(2);
    let read_chunks = async move {
        while let (CHUNK, chunk) = receive(stream).await? {
            // A closed receiver means that the handler has already produced its result.
            let _ = chunk_tx.send(Ok(chunk)).await;
        }
        io::Result::Ok(())
    };
    let handled = replica.handle_snapshot(Box::pin(ReceiverStream::new(chunk_rx)));
    let (read_result, handled) = tokio::join!(read_chunks, handled);
    read_result.map(|()| handled)
}
