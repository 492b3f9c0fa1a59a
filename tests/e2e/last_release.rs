//! A cluster of the last release is upgraded to this build, and rolled back.
//!
//! `SWARM_LAST_RELEASE_DIR` names the directory with the binaries of that release.
//! `cargo xtask qualify last-release` builds them from the Git history.
//!
//! - [`hosts`]: installs a version on a host, and selects the version of the leader.
//! - [`workload`]: what users have stored, and the checks that all of it is still usable.

mod hosts;
mod qualification;
mod workload;
