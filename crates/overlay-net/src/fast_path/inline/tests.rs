//! Runs the cipher in the kernel, and compares it with RFC 8439 and with AWS-LC.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::self_test::MAX_PAYLOAD;
use super::*;
use crate::fast_path::flow_cache::FlowCache;
use crate::fast_path::host::SHORTCUT_OBJECT;
use crate::fast_path::maps::Peer;
use crate::fast_path::tests::*;
use crate::kernel::bpf::{DROP, REDIRECT};
use crate::naming::node_mac;

const TEST_OBJECT: &[u8] = include_bytes!("../../../bpf/cipher_test.o");
const INDEX: u32 = 77;
const SECRET: [u8; 32] = [7; 32];
/// The offset of the ciphertext in a frame.
const TEXT_START: usize = HEADERS_LEN + 16;

/// The maps of a node that has one peer, and [`SECRET`] for both directions.
struct Node {
    shared: Maps,
    maps: InlineMaps,
}

impl Node {
    fn new() -> Self {
        let (shared, maps) = (Maps::new().unwrap(), InlineMaps::new().unwrap());
        let id = PeerId::new(VNI, PEER);
        let (underlay, local_address) = (PEER_UNDERLAY.octets(), LOCAL.octets());
        let peer = Peer { underlay, local_address, ..Peer::default() };
        shared.peers.add(&id, &peer).unwrap();

        maps.send_keys.add(&id, &key(SECRET)).unwrap();
        // A test can take longer than the life of a key.
        let lasting = ReceiveKey { expiry: u64::MAX, ..ReceiveKey::new(key(SECRET)) };
        maps.receive_keys.add(&INDEX, &lasting).unwrap();
        let container = Endpoint { vni: VNI, address: PEER_CONTAINER.octets() };
        maps.owners.add(&container, &PEER.octets()).unwrap();
        Self { shared, maps }
    }

    fn load(&self, object: &[u8], name: &str) -> Program {
        Program::load(object, name, &self.maps.symbols(LINK, &self.shared)).unwrap()
    }
}

fn key(secret: [u8; 32]) -> Key {
    Key { index: INDEX, peer: PeerId::new(VNI, PEER), secret, sequence: 0 }
}

fn seal(secret: &[u8; 32], counter: u64, frame: &[u8]) -> Vec<u8> {
    self_test::seal(INDEX, secret, counter, frame).unwrap()
}

fn message(counter: u64, frame: &[u8]) -> Vec<u8> {
    let port = encrypted_port(LINK.port);
    datagram(PEER_UNDERLAY, LINK.address, port, &seal(&SECRET, counter, frame))
}

fn frame_to_peer(payload: &[u8]) -> Vec<u8> {
    let mut frame = inner_frame(Ipv4Addr::new(10, 0, 1, 8), payload);
    frame[..6].copy_from_slice(&node_mac(PEER));
    frame
}

/// Runs a program of `bpf/cipher_test.c`.
fn run_part(program: &Program, key: &[u8], counter: u64, text: &[u8]) -> Vec<u8> {
    let request = [&[0; 40][..], &counter.to_le_bytes(), key].concat();
    let (verdict, output) = program.run(&[&request, text].concat(), VNI).unwrap();
    assert_eq!(verdict, 0);
    output[request.len()..].to_vec()
}

#[test]
#[ignore = "needs root"]
fn chacha20_matches_rfc_8439() {
    let program = Node::new().load(TEST_OBJECT, "chacha20");

    // Section 2.4.2.
    let key: Vec<u8> = (0..32).collect();
    let text = "Ladies and Gentlemen of the class of '99: If I could offer you only one tip for \
                the future, sunscreen would be it.";
    let expected = "6e2e359a2568f98041ba0728dd0d6981e97e7aec1d4360c20a27afccfd9fae0b\
                    f91b65c5524733ab8f593dabcd62b3571639d624e65152ab8f530c359f0861d8\
                    07ca0dbf500d6a6156a38e088a22b65e52bc514d16ccf806818ce91ab7793736\
                    5af90bbf74a35be6b40b8eedf2785e42874d";
    assert_eq!(hex::encode(run_part(&program, &key, 0x4a00_0000, text.as_bytes())), expected);

    // Appendix A.1, vector 2.
    let expected = "9f07e7be5551387a98ba977c732d080dcb0f29a048e3656912c6533e32ee7aed\
                    29b721769ce64e43d57133b074d839d531ed1f28510afb45ace10a1f4b794d6f";
    assert_eq!(hex::encode(run_part(&program, &[0; 32], 0, &[0; 64])), expected);
}

