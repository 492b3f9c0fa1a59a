//! Tests that a process with raw sockets in the host's network can neither read nor inject packets.

use nix::ifaddrs::getifaddrs;
use nix::sys::socket::sendto;

use super::*;
use crate::probe::spoof;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn no_link_of_either_host_carries_plaintext() {
    let pair = encrypted_pair().await;
    let mut captures = Vec::new();
    for host in &pair.cluster.hosts {
        let capture = host.ns.run(|| Capture::start(b"server 10.0.1.10")).await;
        captures.push(capture.unwrap().unwrap());
    }

    pair.wait_for_shortcut(1).await;
    for captured in captures.into_iter().map(Capture::finish) {
        assert!(captured.frames > 0 && captured.frames_with_marker == 0, "{captured:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn host_cannot_inject_frames_into_a_network() {
    for pair in [Pair::unencrypted().await, encrypted_pair().await] {
        let listen = || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 7777)).unwrap();
        let listener = pair.server.run(listen).await.unwrap();
        listener.set_read_timeout(Some(TIMEOUT)).unwrap();
        pair.wait_for_shortcut(1).await;

        let [from, to] = [10, 20].map(|host| SocketAddrV4::new(address(1, host), 7777));
        let mut frame = spoof::ethernet_frame(from, to, b"forged");
        frame[..6].copy_from_slice(&naming::node_mac(node_address(1, 1)));
        pair.cluster.hosts[1].ns.run(move || send_on_shortcut(&frame)).await.unwrap();

        connect_udp(&pair.client, to).await.send(b"genuine").unwrap();
        let mut first = [0; 8];
        let length = listener.recv(&mut first).unwrap();
        assert_eq!(&first[..length], b"genuine");
    }
}

/// Sends a frame on the host's end of the network's veth pair.
fn send_on_shortcut(frame: &[u8]) {
    let name = naming::shortcut("net1");
    let addresses = getifaddrs().unwrap().filter(|link| link.interface_name == name);
    let link = addresses.into_iter().find_map(|link| link.address?.as_link_addr().copied());

    let socket =
        socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, None).unwrap();
    sendto(socket.as_raw_fd(), frame, &link.unwrap(), MsgFlags::empty()).unwrap();
}
