//! A signed-in session of the web UI, as `swarmctl ui` serves it.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::bench::case::Settings;
use crate::bench::netns::{Server, retry};
use crate::bench::system::System;
use crate::process;

pub struct WebUi {
    _server: Server,
    /// The scheme, the host and the port.
    origin: String,
    cookies: PathBuf,
    /// The second secret of the session, which a browser's script sends in a header.
    page_key: String,
}

impl WebUi {
    pub fn start(system: &dyn System, settings: &Settings) -> Result<Self> {
        let output = settings.work_dir.join("ui.out");
        let mut serve = system.cli_command(&["ui", "--no-open"])?;
        let server = Server::spawn_with_output(&mut serve, File::create(&output)?.into())?;

        let link = retry(|| {
            let text = fs::read_to_string(&output)?;
            let link = text.split_whitespace().find(|word| word.starts_with("http://"));
            link.map(str::to_owned).context("swarmctl ui has printed no link")
        })?;
        let origin = link.splitn(4, '/').take(3).collect::<Vec<_>>().join("/");

        let cookies = settings.work_dir.join("ui.cookies");
        let page = process::capture(curl().arg("--cookie-jar").arg(&cookies).arg(link))?;
        let key = page.split_once("data-page-key=\"").and_then(|(_, rest)| rest.split_once('"'));
        let (page_key, _) = key.context("the web UI has sent no page key")?;
        Ok(Self { _server: server, origin, cookies, page_key: page_key.to_owned() })
    }

    /// Returns a command that fails unless the page at `path` is served.
    pub fn request(&self, path: &str) -> Command {
        let mut command = curl();
        command.arg("--cookie").arg(&self.cookies);
        command.arg("--header").arg(format!("x-swarm-page: {}", self.page_key));
        command.arg(format!("{}{path}", self.origin));
        command
    }
}

fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--fail", "--noproxy", "*"]);
    command
}