/// Vectors 5 to 11 of appendix A.3, which test the carries and the final reduction.
#[test]
#[ignore = "needs root"]
fn poly1305_matches_rfc_8439() {
    const MAX: u128 = u128::MAX;
    let program = Node::new().load(TEST_OBJECT, "poly1305");
    let (r, first, second) = (4 << 64 | 1, 0xb943_5e50_d794_35e3, 1 << 64 | 0xcd79_435e_50d7_9433);

    let vectors: [(u128, u128, &[u128], u128); 7] = [
        (2, 0, &[MAX], 3),
        (2, MAX, &[2], 3),
        (1, 0, &[MAX, MAX - 0xf, 0x11], 5),
        (1, 0, &[MAX, MAX / 0xff * 0xfe - 3, MAX / 0xff], 0),
        (2, 0, &[MAX - 2], MAX - 5),
        (r, 0, &[first, second, 0, 1], 0x55 << 64 | 0x14),
        (r, 0, &[first, second, 0], 0x13),
    ];
    for (r, s, blocks, tag) in vectors {
        let key = [r.to_le_bytes(), s.to_le_bytes()].concat();
        let text: Vec<u8> = blocks.iter().flat_map(|block| block.to_le_bytes()).collect();
        assert_eq!(run_part(&program, &key, 0, &text)[..16], tag.to_le_bytes(), "{blocks:x?}");
    }
}

#[test]
#[ignore = "needs root"]
fn encrypts_like_aws_lc_and_never_repeats_a_counter() {
    let node = Node::new();
    let program = node.load(INLINE_OBJECT, "encrypt");
    let mut random = StdRng::seed_from_u64(2);

    // Each length follows a longer one, whose text must not remain in the padding.
    for (counter, length) in (0..=MAX_PAYLOAD).rev().enumerate() {
        let secret = random.random();
        node.maps.send_keys.set(&PeerId::new(VNI, PEER), &key(secret)).unwrap();

        let frame = frame_to_peer(&random_bytes(&mut random, length));
        let (verdict, output) = program.run(&frame, VNI).unwrap();
        assert_eq!(verdict, REDIRECT);
        assert_eq!(output[HEADERS_LEN..], seal(&secret, counter as u64, &frame), "{length}");
    }
}

/// Otherwise the traffic to other peers would move a receiver's replay window.
#[test]
#[ignore = "needs root"]
fn each_peer_has_consecutive_counters() {
    let node = Node::new();
    let program = node.load(INLINE_OBJECT, "encrypt");
    let other = PeerId::new(VNI + 1, PEER);
    node.shared.peers.add(&other, &Peer::default()).unwrap();
    let other_key = Key { index: 1, peer: other, secret: SECRET, sequence: 1 };
    node.maps.send_keys.add(&other, &other_key).unwrap();

    let counters = [VNI, VNI + 1, VNI + 1, VNI].map(|vni| {
        let (_, output) = program.run(&frame_to_peer(b"?"), vni).unwrap();
        u64::from_le_bytes(output[TEXT_START - 8..TEXT_START].try_into().unwrap())
    });
    assert_eq!(counters, [0, 1 << 50, 1 << 50 | 1, 1]);
}

#[test]
#[ignore = "needs root"]
fn counts_drops_by_reason() {
    let node = Node::new();
    let program = node.load(INLINE_OBJECT, "decrypt");
    let run = |message: &[u8]| program.run(message, 0).unwrap().0;
    let valid = |counter| message(counter, &inner_frame(PEER_CONTAINER, b"?"));

    let mut forged = valid(0);
    forged[TEXT_START] ^= 1;
    let spoofed = message(1, &inner_frame(Ipv4Addr::new(10, 0, 1, 99), b"?"));
    let verdicts = [&forged, &valid(0), &valid(0), &valid(0), &spoofed].map(|message| run(message));
    assert_eq!(verdicts, [DROP, REDIRECT, DROP, DROP, DROP]);

    // The key expires although no daemon deletes it.
    let expired = ReceiveKey { expiry: 1, ..ReceiveKey::new(key(SECRET)) };
    node.maps.receive_keys.set(&INDEX, &expired).unwrap();
    assert_eq!(run(&valid(2)), DROP);

    let drops = node.maps.drops.read().into_iter().filter(|(_, count)| *count > 0);
    let drops: Vec<_> = drops.map(|(reason, count)| format!("{reason} {count}")).collect();
    let expected =
        ["inline-no-key 1", "inline-replayed 2", "inline-spoofed 1", "inline-unauthenticated 1"];
    assert_eq!(drops, expected);
}

