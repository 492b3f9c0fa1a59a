//! Name resolution and restricted pulls against a real registry.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::tests::{RegistryProcess, push};
use super::*;
use crate::tests::fixture::{RawTar, load_image, temp_store};

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn registry_takes_precedence_over_local_tag() {
    let registry = RegistryProcess::start(false).await;
    let name = registry.image_name("app:1");
    let (_dir, images) = temp_store().await;
    let local = load_image(&images, &name, &RawTar::default().file("a", b"local").finish()).await;
    assert_eq!(images.resolve_distribution(&name, None, None).await.unwrap().digest, local.digest);
    let pushed = push(&name, "amd64", b"remote", false).await;
    assert_eq!(images.resolve_distribution(&name, None, None).await.unwrap().digest, pushed.digest);
}

/// Serves `manifest` for every manifest request and returns 404 for blobs.
async fn serve_manifest_only(listener: TcpListener, manifest: Vec<u8>) {
    while let Ok((mut stream, _)) = listener.accept().await {
        let mut request = [0; 4096];
        let length = stream.read(&mut request).await.unwrap_or_default();
        let (status, body) = match request[..length].starts_with(b"GET /v2/app/manifests/") {
            true => ("200 OK", &manifest[..]),
            false => ("404 Not Found", &[][..]),
        };
        let length = body.len();
        let head =
            format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
        let _ = stream.write_all(&[head.as_bytes(), body].concat()).await;
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn restricted_pull_does_not_reuse_blobs_of_other_images() {
    let (_dir, images) = temp_store().await;
    load_image(&images, "bank/private:1", &RawTar::default().file("key", b"private").finish())
        .await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let name = format!("{}/app:1", listener.local_addr().unwrap());
    let manifest = images.read_document("bank/private:1").await.unwrap();
    let server = tokio::spawn(serve_manifest_only(listener, manifest));

    let restriction = Some(Restriction { stack: "shop".into(), repository_allowed: false });
    let options = PullOptions { restriction, ..PullOptions::default() };
    let error = images.pull(&name, options, |_| ()).await.unwrap_err();
    assert!(error.to_string().ends_with("a blob of the image is missing"), "{error}");
    // Without a restriction the cache supplies the blobs.
    images.pull(&name, PullOptions::default(), |_| ()).await.unwrap();
    server.abort();
}
