//! Offsets the wall clock of a host's daemon and helpers through a preloaded library, `clock.c`.
//! Linux has no namespace for that clock, and the machine's clock must not change.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use crate::error::LabError;
use crate::layout::Layout;
use crate::tool::run;

const SOURCE: &str = include_str!("clock.c");

fn library_path(layout: &Layout) -> PathBuf {
    layout.dir.join("clock.so")
}

fn offset_path(layout: &Layout, host: &str) -> PathBuf {
    layout.host_dir(host).join("clock-offset")
}

/// Sets the offset of a host. It takes effect once the daemon has loaded the library.
pub(super) fn set_offset(layout: &Layout, host: &str, seconds: i64) -> Result<(), LabError> {
    let library = library_path(layout);
    if !library.exists() {
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-O2", "-x", "c", "-", "-ldl", "-o"]).arg(&library);
        run(&mut compiler, SOURCE)?;
    }

    // A process that has mapped the file would crash if it were truncated.
    let path = offset_path(layout, host);
    let file = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
    file.and_then(|mut file| file.write_all(&seconds.to_ne_bytes()))
        .map_err(LabError::with_path("write", &path))
}

/// Returns whether the process has loaded the library and follows the offset.
pub(super) fn is_loaded(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/maps")).is_ok_and(|maps| maps.contains("/clock-offset"))
}

/// Makes `command` load the library, if the host has ever had an offset.
pub(crate) fn preload(layout: &Layout, host: &str, command: &mut Command) {
    let path = offset_path(layout, host);
    if path.exists() {
        command.env("LD_PRELOAD", library_path(layout)).env("SWARM_LAB_CLOCK", path);
    }
}
