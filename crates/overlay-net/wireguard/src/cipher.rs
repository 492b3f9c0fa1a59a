//! Benchmarks the raw WireGuard cipher, which is the upper bound for the throughput of a single stream.

use std::time::{Duration, Instant};

use boringtun::noise::{Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};

/// Packet size in bytes for an underlay MTU of 1500.
const PACKET_SIZE: usize = 1440;
const BUFFER_SIZE: usize = 2048;

/// Measures the encrypt-and-decrypt throughput of the calling thread, in bits per second.
pub fn measure_throughput(duration: Duration) -> f64 {
    let (mut initiator, mut responder) = connected_tunnels();
    let (mut encrypted, mut decrypted) = ([0; BUFFER_SIZE], [0; BUFFER_SIZE]);
    let (start, packet, mut count) = (Instant::now(), sample_packet(), 0);
    while start.elapsed() < duration {
        let TunnResult::WriteToNetwork(bytes) = initiator.encapsulate(&packet, &mut encrypted)
        else {
            continue;
        };
        if let TunnResult::WriteToTunnelV4(..) = responder.decapsulate(None, bytes, &mut decrypted)
        {
            count += 1;
        }
    }
    (count * PACKET_SIZE * 8) as f64 / start.elapsed().as_secs_f64()
}

/// Returns an IPv4 packet with the header fields that boringtun reads.
fn sample_packet() -> [u8; PACKET_SIZE] {
    let mut packet = [0; PACKET_SIZE];
    packet[0] = 0x45;
    packet[2..4].copy_from_slice(&(PACKET_SIZE as u16).to_be_bytes());
    packet
}

/// Returns two tunnels with an established session.
fn connected_tunnels() -> (Tunn, Tunn) {
    let keys: [[u8; 32]; 2] = [rand::random(), rand::random()];
    let [initiator, responder] = keys.map(StaticSecret::from);
    let (initiator_public, responder_public) =
        (PublicKey::from(&initiator), PublicKey::from(&responder));
    let mut initiator = Tunn::new(initiator, responder_public, None, None, 1, None);
    let mut responder = Tunn::new(responder, initiator_public, None, None, 2, None);
    // Exchange the initiation, the response and the confirming keepalive.
    let mut message =
        network_output(initiator.format_handshake_initiation(&mut [0; BUFFER_SIZE], false));
    for is_initiator in [false, true, false] {
        let side = if is_initiator { &mut initiator } else { &mut responder };
        message = network_output(side.decapsulate(None, &message, &mut [0; BUFFER_SIZE]));
    }
    (initiator, responder)
}

fn network_output(result: TunnResult<'_>) -> Vec<u8> {
    match result {
        TunnResult::WriteToNetwork(bytes) => bytes.to_vec(),
        _ => vec![],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_packets_can_be_decrypted() {
        assert!(measure_throughput(Duration::from_millis(20)) > 0.0);
    }
}