#[test]
#[ignore = "needs root"]
fn self_test_rejects_a_cipher_that_agrees_only_with_itself() {
    let load = |object: &[u8]| {
        let (shared, maps) = (Maps::new().unwrap(), InlineMaps::new().unwrap());
        let result = self_test::load(object, LINK, &shared, &maps);
        assert!(maps.send_keys.pop().is_none() && maps.receive_keys.pop().is_none());
        assert!(maps.drops.read().values().all(|count| *count == 0));
        result.map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(load(INLINE_OBJECT), Ok(()));

    // Both directions get the same wrong constant of ChaCha20.
    let mut faulty = INLINE_OBJECT.to_vec();
    for offset in memchr::memmem::find_iter(INLINE_OBJECT, b"expa") {
        faulty[offset] ^= 1;
    }
    assert_eq!(load(&faulty), Err("the kernel computes a wrong result".to_owned()));
}

#[test]
#[ignore = "needs root"]
fn drops_what_it_cannot_encrypt() {
    let node = Node::new();
    let program = node.load(INLINE_OBJECT, "encrypt");
    assert_eq!(program.run(&frame_to_peer(&[0; MAX_PAYLOAD + 1]), VNI).unwrap().0, DROP);

    node.maps.send_keys.remove(&PeerId::new(VNI, PEER));
    assert_eq!(program.run(&frame_to_peer(b"secret"), VNI).unwrap().0, DROP);
}

#[test]
#[ignore = "needs root"]
fn decrypts_what_aws_lc_encrypts() {
    let program = Node::new().load(INLINE_OBJECT, "decrypt");
    let mut random = StdRng::seed_from_u64(3);

    for length in 0..=MAX_PAYLOAD {
        let frame = inner_frame(PEER_CONTAINER, &random_bytes(&mut random, length));
        let counter = (length as u64) << 39 | u64::from(random.random::<u32>());
        assert_eq!(program.run(&message(counter, &frame), VNI).unwrap(), (REDIRECT, frame));
    }
}

#[test]
#[ignore = "needs root"]
fn accepts_each_counter_at_most_once() {
    let program = Node::new().load(INLINE_OBJECT, "decrypt");
    let frame = inner_frame(PEER_CONTAINER, b"once");
    let is_accepted = |counter| program.run(&message(counter, &frame), VNI).unwrap().0 == REDIRECT;
    assert!([5, 0, 4].map(is_accepted) == [true; 3], "reordered messages should pass");

    let mut random = StdRng::seed_from_u64(4);
    let mut seen = BTreeSet::from([5, 0, 4]);
    for base in 0..20_000 {
        let counter = base + random.random_range(0..6000);
        let is_newest = seen.last().is_some_and(|last| counter > *last);
        if is_accepted(counter) {
            assert!(seen.insert(counter), "{counter} was replayed");
        } else {
            assert!(!is_newest, "{counter} was dropped");
        }
    }
}

/// The tunnel process tolerates 1,024.
#[test]
#[ignore = "needs root"]
fn accepts_a_message_that_thousands_have_overtaken() {
    let program = Node::new().load(INLINE_OBJECT, "decrypt");
    let frame = inner_frame(PEER_CONTAINER, b"late");
    for counter in (1..4000).chain([0]) {
        assert_eq!(program.run(&message(counter, &frame), VNI).unwrap().0, REDIRECT, "{counter}");
    }
}

#[test]
#[ignore = "needs root"]
fn key_cannot_carry_the_offer_of_its_successor() {
    let node = Node::new();
    let program = node.load(INLINE_OBJECT, "decrypt");
    node.maps.owners.add(&Endpoint { vni: VNI, address: PEER.octets() }, &PEER.octets()).unwrap();

    for (counter, destination) in (0..).zip([node_mac(LOCAL), [0xff; 6]]) {
        let mut offer = datagram(PEER, LOCAL, 790, &[1; 40]);
        offer[..12].copy_from_slice(&[destination, node_mac(PEER)].concat());
        assert_eq!(
            program.run(&message(counter, &offer), VNI).unwrap().0,
            DROP,
            "{destination:x?}"
        );
    }
}

#[test]
#[ignore = "needs root"]
fn drops_source_addresses_of_other_nodes() {
    let node = Node::new();
    let program = node.load(INLINE_OBJECT, "decrypt");
    let (other_node, other_container) = (Ipv4Addr::new(10, 0, 1, 4), Ipv4Addr::new(10, 0, 1, 10));
    let endpoint = Endpoint { vni: VNI, address: other_container.octets() };
    node.maps.owners.add(&endpoint, &other_node.octets()).unwrap();

    let mut other_mac = inner_frame(PEER_CONTAINER, b"?");
    other_mac[6..12].copy_from_slice(&node_mac(other_node));
    let unassigned = inner_frame(Ipv4Addr::new(10, 0, 1, 99), b"?");
    let truncated = inner_frame(PEER_CONTAINER, &[1; 100])[..64].to_vec();
    let frames = [inner_frame(other_container, b"?"), other_mac, unassigned, truncated];
    for (counter, frame) in (0..).zip(frames) {
        assert_eq!(program.run(&message(counter, &frame), VNI).unwrap().0, DROP, "frame {counter}");
    }
}

#[test]
#[ignore = "needs root"]
fn accepts_no_modified_message() {
    let program = Node::new().load(INLINE_OBJECT, "decrypt");
    let mut random = StdRng::seed_from_u64(5);
    let mut dropped = 0;

    for counter in 0..20_000 {
        let length = random.random_range(0..100);
        let inner = inner_frame(PEER_CONTAINER, &random_bytes(&mut random, length));
        let valid = message(counter, &inner);
        let mut frame = valid.clone();
        let span = if random.random() { TEXT_START } else { valid.len() };
        mutate(&mut random, &mut frame, span);

        match program.run(&frame, VNI) {
            Ok((REDIRECT, output)) => {
                assert_eq!((&frame[HEADERS_LEN..], output), (&valid[HEADERS_LEN..], inner));
            }
            Ok((STANDARD_PATH, output)) => assert_eq!(output, frame),
            Ok((verdict, _)) => {
                assert_eq!(verdict, DROP);
                dropped += 1;
                // A forged message must not use up a counter.
                assert_eq!(program.run(&valid, VNI).unwrap().0, REDIRECT);
            }
            Err(_) => {}
        }
    }
    assert!(dropped > 1000, "{dropped}");
}

/// The sender has the key, like a node that an attacker controls.
#[test]
#[ignore = "needs root"]
fn accepts_only_the_own_frames_of_an_authenticated_sender() {
    let program = Node::new().load(INLINE_OBJECT, "decrypt");
    let mut random = StdRng::seed_from_u64(6);
    let (mut accepted, mut dropped) = (0, 0);

    for counter in 0..20_000 {
        let length = random.random_range(0..100);
        let valid = inner_frame(PEER_CONTAINER, &random_bytes(&mut random, length));
        let mut inner = valid.clone();
        mutate(&mut random, &mut inner, HEADERS_LEN);

        let Ok((verdict, output)) = program.run(&message(counter, &inner), VNI) else { continue };
        if verdict == DROP {
            dropped += 1;
            continue;
        }

        // The working memory still has the text of earlier messages, and none of that may leak.
        inner.resize(inner.len().next_multiple_of(16), 0);
        assert!(verdict == REDIRECT && inner.starts_with(&output), "{inner:02x?}");
        // The sending node, the type, the IP version and the source address.
        for field in [8..15, 26..30] {
            assert_eq!(output[field.clone()], valid[field], "{inner:02x?}");
        }
        accepted += 1;
    }
    assert!(accepted > 1000 && dropped > 1000, "{accepted} accepted, {dropped} dropped");
}

/// A kernel whose verifier rejects a program would otherwise only fall back.
#[test]
#[ignore = "needs root"]
fn verifier_accepts_the_programs_of_a_network() {
    let node = Node::new();
    let mut symbols = node.maps.symbols(LINK, &node.shared);
    symbols.extend(node.shared.flows.symbols());
    for name in ["VNI", "MTU", "TRUNK_LINK", "SHORTCUT_LINK", "INNER_LINK"] {
        symbols.push((name, Symbol::Number(1000)));
    }

    FlowCache::load(&symbols).unwrap();
    for name in ["divert", "acknowledge"] {
        Program::load(INLINE_OBJECT, name, &symbols).unwrap();
    }
    for name in ["encapsulate", "transmit", "decapsulate", "deliver"] {
        Program::load(SHORTCUT_OBJECT, name, &symbols).unwrap();
    }
}
