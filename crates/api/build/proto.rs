//! Compiles `.proto` files with a pure Rust compiler, so the build does not require `protoc`. The
//! build script of `swarm-rpc` uses this module too.

use std::error::Error;
use std::path::{Path, PathBuf};

use protox::Compiler;

/// Compiles the files in the `directories` of `root`. Cargo reruns the build script only if one of
/// these directories changes, so imports from any other directory are rejected.
pub fn compile(root: &Path, directories: &[&str]) -> Result<Compiler, Box<dyn Error>> {
    let mut compiler = Compiler::new([root])?;
    compiler.include_source_info(true).include_imports(true);
    for directory in directories {
        let directory = root.join(directory);
        println!("cargo:rerun-if-changed={}", directory.display());
        compiler.open_files(proto_files(&directory)?)?;
    }

    for file in compiler.files() {
        let directory = file.name().split('/').next().unwrap_or_default();
        if directory != "google" && !directories.contains(&directory) {
            return Err(
                format!("the files in {directories:?} may not import {}", file.name()).into()
            );
        }
    }
    Ok(compiler)
}

/// Returns the `.proto` files in `directory`, sorted so that the output is reproducible.
fn proto_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}
