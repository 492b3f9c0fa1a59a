//! Batched UDP I/O using `recvmmsg` and `sendmmsg`. System call overhead is a large part of the
//! cost of a small response.

use std::cell::RefCell;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Maximum number of queries received per batch. Batching adds less than 0.1 ms of latency, and a
/// client with several pending queries is woken only once.
pub(super) const BATCH_SIZE: usize = 32;

/// Maximum UDP query size in bytes. Larger queries are truncated and then rejected as malformed.
const MAX_QUERY_SIZE: usize = 4096;

thread_local! {
    /// Receive buffers. Allocated per thread rather than per container, because the number of
    /// containers can be large.
    static BUFFERS: RefCell<Vec<u8>> = RefCell::new(vec![0; BATCH_SIZE * MAX_QUERY_SIZE]);
}

/// Waits for queries and calls `on_query` with each query and its client address.
pub(super) async fn receive(
    socket: &UdpSocket,
    mut on_query: impl FnMut(&[u8], SocketAddr),
) -> io::Result<()> {
    let read = || BUFFERS.with_borrow_mut(|buffers| receive_batch(socket, buffers, &mut on_query));
    socket.async_io(Interest::READABLE, read).await
}

fn receive_batch(
    socket: &UdpSocket,
    buffers: &mut [u8],
    on_query: &mut impl FnMut(&[u8], SocketAddr),
) -> io::Result<()> {
    let (buffers, _) = buffers.as_chunks_mut::<MAX_QUERY_SIZE>();
    let mut slices: Vec<_> = buffers.iter_mut().map(|buffer| [IoSliceMut::new(buffer)]).collect();
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(slices.len(), None);
    let flags = MsgFlags::MSG_DONTWAIT;
    let messages = recvmmsg(socket.as_raw_fd(), &mut headers, slices.iter_mut(), flags, None)?;

    // The messages borrow the buffers, so copy their sizes and addresses before reading the
    // queries.
    let messages: Vec<_> = messages.map(|query| (query.bytes, query.address)).collect();
    for (buffer, (size, client)) in buffers.iter().zip(messages) {
        if let Some(client) = client.and_then(to_socket_addr) {
            on_query(&buffer[..size], client);
        }
    }
    Ok(())
}

fn to_socket_addr(storage: SockaddrStorage) -> Option<SocketAddr> {
    let v4 = storage.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
    v4.or_else(|| storage.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}

/// Sends multiple responses in a single system call and returns the number sent. Leaves a single
/// response for the caller to send.
pub(super) fn send_batch(socket: &UdpSocket, replies: &[(Vec<u8>, SocketAddr)]) -> usize {
    if replies.len() < 2 {
        return 0;
    }

    let slices: Vec<_> = replies.iter().map(|(reply, _)| [IoSlice::new(reply)]).collect();
    let clients: Vec<_> =
        replies.iter().map(|(_, client)| Some(SockaddrStorage::from(*client))).collect();
    let mut headers = MultiHeaders::preallocate(replies.len(), None);

    let sent = socket.try_io(Interest::WRITABLE, || {
        let flags = MsgFlags::MSG_DONTWAIT;
        Ok(sendmmsg(socket.as_raw_fd(), &mut headers, &slices, &clients, [], flags)?.count())
    });
    // The caller retries unsent responses individually, which reports the error.
    sent.unwrap_or(0)
}
