//! `swarmd inspect` (invoked by `swarmctl cluster snapshot inspect`): summarizes a snapshot offline
//! without revealing secrets.

use std::io::{self, Write};

use anyhow::{Context, Result};

use super::{format_snapshot, open_snapshot};
use crate::args::{Args, InspectArgs};
use crate::state::StateDir;

/// Reads and validates the entire snapshot, then prints its summary.
pub fn run(args: &Args, options: &InspectArgs) -> Result<()> {
    let local_state = StateDir::new(&args.state_dir);
    let file = options.file.display().to_string();
    let recovered = open_snapshot(&local_state, &options.file, options.key_file.as_deref())
        .with_context(|| file.clone())?;

    let text = format_snapshot(&recovered, &file, options.json);
    Ok(io::stdout().write_all(text.as_bytes())?)
}
