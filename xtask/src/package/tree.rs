//! The installed files below one folder, as they lie below a prefix such as `/usr/local`: programs without symbols, the
//! systemd unit, manual pages, completions, and the script that installs them. Symbols go to a folder beside it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{process, workspace};

/// Shells, and where each looks for completions below the prefix.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/swarmctl"),
    ("zsh", "share/zsh/site-functions/_swarmctl"),
    ("fish", "share/fish/vendor_completions.d/swarmctl.fish"),
];
const MANUAL: &str = "share/man/man1";
/// The path of the systemd unit below the prefix.
pub const UNIT: &str = "lib/systemd/system/swarmd.service";
/// The script that installs the folder. It is not installed itself.
pub const INSTALLER: &str = "install.sh";

/// The folder of installed files.
#[derive(Debug)]
pub struct Tree {
    pub root: PathBuf,
}

/// The folder with the symbols that belong to a tree of this name.
pub fn symbols_dir_name(name: &str) -> String {
    format!("{name}-debug")
}

impl Tree {
    /// Makes the tree `name` in `output` from built programs. An existing one is replaced.
    pub fn create(bin_dir: &Path, output: &Path, name: &str) -> Result<Tree> {
        let tree = Tree { root: output.join(name) };
        let symbols = output.join(symbols_dir_name(name));
        for dir in [&tree.root, &symbols] {
            if dir.exists() {
                fs::remove_dir_all(dir)?;
            }
            fs::create_dir_all(dir)?;
        }
        for binary in workspace::metadata()?.binaries {
            tree.add_binary(bin_dir, &binary, &symbols)?;
        }
        tree.add_docs()?;
        let deploy = workspace::root().join("deploy");
        tree.copy(&deploy.join("systemd/swarmd.service"), UNIT)?;
        tree.copy(&deploy.join(INSTALLER), INSTALLER)?;
        tree.copy(&workspace::root().join("LICENSE"), "share/doc/swarm/LICENSE")?;
        Ok(tree)
    }

    /// Separates a program from its debug symbols.
    fn add_binary(&self, bin_dir: &Path, name: &str, symbols: &Path) -> Result<()> {
        let built = bin_dir.join(name);
        if !built.is_file() {
            bail!("there is no {}: build it with  cargo build --release", built.display());
        }
        let installed = self.prepare_path(&format!("bin/{name}"))?;
        let debug = symbols.join(format!("{name}.debug"));
        let objcopy = || Command::new("objcopy");
        process::capture(objcopy().arg("--only-keep-debug").args([&built, &debug]))?;
        process::capture(objcopy().arg("--strip-all").args([&built, &installed]))?;
        let mut link = objcopy();
        link.arg(format!("--add-gnu-debuglink={}", debug.display())).arg(&installed);
        process::capture(&mut link).map(drop)
    }

    /// Adds the manual pages and the completions, which `swarmctl` prints.
    fn add_docs(&self) -> Result<()> {
        let swarmctl = || Command::new(self.root.join("bin/swarmctl"));
        for (shell, path) in COMPLETIONS {
            let script = process::capture(swarmctl().args(["completion", shell]))?;
            fs::write(self.prepare_path(path)?, script)?;
        }
        let pages = self.root.join(MANUAL);
        fs::create_dir_all(&pages)?;
        process::capture(swarmctl().arg("manual").arg(&pages)).map(drop)
    }

    fn copy(&self, from: &Path, to: &str) -> Result<()> {
        let to = self.prepare_path(to)?;
        fs::copy(from, to).with_context(|| format!("copy {}", from.display())).map(drop)
    }

    /// A path in the tree, with the folders above it.
    fn prepare_path(&self, path: &str) -> Result<PathBuf> {
        let path = self.root.join(path);
        fs::create_dir_all(path.parent().unwrap_or(&self.root))?;
        Ok(path)
    }
}
