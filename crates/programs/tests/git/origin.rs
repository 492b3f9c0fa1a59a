//! A repository on a test server.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};

use swarm_stack_source::{
    Checkout, ConvertedStack, LoadOptions, Repository, SourceError, StackHelper,
};
use tempfile::TempDir;

use crate::server::HttpServer;

pub const COMPOSE: &str = "services:\n  web:\n    image: busybox\n";

pub fn helper() -> StackHelper {
    StackHelper::new(env!("CARGO_BIN_EXE_swarmd-stack").into())
}

pub struct Origin {
    dir: TempDir,
    pub server: HttpServer,
}

impl Origin {
    /// Creates a repository without commits, whose default branch is `trunk`.
    pub fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let origin = Self { server: HttpServer::start(dir.path()), dir };
        origin.git("init -q -b trunk");
        origin
    }

    pub fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Runs `git` with space-separated arguments, and returns its output.
    pub fn git(&self, args: &str) -> String {
        self.git_with_input(args, "")
    }

    pub fn git_with_input(&self, args: &str, input: &str) -> String {
        let mut git = Command::new("git");
        git.args(["-c", "user.name=a", "-c", "user.email=a@example.com"]).args(args.split(' '));
        git.env("GIT_CONFIG_GLOBAL", "/dev/null").current_dir(self.path());
        let mut child = git.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "git {args}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Commits the files in addition to the existing ones, and returns the ID of the commit.
    pub fn commit(&self, files: &[(&str, &str)]) -> String {
        for (name, text) in files {
            let path = self.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        self.git("add -A");
        self.git("commit -q --allow-empty -m change");
        self.git("rev-parse HEAD")
    }

    /// Returns the repository with the behavior `mode` of [`HttpServer`].
    pub fn repository(&self, mode: &str, git_ref: &str) -> Repository {
        Repository { url: self.server.url(mode), git_ref: git_ref.into(), ..Repository::default() }
    }

    /// Loads the default branch.
    pub async fn load(&self) -> Result<(ConvertedStack, Checkout), SourceError> {
        load(&self.repository("public", "")).await
    }
}

/// Resolves the ref and loads its default files.
pub async fn load(repository: &Repository) -> Result<(ConvertedStack, Checkout), SourceError> {
    let commit = helper().resolve(repository).await?;
    let options = LoadOptions { stack: "shop".into(), ..LoadOptions::default() };
    helper().load(repository, &commit, &options).await
}
