//! Loads the cipher, and compares its results with those of AWS-LC before it gets any traffic.
//!
//! Each kernel compiles the programs itself, and two nodes with the same faulty compiler would pass
//! each other's probes.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use aws_lc_rs::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;

use super::{Endpoint, InlineMaps, Key, MAX_PACKET_SIZE, ReceiveKey};
use crate::fast_path::host::DataPathLink;
use crate::fast_path::maps::{Maps, Peer, PeerId};
use crate::kernel::bpf::{DROP, Program, REDIRECT};
use crate::naming::node_mac;
use crate::probe::spoof;

/// The node of the test sends to itself, in a network that cannot exist.
const VNI: u32 = 0;
const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const CONTAINER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const INDEX: u32 = 0;
const SECRET: [u8; 32] = *b"a key for the known-answer tests";

const MESSAGE_TYPE: u32 = 5;
/// Length of the Ethernet, IPv4 and UDP headers.
pub(super) const HEADERS_LEN: usize = 42;
/// The largest UDP payload that the programs encrypt.
pub(super) const MAX_PAYLOAD: usize = MAX_PACKET_SIZE as usize - 28;

/// Returns the programs `encrypt` and `decrypt` of `object`. `maps` must be new. Blocks while the
/// kernel verifies the programs.
pub(super) fn load(
    object: &[u8],
    link: DataPathLink,
    shared_maps: &Maps,
    maps: &InlineMaps,
) -> io::Result<[Program; 2]> {
    let symbols = maps.symbols(link, shared_maps);
    let programs =
        [Program::load(object, "encrypt", &symbols)?, Program::load(object, "decrypt", &symbols)?];

    let id = PeerId::new(VNI, NODE);
    let endpoint = Endpoint { vni: VNI, address: NODE.octets() };
    let (underlay, local_address) = (link.address.octets(), NODE.octets());
    shared_maps.peers.set(&id, &Peer { underlay, local_address, ..Peer::default() })?;
    maps.owners.set(&endpoint, &NODE.octets())?;
    let key = Key { index: INDEX, peer: id, secret: SECRET, sequence: 0 };
    maps.send_keys.set(&id, &key)?;
    maps.receive_keys.set(&INDEX, &ReceiveKey::new(key))?;

    let mut lengths = (0..).zip([0, 100, MAX_PAYLOAD]);
    let result = lengths.try_for_each(|(counter, length)| check(&programs, counter, length));

    shared_maps.peers.remove(&id);
    maps.owners.remove(&endpoint);
    maps.send_keys.remove(&id);
    maps.receive_keys.remove(&INDEX);
    maps.drops.reset()?;
    result.map(|()| programs)
}

/// Encrypts a datagram with `length` bytes, and decrypts it with a wrong and with the right tag.
fn check([encrypt, decrypt]: &[Program; 2], counter: u64, length: usize) -> io::Result<()> {
    let payload: Vec<u8> = (0..=u8::MAX).cycle().take(length).collect();
    let [from, to] = [NODE, CONTAINER].map(|address| SocketAddrV4::new(address, 1));
    let mut frame = spoof::ethernet_frame(from, to, &payload);
    frame[..6].copy_from_slice(&node_mac(NODE));
    let expected = seal(INDEX, &SECRET, counter, &frame).map_err(io::Error::other)?;

    let (verdict, message) = encrypt.run(&frame, VNI)?;
    let mut forged = message.clone();
    if let Some(last) = forged.last_mut() {
        *last ^= 1;
    }

    if verdict == REDIRECT
        && message.get(HEADERS_LEN..) == Some(&expected)
        && decrypt.run(&forged, 0)?.0 == DROP
        && decrypt.run(&message, 0)? == (REDIRECT, frame)
    {
        Ok(())
    } else {
        Err(io::Error::other("the kernel computes a wrong result"))
    }
}

/// Returns the UDP payload for `frame`, as AWS-LC encrypts it.
pub(super) fn seal(
    index: u32,
    secret: &[u8; 32],
    counter: u64,
    frame: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    let mut text = frame.to_vec();
    text.resize(frame.len().next_multiple_of(16), 0);

    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_le_bytes());
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, secret)?);
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)?;

    let header = [MESSAGE_TYPE, index].map(u32::to_le_bytes).concat();
    Ok([&header, &counter.to_le_bytes()[..], &text].concat())
}
