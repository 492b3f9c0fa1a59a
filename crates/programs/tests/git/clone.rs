//! Clones for the builder.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};

use swarm_git::protocol::CloneRequest;
use swarm_git::{GitClient, SourceError};
use tempfile::TempDir;

use crate::origin::{Origin, helper};

async fn clone(git: &GitClient, url: &str, keep_git_dir: bool) -> Result<TempDir, SourceError> {
    let dir = tempfile::tempdir().unwrap();
    let request = CloneRequest {
        url: url.into(),
        git_ref: "HEAD".into(),
        keep_git_dir,
        ..CloneRequest::default()
    };
    git.clone_to(&request, dir.path()).await?;
    Ok(dir)
}

/// Returns a repository whose directory `library` is a submodule.
fn with_submodule(url: &str, commit: &str) -> Origin {
    let origin = Origin::new();
    let modules = format!("[submodule \"library\"]\npath = library\nurl = {url}\n");
    origin.commit(&[(".gitmodules", &modules)]);
    origin.git(&format!("update-index --add --cacheinfo 160000,{commit},library"));
    origin.git("commit -q -m submodule");
    origin
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn clone_includes_submodules_and_belongs_to_root() {
    let library = Origin::new();
    let commit = library.commit(&[("file", "text")]);
    let origin = with_submodule(&library.server.url("public"), &commit);

    let dir = clone(helper().git(), &origin.server.url("public"), false).await.unwrap();

    assert_eq!(fs::read_to_string(dir.path().join("library/file")).unwrap(), "text");
    assert!(!dir.path().join(".git").exists());
    for path in ["", "library", "library/file"] {
        let metadata = dir.path().join(path).metadata().unwrap();
        assert_eq!((metadata.uid(), metadata.gid()), (0, 0), "{path}");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn clone_verifies_the_checksum() {
    let origin = Origin::new();
    let commit = origin.commit(&[("file", "text")]);

    for (checksum, is_accepted) in [(&commit[..8], true), ("0000000000", false)] {
        let dir = tempfile::tempdir().unwrap();
        let request = CloneRequest {
            url: origin.server.url("public"),
            git_ref: "HEAD".into(),
            checksum: checksum.into(),
            ..CloneRequest::default()
        };
        let result = helper().git().clone_to(&request, dir.path()).await;
        assert_eq!(result.is_ok(), is_accepted, "{checksum}");
    }
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn clone_cannot_reach_files_of_the_host() {
    let local = Origin::new();
    let commit = local.commit(&[("file", "private")]);
    let origin = with_submodule(local.path().to_str().unwrap(), &commit);
    clone(helper().git(), &origin.server.url("public"), false).await.unwrap_err();

    let file = local.path().join("file");
    chown(&file, Some(1000), None).unwrap();
    let origin = Origin::new();
    symlink(local.path(), origin.path().join("link")).unwrap();
    origin.commit(&[]);
    clone(helper().git(), &origin.server.url("public"), false).await.unwrap();
    assert_eq!(file.metadata().unwrap().uid(), 1000);
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn password_in_url_is_used_but_not_revealed() {
    let origin = Origin::new();
    origin.commit(&[]);
    let url = origin.server.url("private").replace("://", "://me:hunter%32@");

    let dir = clone(helper().git(), &url, true).await.unwrap();
    assert!(!fs::read_to_string(dir.path().join(".git/config")).unwrap().contains("hunter"));

    let error = clone(helper().git(), &url.replace("%32", "3"), true).await.unwrap_err();
    assert!(!error.message.contains("hunter"), "{error}");
}

#[tokio::test]
#[ignore = "needs root, git"]
async fn clone_uses_the_proxy_except_for_loopback() {
    let proxy = Origin::new();
    proxy.commit(&[("proxied", "")]);
    let direct = Origin::new();
    direct.commit(&[("direct", "")]);
    let lookup = |name: &str| (name == "HTTP_PROXY").then(|| proxy.server.url(""));
    let git = GitClient::with_environment(env!("CARGO_BIN_EXE_swarmd-stack").into(), &lookup);

    let dir = clone(&git, "http://git.invalid/public", false).await.unwrap();
    assert!(dir.path().join("proxied").exists());

    let dir = clone(&git, &direct.server.url("public"), false).await.unwrap();
    assert!(dir.path().join("direct").exists());
}
