//! Hostile and unusual contents of a repository.

use std::os::unix::fs::symlink;

use futures::TryStreamExt;
use swarm_build_context::wire::{self, FileSet};
use swarm_build_context::{ContextCache, ContextKey};
use swarm_client::build::{BuildOptions, ContextSource};
use swarm_stack_source::{Checkout, ConvertRequest, ErrorKind};

use crate::origin::{COMPOSE, Origin, helper};

const BUILD: &str = "services:\n  web:\n    build: app\n";
const LFS_POINTER: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:0\nsize 9\n";

/// Uploads a context to `cache`. Returns the names of its files, and how many were sent.
async fn upload(
    checkout: &Checkout,
    options: &BuildOptions,
    cache: &ContextCache,
) -> (Vec<String>, usize) {
    let upload = checkout.open(options).await.unwrap();
    let (header, entries) = wire::read_listing(&mut &upload.listing[..]).unwrap();
    let key = ContextKey { id: header.name, description: String::new() };
    let transfer = cache.begin(Some(key), entries, true).unwrap();

    let chunks = (upload.read_files)(FileSet::new(&transfer.missing_files()));
    let bytes = chunks.try_collect::<Vec<_>>().await.unwrap().concat();
    let (snapshot, stats) = wire::read_files(&mut &bytes[..], transfer).unwrap();

    let files = std::fs::read_dir(snapshot.root()).unwrap();
    let mut names: Vec<_> =
        files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    (names, stats.files)
}

