//! Minimal stub resolver, used to verify that DNS works inside containers. Queries from the calling
//! thread's network namespace over UDP and retries over TCP if the response is truncated.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};

/// Address of the embedded resolver inside each container.
pub const RESOLVER_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)), 53);

/// Receive buffer size in bytes, large enough for any UDP response.
const BUFFER_SIZE: usize = 4096;

/// Resolves `name` to its IPv4 addresses. Returns an empty set if the name does not exist.
/// `timeout` applies to each network operation.
pub fn resolve(
    server: SocketAddr,
    name: &str,
    timeout: Duration,
) -> io::Result<BTreeSet<Ipv4Addr>> {
    let name = Name::from_ascii(format!("{name}.")).map_err(io::Error::other)?;
    let mut query = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(name, RecordType::A));
    query.set_edns(Edns::new());
    let query = query.to_vec().map_err(io::Error::other)?;

    let mut reply = query_udp(server, &query, timeout)?;
    if reply.metadata.truncation {
        reply = query_tcp(server, &query, timeout)?;
    }

    match reply.metadata.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => {}
        failure => return Err(io::Error::other(failure.to_string())),
    }

    let mut addresses = BTreeSet::new();
    for record in &reply.answers {
        if let RData::A(address) = &record.data {
            addresses.insert(address.0);
        }
    }
    Ok(addresses)
}

fn query_udp(server: SocketAddr, query: &[u8], timeout: Duration) -> io::Result<Message> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(timeout))?;
    socket.send(query)?;

    let mut reply = [0; BUFFER_SIZE];
    let length = socket.recv(&mut reply)?;
    Message::from_vec(&reply[..length]).map_err(io::Error::other)
}

/// Sends a query over TCP, using length-prefixed framing (RFC 1035 §4.2.2).
fn query_tcp(server: SocketAddr, query: &[u8], timeout: Duration) -> io::Result<Message> {
    let mut stream = TcpStream::connect_timeout(&server, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat())?;

    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut reply)?;
    Message::from_vec(&reply).map_err(io::Error::other)
}
