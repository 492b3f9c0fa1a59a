//! Benchmarks the raw WireGuard cipher, which is the upper bound for the throughput of a single
//! stream.

use std::time::{Duration, Instant};

use boringtun::noise::{Tunn, TunnResult};
use boringtun::x25519::{PublicKey, StaticSecret};

/// Packet size in bytes for an underlay MTU of 1500.
const PACKET_SIZE: usize = 1440;
const BUFFER_SIZE: usize = 2048;

/// Measures the encrypt-and-decrypt throughput of the calling thread, in bits per second.
pub fn measure_throughput(duration: Duration) -> f64 {
    let (mut initiator, mut responder) = connected_tunnels();
    let packet = sample_packet();
    let mut encrypted = [0; BUFFER_SIZE];
    let mut decrypted = [0; BUFFER_SIZE];

    let start = Instant::now();
    let mut count = 0;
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
    let initiator_secret = StaticSecret::from(rand::random::<[u8; 32]>());
    let responder_secret = StaticSecret::from(rand::random::<[u8; 32]>());
    let initiator_public = PublicKey::from(&initiator_secret);
    let responder_public = PublicKey::from(&responder_secret);
    let mut initiator = Tunn::new(initiator_secret, responder_public, None, None, 1, None);
    let mut responder = Tunn::new(responder_secret, initiator_public, None, None, 2, None);

    let mut buffer = [0; BUFFER_SIZE];
    let initiation = network_output(initiator.format_handshake_initiation(&mut buffer, false));
    let response = network_output(responder.decapsulate(None, &initiation, &mut buffer));
    let keepalive = network_output(initiator.decapsulate(None, &response, &mut buffer));
    // The responder uses the session only after it has received a packet in it.
    responder.decapsulate(None, &keepalive, &mut buffer);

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
