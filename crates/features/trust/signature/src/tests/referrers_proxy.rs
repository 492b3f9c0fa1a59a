//! A proxy that adds the referrers API to Debian's registry. It serves one request per connection.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::{fs, thread};

use serde_json::json;
use swarm_image::{Descriptor, RemoteManifest};

use super::lab::REGISTRY;

pub const PROXY: &str = "127.0.0.1:5001";
const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";

/// Starts the proxy for the registry with this storage.
pub fn start(storage: PathBuf) {
    let listener = TcpListener::bind(PROXY).unwrap();
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let storage = storage.clone();
            thread::spawn(move || serve(client, &storage));
        }
    });
}

fn serve(mut client: TcpStream, storage: &Path) -> io::Result<()> {
    let mut reader = BufReader::new(client.try_clone()?);
    // Close the connection of a client that probes for TLS.
    if !reader.fill_buf()?.first().is_some_and(u8::is_ascii_uppercase) {
        return client.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n");
    }
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head)? > 0 {}
    let path = head.split(' ').nth(1).unwrap().trim_start_matches("/v2/");
    if let Some((repository, rest)) = path.split_once("/referrers/") {
        let (digest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let referrers = referrers(storage, repository, digest);
        // cosign reads only the first page.
        let page = head.contains("swarmd/").then(|| query.parse().unwrap_or(0));
        return client.write_all(response(&referrers, page).as_bytes());
    }
    let mut registry = TcpStream::connect(REGISTRY)?;
    write!(registry, "{}\r\nConnection: close\r\n\r\n", head.trim_end())?;
    let mut upload = registry.try_clone()?;
    thread::spawn(move || io::copy(&mut reader, &mut upload));
    io::copy(&mut registry, &mut client)?;
    client.shutdown(Shutdown::Both)
}

/// Returns a response with all referrers, or with a page that contains at most one.
fn response(referrers: &[Descriptor], page: Option<usize>) -> String {
    let (skip, take) = page.map_or((0, usize::MAX), |page| (page, 1));
    let entries: Vec<&Descriptor> = referrers.iter().skip(skip).take(take).collect();
    let body = json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": entries });
    let next = page.map(|page| page + 1).filter(|next| *next < referrers.len());
    let link = next.map(|next| format!("Link: <?{next}>; rel=\"next\"\r\n")).unwrap_or_default();
    format!("HTTP/1.0 200 OK\r\nContent-Type: {INDEX_TYPE}\r\n{link}\r\n{body}")
}

fn referrers(storage: &Path, repository: &str, digest: &str) -> Vec<Descriptor> {
    let revisions = storage.join(format!("repositories/{repository}/_manifests/revisions/sha256"));
    let referrer = |entry: io::Result<fs::DirEntry>| {
        let hex = entry.ok()?.file_name().into_string().ok()?;
        let content = fs::read(storage.join(format!("blobs/sha256/{}/{hex}/data", &hex[..2])));
        let manifest = RemoteManifest::parse(content.ok()?.into()).ok()?;
        let artifact = manifest.artifact().ok()?;
        let artifact_type = artifact.artifact_type.or(Some(artifact.config.media_type));
        let entry = Descriptor { artifact_type, ..manifest.descriptor };
        (artifact.subject?.digest == digest).then_some(entry)
    };
    fs::read_dir(revisions).into_iter().flatten().filter_map(referrer).collect()
}