async fn rejection(origin: &Origin) -> String {
    let error = origin.load().await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::InvalidContent, "{error}");
    error.message
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn paths_and_links_cannot_leave_checkout() {
    let origin = Origin::new();
    for (target, name) in [("/etc/passwd", "absolute"), ("../home", "parent"), ("data", "inside")] {
        symlink(target, origin.path().join(name)).unwrap();
    }
    let config = |path: &str| format!("{COMPOSE}configs:\n  c:\n    file: {path}\n");
    origin.commit(&[("data", "text"), ("compose.yaml", &config("inside"))]);
    origin.load().await.unwrap();
    let paths = ["absolute", "parent/.gitconfig", "../git/config", "/proc/self/environ"];
    let builds = ["..", "/usr", "parent"].map(|path| BUILD.replace("app", path));
    for compose in paths.map(config).into_iter().chain(builds) {
        origin.commit(&[("compose.yaml", &compose)]);
        let message = rejection(&origin).await;
        assert!(message.starts_with("compose.yaml:") && message.contains("outside"), "{message}");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn context_honors_ignore_file_and_has_stable_digest() {
    let origin = Origin::new();
    origin.commit(&[
        ("compose.yaml", BUILD),
        ("app/Dockerfile", "FROM scratch"),
        ("app/.dockerignore", "*.log"),
        ("app/a.log", ""),
    ]);
    let (stack, checkout) = origin.load().await.unwrap();
    let build = &stack.builds[0];
    let cache_dir = tempfile::tempdir().unwrap();
    let cache = ContextCache::open(cache_dir.path().to_owned()).unwrap();
    // The node may reject a build before it requests any file.
    drop(checkout.open(&build.options).await.unwrap());
    for expected_count in [2, 0] {
        let (names, count) = upload(&checkout, &build.options, &cache).await;
        assert_eq!(names, [".dockerignore", "Dockerfile"]);
        assert_eq!(count, expected_count);
    }
    let host_files = BuildOptions { context: "/etc".into(), ..build.options.clone() };
    assert!(checkout.open(&host_files).await.is_err());
    for (name, is_same) in [("README", true), ("app/a.log", true), ("app/main.c", false)] {
        origin.commit(&[(name, "changed")]);
        let (stack, checkout) = origin.load().await.unwrap();
        assert_eq!(stack.builds[0].input_digest == build.input_digest, is_same, "{name}");
        let (_, count) = upload(&checkout, &build.options, &cache).await;
        assert_eq!(count, usize::from(!is_same), "{name}");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn submodules_and_lfs_files_are_reported_when_used() {
    let origin = Origin::new();
    let commit = origin.commit(&[
        ("compose.yaml", COMPOSE),
        ("app/Dockerfile", "FROM scratch"),
        ("app/model.bin", LFS_POINTER),
        (".gitattributes", "*.bin filter=lfs"),
    ]);
    std::fs::create_dir(origin.path().join("vendor")).unwrap();
    origin.git(&format!("update-index --add --cacheinfo 160000,{commit},vendor"));
    origin.commit(&[]);
    assert_eq!(origin.load().await.unwrap().0.warnings, Vec::<String>::new());
    for (compose, expected) in [
        (BUILD.to_owned(), "app/model.bin is a Git LFS file"),
        (format!("{COMPOSE}configs: {{c: {{file: app/model.bin}}}}"), "is a Git LFS file"),
        ("include: [vendor/compose.yaml]".to_owned(), "vendor is a submodule"),
        (
            "services: {web: {image: i, volumes: ['./app:/a:ro']}}".to_owned(),
            "app/model.bin is a Git LFS file",
        ),
    ] {
        origin.commit(&[("compose.yaml", &compose)]);
        let message = rejection(&origin).await;
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn oversized_and_malformed_trees_fail_the_commit() {
    let origin = Origin::new();
    let publish = |entries: &str| {
        let tree = origin.git_with_input("mktree", entries);
        let commit = origin.git(&format!("commit-tree -m change {tree}"));
        origin.git(&format!("update-ref refs/heads/trunk {commit}"));
    };
    let blob = origin.git_with_input("hash-object -w --stdin", &"x".repeat(8 << 20));
    publish(
        &(0..70).map(|index| format!("100644 blob {blob}\t{index}\n")).collect::<Vec<_>>().concat(),
    );
    let message = rejection(&origin).await;
    assert!(message.contains("the commit is too large"), "{message}");
    let tree = origin.git_with_input("mktree", &format!("100644 blob {blob}\t.gitconfig\n"));
    for name in ["..", ".git"] {
        publish(&format!("040000 tree {tree}\t{name}\n"));
        let message = rejection(&origin).await;
        assert!(message.contains("invalid path"), "{message}");
    }
}

fn single_file(text: &str) -> ConvertRequest {
    let mut request = ConvertRequest::default();
    request.options.stack = "shop".into();
    request.options.files.push("compose.yaml".into());
    request.contents.insert("compose.yaml".into(), text.into());
    request
}

#[tokio::test]
#[ignore = "needs root"]
async fn converts_files_in_memory_without_host_access() {
    let helper = helper();
    let mut request = single_file("include: [web.yaml]");
    request.contents.insert("web.yaml".into(), COMPOSE.into());
    assert_eq!(helper.converter().convert(&request).await.unwrap().spec.services.len(), 1);
    assert_eq!(helper.converter().convert(&single_file(BUILD)).await.unwrap().builds.len(), 1);
    for text in ["include: [/etc/passwd]", "services: {web: {image: '${PATH:?}'}}"] {
        let request = single_file(text);
        let error = helper.converter().convert(&request).await.unwrap_err();
        assert!(!error.is_transient() && error.message.starts_with("compose.yaml:"), "{error}");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn read_only_file_of_a_submodule_becomes_a_config() {
    // The submodule is an earlier commit of the same repository, and thus on the same server.
    let origin = Origin::new();
    let library = origin.commit(&[("site.conf", "listen 80;")]);
    let url = origin.server.url("public");
    let modules = format!("[submodule \"lib\"]\npath = vendor/lib\nurl = {url}\n");
    let mounting = |mount: &str| format!("services: {{web: {{image: i, volumes: ['{mount}']}}}}");
    std::fs::create_dir_all(origin.path().join("vendor/lib")).unwrap();
    origin.git(&format!("update-index --add --cacheinfo 160000,{library},vendor/lib"));
    let compose = mounting("./vendor/lib/site.conf:/etc/site.conf:ro");
    origin.commit(&[(".gitmodules", &modules), ("compose.yaml", &compose)]);

    let stack = origin.load().await.unwrap().0.spec;
    assert_eq!(stack.configs[0].spec.as_ref().unwrap().data, b"listen 80;");
    let container = stack.services[0].spec.as_ref().unwrap().container().unwrap();
    assert!(container.mounts.is_empty());
    assert_eq!(container.configs[0].file.as_ref().unwrap().name, "/etc/site.conf");

    for (directory, destination) in [("leak", "/etc"), ("loop", ".")] {
        std::fs::create_dir(origin.path().join(directory)).unwrap();
        std::os::unix::fs::symlink(destination, origin.path().join(directory).join("link"))
            .unwrap();
    }
    for (mount, expected) in [
        ("./site.conf:/a", "must be absolute"),
        ("./leak:/a:ro", "outside the checkout"),
        ("./loop:/a:ro", "too many levels"),
        ("../../etc/passwd:/a:ro", "outside the checkout"),
    ] {
        origin.commit(&[("compose.yaml", &mounting(mount))]);
        let message = rejection(&origin).await;
        assert!(message.contains(expected), "{message}");
    }
}
