//! Tests of which packets are left to the tunnel process.

use std::io::{Read, Write};
use std::net::TcpListener;

use super::*;

/// Returns the number of packets that `host` sends on the shortcut during `work`.
async fn count_sent(pair: &Pair, host: usize, work: impl FnOnce() + Send + 'static) -> Option<u64> {
    let before = pair.status(host).await.ok()?;
    pair.client.run(work).await.unwrap();
    Some(pair.status(host).await.ok()?.sent - before.sent)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn connection_returns_to_the_shortcut_once_its_large_reply_is_acknowledged() {
    const REQUESTS: u64 = 400;
    let reply_length = |request: u64| if request.is_multiple_of(20) { 2000 } else { 64 };

    let pair = encrypted_pair().await;
    let listen = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, 7777)).unwrap();
    let listener = pair.server.run(listen).await.unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            stream.set_nodelay(true).unwrap();
            for request in 0..REQUESTS {
                stream.read_exact(&mut [0]).unwrap();
                stream.write_all(&vec![0; reply_length(request)]).unwrap();
            }
        }
    });

    let make_requests = move || {
        let mut stream = TcpStream::connect((address(1, 20), 7777)).unwrap();
        for request in 0..REQUESTS {
            stream.write_all(b"?").unwrap();
            stream.read_exact(&mut vec![0; reply_length(request)]).unwrap();
        }
    };
    eventually("all small replies take the shortcut", async || {
        pair.wait_for_shortcut(1).await;
        count_sent(&pair, 1, make_requests).await >= Some(REQUESTS * 19 / 20)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn small_datagrams_stay_behind_fragmented_ones() {
    const PAIRS: u64 = 100;
    let pair = encrypted_pair().await;

    let alternate = || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).unwrap();
        for length in [3000, 64].repeat(PAIRS as usize) {
            socket.send_to(&vec![0; length], (address(1, 20), 7777)).unwrap();
        }
    };
    eventually("the small datagrams take the tunnel", async || {
        pair.wait_for_shortcut(0).await;
        count_sent(&pair, 0, alternate).await.is_some_and(|sent| sent < PAIRS / 10)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn relay_takes_over_as_early_as_without_the_shortcut() {
    let pair = encrypted_pair_among(3).await;
    let bridge = &pair.cluster.bridge_ns;
    let chain = "chain c { type filter hook forward priority 0; \
                 ip saddr . ip daddr { 192.0.2.1 . 192.0.2.2, 192.0.2.2 . 192.0.2.1 } drop; }";
    let socket = connect_udp(&pair.client, (address(1, 20), 53)).await;
    socket.set_read_timeout(Some(Duration::from_millis(10))).unwrap();

    // The tunnel fails over in its fourth round, which starts within a second. A busy machine can
    // delay any single attempt.
    eventually("no more than a second of requests is lost", async || {
        pair.wait_for_shortcut(0).await;
        run_command(bridge, &format!("nft table bridge cut {{ {chain}; }}")).await;
        let cut_at = Instant::now();
        while udp_round_trip(&socket).is_err() && cut_at.elapsed() < DEADLINE {}
        let outage = cut_at.elapsed();

        run_command(bridge, "nft delete table bridge cut").await;
        println!("outage: {outage:?}");
        outage < Duration::from_secs(1)
    })
    .await;
}
