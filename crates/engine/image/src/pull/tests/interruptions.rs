//! Tests for interrupted and stalled layer downloads.

use super::*;

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn resumes_interrupted_layer_download() {
    let registry = RegistryProcess::start(false).await;
    let name = registry.image_name("big:1");
    let pushed = push(&name, "amd64", &random_bytes(3 << 20), false).await;
    let half = pushed.layer.len() / 2;
    let mut corrupt = pushed.layer[..half].to_vec();
    corrupt[7] ^= 1;
    for (part, resumes) in [(&pushed.layer[..half], true), (&corrupt, false)] {
        let (dir, images) = temp_store().await;
        let partial = dir.path().join("images").join(PARTIAL_DIR);
        std::fs::create_dir_all(&partial).unwrap();
        let (host, _) = name.split_once('/').unwrap();
        let file = partial_name(host, &from_bytes(&pushed.layer)).unwrap();
        std::fs::write(partial.join(file), part).unwrap();
        let offsets = Mutex::new(Vec::new());
        let on_progress = |p: PullProgress| {
            if p.step == PullStep::Downloading && p.total == pushed.layer.len() as u64 {
                offsets.lock().push(p.current);
            }
        };
        images.pull(&name, PullOptions::default(), on_progress).await.unwrap();
        assert_eq!(offsets.lock()[0], half as u64);
        assert_eq!(!offsets.lock().contains(&0), resumes);
        assert_eq!(std::fs::read_dir(&partial).unwrap().count(), 0);
    }
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn resumes_after_dropped_connections() {
    let registry = RegistryProcess::start(false).await;
    push(&registry.image_name("big:1"), "amd64", &random_bytes(4 << 20), false).await;
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let name = format!("{}/big:1", listener.local_addr().unwrap());
    let disconnects = Arc::new(AtomicUsize::new(0));
    let proxy = tokio::spawn(run_faulty_proxy(
        listener,
        registry.port,
        Fault::Disconnect,
        disconnects.clone(),
    ));
    let (_dir, images) = temp_store().await;
    let image = pull(&images, &name).await;
    proxy.abort();
    image.unwrap();
    assert!(disconnects.load(Ordering::SeqCst) >= 2, "proxy should have dropped connections");
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn stalled_registry_does_not_block_other_pulls() {
    let registry = RegistryProcess::start(false).await;
    let healthy = registry.image_name("big:1");
    push(&healthy, "amd64", &random_bytes(4 << 20), false).await;
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let stalling = format!("{}/big:1", listener.local_addr().unwrap());
    let stalled = Arc::new(AtomicUsize::new(0));
    let proxy =
        tokio::spawn(run_faulty_proxy(listener, registry.port, Fault::Stall, stalled.clone()));
    let (_dir, images) = temp_store().await;
    let waiting = tokio::spawn({
        let images = images.clone();
        async move { pull(&images, &stalling).await }
    });
    let deadline = Instant::now() + Duration::from_secs(20);
    while stalled.load(Ordering::SeqCst) == 0 {
        assert!(Instant::now() < deadline, "timed out waiting for the proxy to stall");
        tokio::task::yield_now().await;
    }
    // Shorter than the default response timeout.
    let timeout = Duration::from_secs(25);
    let healthy_result = tokio::time::timeout(timeout, pull(&images, &healthy)).await;
    healthy_result.expect("pull from the healthy registry should not block").unwrap();
    // The downloaded blob also completes the stalled pull.
    let stalled_result = tokio::time::timeout(timeout, waiting).await;
    proxy.abort();
    stalled_result.expect("stalled pull should reuse the downloaded blob").unwrap().unwrap();
}

/// Fault that the proxy injects after forwarding about 1.2 MB.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Disconnect,
    Stall,
}

/// Proxies connections until the byte limit is reached, and counts the injected faults.
async fn run_faulty_proxy(
    listener: tokio::net::TcpListener,
    port: u16,
    fault: Fault,
    fault_count: Arc<AtomicUsize>,
) {
    const FAULT_AFTER_BYTES: u64 = 1_200_000;
    while let Ok((client, _)) = listener.accept().await {
        let fault_count = fault_count.clone();
        tokio::spawn(async move {
            let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap();
            let (mut from_client, mut to_client) = client.into_split();
            let (from_server, mut to_server) = server.into_split();
            let up = tokio::spawn(async move {
                let _ = tokio::io::copy(&mut from_client, &mut to_server).await;
            });
            let mut limited = from_server.take(FAULT_AFTER_BYTES);
            let _ = tokio::io::copy(&mut limited, &mut to_client).await;
            fault_count.fetch_add(usize::from(limited.limit() == 0), Ordering::SeqCst);
            if fault == Fault::Stall {
                std::future::pending::<()>().await;
            }
            let _ = to_client.shutdown().await;
            up.abort();
        });
    }
}
