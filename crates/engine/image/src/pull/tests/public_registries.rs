//! Pulls from a registry with the habits and faults of the public ones.

use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use super::simulated_registry::{Behavior, Endpoint, Request, Response, SimulatedRegistry};
use super::*;
use crate::{AdmissionOptions, PeerPlatforms, RegistryAccess};

/// Larger than the progress that an interrupted download must make.
const LAYER_SIZE: usize = 300_000;

fn healthy(_: &Request, response: Response) -> Response {
    response
}

/// Replaces the first `count` responses of an endpoint with an error.
fn fail_first(
    count: usize,
    endpoint: Endpoint,
    status: u16,
    request: &Request,
) -> Option<Response> {
    (request.endpoint == endpoint && request.index < count).then(|| Response::new(status, ""))
}

fn cut(response: Response) -> Response {
    Response { cut_after: LAYER_SIZE / 3, ..response }
}

async fn pulled_content(images: &ImageStore, name: &str) -> crate::Result<Vec<u8>> {
    let image = pull(images, name).await?;
    let dirs = images.layer_dirs(&image).await?;
    Ok(std::fs::read(dirs[0].join("content")).unwrap())
}

const BEHAVIORS: &[(&str, Behavior)] = &[
    ("manifests fail at first", |request, response| {
        fail_first(5, Endpoint::Manifest, 500, request).unwrap_or(response)
    }),
    ("rate limit with a delay", |request, response| {
        let limited = fail_first(2, Endpoint::Manifest, 429, request);
        limited.map_or(response, |limited| limited.with_header("retry-after", "1"))
    }),
    ("token service fails at first", |request, response| {
        fail_first(2, Endpoint::Token, 503, request).unwrap_or(response)
    }),
    ("storage is down for several seconds", |request, response| {
        fail_first(8, Endpoint::Storage, 503, request).unwrap_or(response)
    }),
    ("signed URL has expired", |request, response| {
        fail_first(1, Endpoint::Storage, 403, request).unwrap_or(response)
    }),
    ("every download is cut", |_, response| cut(response)),
    ("ranges are rejected", |request, response| match (request.header("range"), request.index) {
        ("", 0 | 1) => cut(response),
        ("", _) => response,
        _ => Response::new(416, ""),
    }),
    ("manifest is cut once", |request, response| match (request.endpoint, request.index) {
        (Endpoint::Manifest, 2) => Response { cut_after: 10, ..response },
        _ => response,
    }),
    (
        "HEAD is not allowed",
        |request, response| {
            if request.is_head { Response::new(405, "") } else { response }
        },
    ),
    ("no digest header", |_, mut response| {
        response.headers.retain(|(name, _)| *name != "docker-content-digest");
        response
    }),
    ("only the root sends a challenge", |request, response| {
        let is_hidden = response.status == 401 && request.endpoint != Endpoint::Root;
        if is_hidden { Response::new(404, "") } else { response }
    }),
    ("Basic is offered first", |_, mut response| {
        response.headers.insert(0, ("www-authenticate", "Basic realm=\"r\"".to_owned()));
        response
    }),
    ("empty access token", |request, response| match request.endpoint {
        Endpoint::Token => Response::new(200, r#"{"token": "secret", "access_token": ""}"#),
        _ => response,
    }),
    ("token in Go's JSON", |request, response| match request.endpoint {
        Endpoint::Token => Response::new(200, r#"{"Token": "secret"} OK"#),
        _ => response,
    }),
    ("the challenge ends with a malformed parameter", |_, mut response| {
        if response.status == 401 {
            response.headers[0].1.push_str(",scope=repository:team/app:pull,push");
        }
        response
    }),
    ("the challenge names another repository", |request, mut response| {
        if response.status == 401 {
            response.headers[0].1.push_str(r#",scope="repository:proxied/app:pull""#);
        }
        let is_denied = request.endpoint == Endpoint::Token && !request.target.contains("proxied");
        if is_denied { Response::new(403, "") } else { response }
    }),
];

#[tokio::test]
#[ignore = "needs root"]
async fn pull_succeeds_with_each_behavior() {
    let content = &random_bytes(LAYER_SIZE);
    let pulls = BEHAVIORS.iter().map(|&(case, behavior)| async move {
        let registry = SimulatedRegistry::start(content, behavior).await;
        let (_dir, images) = temp_store().await;

        let pulled = pulled_content(&images, &registry.name()).await.expect(case);
        assert!(pulled == *content, "{case}");
    });
    futures::future::join_all(pulls).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn unchanged_image_costs_no_manifest_download() {
    let registry = SimulatedRegistry::start(b"old", healthy).await;
    let name = registry.name();
    let (dir, images) = temp_store().await;

    // A manager resolves a tag without storing the image.
    for _ in 0..2 {
        images.registry_distribution(&name, None, None).await.unwrap();
    }
    assert_eq!(registry.manifest_downloads(), 2, "the index and one manifest");
    pull(&images, &name).await.unwrap();
    assert_eq!(registry.manifest_downloads(), 2);

    drop(images);
    let images = ImageStore::open(dir.path().join("images"), RegistryAccess::default()).await;
    let images = images.unwrap();
    pull(&images, &name).await.unwrap();
    assert_eq!(registry.manifest_downloads(), 2);

    registry.tag("1", &registry.add_image(b"new"));
    assert_eq!(pulled_content(&images, &name).await.unwrap(), b"new");
}

#[tokio::test]
#[ignore = "needs root"]
async fn node_gets_documents_from_the_manager_that_resolved_them() {
    let registry = SimulatedRegistry::start(b"1", healthy).await;
    let (_dir, manager) = temp_store().await;
    let foreign: Platform = "linux/mips64le".parse().unwrap();
    let peers: Arc<PeerPlatforms> = Arc::new(|| vec!["linux/mips64le".parse().unwrap()]);
    manager.set_peer_platforms(&peers);
    let operator = |stack: &str| Restriction { stack: stack.to_owned(), repository_allowed: false };
    let shop = operator("shop");
    let resolved = manager.registry_distribution(&registry.name(), None, Some(&shop)).await;
    let root = resolved.unwrap().digest;
    let pinned = format!("{}@{root}", registry.name());
    assert_eq!(registry.manifest_downloads(), 3, "the index and a manifest for each platform");

    for restriction in [None, Some(shop)] {
        let (_dir, node) = temp_store().await;
        let access = restriction.as_ref();
        while let Some(digest) = node.next_missing_document(&pinned, access).await.unwrap() {
            let document = manager.recent_document(&pinned, &digest, access).unwrap();
            assert!(node.add_document(&pinned, &digest, b"forged").is_err());
            node.add_document(&pinned, &digest, &document).unwrap();
        }
        let options = PullOptions { restriction, ..PullOptions::default() };
        node.pull(&pinned, options, |_| ()).await.unwrap();
    }
    assert_eq!(registry.manifest_downloads(), 3);

    let index = manager.recent_document(&pinned, &root, None).unwrap();
    let index: Index = serde_json::from_slice(&index).unwrap();
    let digest = &index.select("", &foreign).unwrap().digest;
    assert!(manager.recent_document(&pinned, digest, None).is_some());
    assert_eq!(manager.recent_document(&pinned, &root, Some(&operator("bank"))), None);
    assert_eq!(manager.recent_document(&format!("other@{root}"), &root, None), None);
}

#[tokio::test]
#[ignore = "needs root"]
async fn registry_behind_a_redirect_gets_an_anonymous_token() {
    // The other registry is the same server under the name `localhost`.
    let registry = SimulatedRegistry::start(b"1", |request, response| {
        match (request.header("host").strip_prefix("127.0.0.1"), request.endpoint) {
            (Some(port), Endpoint::Manifest | Endpoint::Blob) => Response::new(307, "")
                .with_header("location", format!("http://localhost{port}{}", request.target)),
            // Its storage must be on another origin too.
            (None, Endpoint::Blob) if response.status == 307 => {
                let location = response.headers[0].1.replace("localhost", "127.0.0.1");
                Response::new(307, "").with_header("location", location)
            }
            _ => response,
        }
    })
    .await;
    let (_dir, images) = temp_store().await;

    let auth = RegistryAuth::new("user", "password", "");
    let options = PullOptions { auth, ..PullOptions::default() };
    images.pull(&registry.name(), options, |_| ()).await.unwrap();

    let has_password = |request: &Request| request.header("authorization").starts_with("Basic");
    assert!(!registry.requests().iter().any(has_password));
}

#[tokio::test]
#[ignore = "needs root"]
async fn stored_manifest_does_not_vouch_for_another_repository() {
    let registry = SimulatedRegistry::start(b"1", |request, response| {
        if request.target.contains("/other/") { Response::new(404, "") } else { response }
    })
    .await;
    let (_dir, images) = temp_store().await;
    let digest = pull(&images, &registry.name()).await.unwrap().digest;

    let error = pull(&images, &format!("{}/other/app@{digest}", registry.host())).await;

    assert!(matches!(error, Err(ImageError::NotInRegistry { .. })), "{error:?}");
}

#[tokio::test]
#[ignore = "needs root"]
async fn outage_keeps_the_index_of_a_pulled_tag() {
    let registry = SimulatedRegistry::start(b"1", healthy).await;
    let name = registry.name();
    let (_dir, images) = temp_store().await;
    let current = images.resolve_distribution(&name, None, None).await.unwrap();
    pull(&images, &name).await.unwrap();

    registry.set_behavior(|_, _| Response::new(429, "").with_header("retry-after", "3600"));
    let stale = images.resolve_distribution(&name, None, None).await.unwrap();
    assert!(stale.registry_error.as_ref().unwrap().contains("rate limit"), "{stale:?}");
    assert_eq!(crate::Distribution { registry_error: None, ..stale }, current);

    let pinned = format!("{name}@{}", current.digest);
    assert_eq!(images.resolve_distribution(&pinned, None, None).await.unwrap(), current);
}

#[tokio::test]
#[ignore = "needs root"]
async fn nested_index_is_pulled_transferred_and_removed() {
    let registry = SimulatedRegistry::start(b"", healthy).await;
    let mut foreign = registry.add_image(b"foreign");
    foreign["platform"] = json!({"os": "linux", "architecture": "mips64le"});
    let inner = registry.add_index(&[registry.add_attestation(), registry.add_image(b"native")]);
    let outer = registry.add_index(&[foreign, inner]);
    registry.tag("1", &outer);

    let (dir, source) = temp_store().await;
    assert_eq!(pulled_content(&source, &registry.name()).await.unwrap(), b"native");

    let root = outer["digest"].as_str().unwrap();
    let pinned = format!("{}@{root}", registry.name());
    let (_dir, destination) = temp_store().await;
    let mut missing = vec![root.to_owned()];
    while let Some(digest) = missing.pop() {
        assert!(source.image_has_blob(&pinned, None, &digest).await.unwrap());
        let (file, _) = source.open_blob(&digest).await.unwrap();
        destination.put_blob(&digest, tokio::fs::File::from_std(file)).await.unwrap();

        for (digest, _) in destination.required_documents(root).await.unwrap() {
            if missing.is_empty() && !destination.has_blob(&digest).await {
                missing.push(digest);
            }
        }
    }
    for layer in destination.required_layers(root).await.unwrap() {
        let (file, _) = source.open_blob(&layer.digest).await.unwrap();
        destination.put_blob(&layer.digest, tokio::fs::File::from_std(file)).await.unwrap();
    }
    let copy = destination.commit(&pinned, root, None).await.unwrap();
    assert_eq!(copy.id, source.get(&pinned).await.unwrap().id);

    // This store has never seen the indexes.
    let (_dir, stranger) = temp_store().await;
    let reference = ImageRef::parse(&registry.name()).unwrap();
    let options = AdmissionOptions::default();
    for (manifest, expected) in [(copy.digest, Some(root)), (from_bytes(b"other"), None)] {
        let confirmed = stranger.confirm_in_registry(&reference, &[manifest], &options).await;
        assert_eq!(confirmed.unwrap().as_deref(), expected);
    }

    source.remove(&registry.name(), crate::Force::Yes, [].into()).await.unwrap();
    assert_eq!(count_entries(&dir.path().join("images/blobs/sha256")), 0);
}

#[tokio::test]
#[ignore = "needs root"]
async fn plugin_is_found_below_a_nested_index() {
    let registry = SimulatedRegistry::start(b"", healthy).await;
    let mut manifest = registry.manifest(b"plugin");
    manifest["config"]["mediaType"] = json!("application/vnd.docker.plugin.v1+json");
    let inner = registry.add_index(&[registry.add(OCI_MANIFEST, manifest.to_string())]);
    let outer = registry.add_index(&[inner]);
    registry.tag("1", &outer);

    let (_dir, images) = temp_store().await;
    let plugin = images.resolve_plugin(&registry.name(), None).await.unwrap();
    assert_eq!(plugin.digest, outer["digest"].as_str().unwrap());
}

#[tokio::test]
#[ignore = "needs root, docker-registry"]
async fn nested_index_keeps_its_digest_through_load_and_push() {
    let source = SimulatedRegistry::start(b"", healthy).await;
    let inner = source.add_index(&[source.add_image(b"native"), source.add_attestation()]);
    let mut outer = source.add_index(&[inner]);
    let registry = RegistryProcess::start(false).await;
    let name = registry.image_name("app:1");
    outer["annotations"] = json!({"io.containerd.image.name": name});

    let (_dir, images) = temp_store().await;
    images.load(std::io::Cursor::new(source.archive(&outer))).await.unwrap();
    let pushed = images.push(&name, None, |_| ()).await.unwrap();

    assert_eq!(pushed.digest, outer["digest"].as_str().unwrap());
    let (_dir, other) = temp_store().await;
    assert_eq!(pulled_content(&other, &name).await.unwrap(), b"native");
}

#[tokio::test]
#[ignore = "needs root"]
async fn blob_sizes_are_optional() {
    let registry = SimulatedRegistry::start(b"", healthy).await;
    let mut manifest = registry.manifest(b"sizeless");
    manifest["layers"][0].as_object_mut().unwrap().remove("size");
    registry.tag("1", &registry.add(OCI_MANIFEST, manifest.to_string()));

    let (_dir, images) = temp_store().await;
    assert_eq!(pulled_content(&images, &registry.name()).await.unwrap(), b"sizeless");
}

/// Issues tokens only for the password "fresh" of the user "AWS".
fn requires_fresh_password(request: &Request, response: Response) -> Response {
    if request.endpoint != Endpoint::Token
        || request.header("authorization") == "Basic QVdTOmZyZXNo"
    {
        return response;
    }
    Response::new(401, r#"{"details": "access token has expired"}"#)
}

#[tokio::test]
#[ignore = "needs root"]
async fn credential_helper_replaces_missing_and_expired_credentials() {
    let registry = SimulatedRegistry::start(b"1", requires_fresh_password).await;
    let (dir, images) = temp_store().await;
    let pull_with = async |auth: Option<RegistryAuth>, restriction: Option<Restriction>| {
        let options = PullOptions { auth, restriction, ..PullOptions::default() };
        images.pull(&registry.name(), options, |_| ()).await
    };

    let expired = RegistryAuth::new("AWS", "expired", "");
    let error = pull_with(expired.clone(), None).await.unwrap_err().to_string();
    assert!(error.ends_with("access token has expired"), "{error}");

    let program = dir.path().join("helper");
    let script = format!(
        "#!/bin/sh\n[ \"$1 $(cat)\" = 'get {}' ] && echo '{}'\n",
        registry.host(),
        json!({"Username": "AWS", "Secret": "fresh"})
    );
    std::fs::write(&program, script).unwrap();
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    let helper = format!("{}={}", registry.host(), program.display()).parse().unwrap();
    let access = RegistryAccess { credential_helpers: vec![helper], ..RegistryAccess::default() };
    images.set_registries(access);

    pull_with(None, None).await.unwrap();
    pull_with(expired, None).await.unwrap();

    let operator = Restriction { stack: "shop".to_owned(), repository_allowed: false };
    let denied = pull_with(None, Some(operator)).await;
    assert!(matches!(denied, Err(ImageError::Unauthorized { .. })), "{denied:?}");
}

#[tokio::test]
async fn rejected_image_leaves_nothing_in_the_store() {
    let registry = SimulatedRegistry::start(b"content", healthy).await;
    let mut invalid_config = registry.manifest(b"content");
    invalid_config["config"] = registry.add(OCI_CONFIG, "{");
    let mut wrong_size = registry.manifest(b"content");
    wrong_size["layers"][0]["size"] = json!(1);

    let (dir, images) = temp_store().await;
    let manifests = [invalid_config, wrong_size];
    let manifests = manifests.map(|manifest| registry.add(OCI_MANIFEST, manifest.to_string()));
    for entries in [&manifests[..1], &manifests[1..], &[]] {
        registry.tag("1", &registry.add_index(entries));
        let error = pull(&images, &registry.name()).await.unwrap_err();

        for name in ["images/blobs/sha256", "images/partial"] {
            assert_eq!(count_entries(&dir.path().join(name)), 0, "{name} after: {error}");
        }
    }
}

#[tokio::test]
async fn rejected_image_leaves_the_blobs_of_another_pull() {
    let registry = SimulatedRegistry::start(b"content", healthy).await;
    let mut manifest = registry.manifest(b"content");
    manifest["config"] = registry.add(OCI_CONFIG, "{");
    registry.tag("1", &registry.add(OCI_MANIFEST, manifest.to_string()));
    let config = manifest["config"]["digest"].as_str().unwrap();

    let (_dir, images) = temp_store().await;
    let other_pull = images.create_lease();
    other_pull.add_blobs(vec![config.to_owned()]).await;

    pull(&images, &registry.name()).await.unwrap_err();
    assert!(images.has_blob(config).await);
}
