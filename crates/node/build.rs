//! Enables identical code folding for release builds of `swarmd`, whose idle memory is mostly mapped code (ADR 104).

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// Rust does not guarantee that different functions have different addresses, so all functions can be folded.
const FOLD_FLAG: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var("PROFILE").as_deref() == Ok("release") && is_flag_supported() == Some(true) {
        println!("cargo::rustc-link-arg-bins={FOLD_FLAG}");
    }
}

/// Links an empty program with the flag. LLD supports it, but GNU ld, the default for some targets, does not.
fn is_flag_supported() -> Option<bool> {
    let out_dir = env::var_os("OUT_DIR")?;
    let source = Path::new(&out_dir).join("probe.rs");
    fs::write(&source, "fn main() {}").ok()?;
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(out_dir).arg("--target").arg(env::var_os("TARGET")?);
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").ok()?;
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Some(rustc.arg(format!("-Clink-arg={FOLD_FLAG}")).output().ok()?.status.success())
}
