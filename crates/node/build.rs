//! Passes the function order that `cargo xtask order-functions` records to the linker, so that an idle daemon maps less
//! code. Without `SWARM_FUNCTION_ORDER`, the linker's default order applies. See `docs/adr/0105-function-order.md`.

/// Absolute path of a file with one symbol per line. Requires LLD.
const ORDER_FILE_ENV: &str = "SWARM_FUNCTION_ORDER";

fn main() {
    println!("cargo::rerun-if-env-changed={ORDER_FILE_ENV}");
    let Ok(path) = std::env::var(ORDER_FILE_ENV) else { return };
    println!("cargo::rerun-if-changed={path}");
    // `-Wl,` would split a path that contains a comma.
    println!("cargo::rustc-link-arg-bins=-Xlinker");
    println!("cargo::rustc-link-arg-bins=--symbol-ordering-file={path}");
    // Symbols of an earlier build are harmless.
    println!("cargo::rustc-link-arg-bins=-Wl,--no-warn-symbol-ordering");
}
