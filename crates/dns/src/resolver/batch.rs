//! Receives and sends several datagrams in one call. Calls take a large part of the time for a short answer.

use std::cell::RefCell;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;

use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// Most queries that are received before the first of them is answered. That delays an answer by less than a tenth of a
/// millisecond, and a client with several queries is woken only once.
pub(super) const BATCH_SIZE: usize = 32;

/// Size of the largest query by UDP. Larger ones are truncated, and then refused as malformed.
const MAX_QUERY_SIZE: usize = 4096;

thread_local! {
    /// Buffers for queries. Each thread has its own, not each container, as there may be very many of these.
    static BUFFERS: RefCell<Vec<u8>> = RefCell::new(vec![0; BATCH_SIZE * MAX_QUERY_SIZE]);
}

/// Waits for queries, and passes each one to `take` with the address of its client.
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
    let mut slices: Vec<_> =
        buffers.chunks_exact_mut(MAX_QUERY_SIZE).map(|buffer| [IoSliceMut::new(buffer)]).collect();
    let mut headers = MultiHeaders::<SockaddrStorage>::preallocate(slices.len(), None);
    let flags = MsgFlags::MSG_DONTWAIT;
    let messages = recvmmsg(socket.as_raw_fd(), &mut headers, slices.iter_mut(), flags, None)?;
    let messages: Vec<_> = messages.map(|query| (query.bytes, query.address)).collect();
    for (buffer, (size, client)) in buffers.chunks_exact(MAX_QUERY_SIZE).zip(messages) {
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

/// Sends several replies in one call. Returns how many were sent.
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
    // The first reply that was not sent is sent alone, which returns its error.
    sent.unwrap_or(0)
}
