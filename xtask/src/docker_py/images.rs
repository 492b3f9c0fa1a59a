//! Images required by the tests. All are tags of one image built from Debian's busybox.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::lab::Lab;
use crate::process;

const BUSYBOX: &str = "/bin/busybox";
const IMAGE_TAGS: [&str; 4] =
    ["alpine:3.10", "alpine:latest", "busybox:latest", "hello-world:latest"];
/// Contents of `/etc/passwd`. Some tests run as these users.
const PASSWD_FILE: &str = "root:x:0:0:root:/root:/bin/sh
postgres:x:70:70:postgres:/var/lib/postgresql:/bin/sh
operator:x:11:0:operator:/root:/bin/sh
";
const GROUP_FILE: &str = "root:x:0:\npostgres:x:70:\n";

/// Creates the images on a node.
pub fn create(lab: &Lab, node: &str) -> Result<()> {
    let text = process::capture(Command::new("mktemp").args(["--directory"]))?;
    let root = Path::new(text.trim());
    let result = populate_rootfs(root).and_then(|()| import(lab, node, root));
    fs::remove_dir_all(root).with_context(|| format!("failed to remove {}", root.display()))?;
    result
}

fn populate_rootfs(root: &Path) -> Result<()> {
    for dir in ["bin", "dev", "etc", "proc", "root", "sys", "tmp", "var/opt"] {
        let dir = root.join(dir);
        fs::create_dir_all(&dir).with_context(|| format!("failed to create {}", dir.display()))?;
    }

    fs::set_permissions(root, fs::Permissions::from_mode(0o755))
        .context("failed to set permissions of the image root")?;
    fs::set_permissions(root.join("tmp"), fs::Permissions::from_mode(0o1777))
        .context("failed to set permissions of /tmp in the image")?;

    fs::write(root.join("etc/passwd"), PASSWD_FILE)
        .context("failed to write /etc/passwd in the image")?;
    fs::write(root.join("etc/group"), GROUP_FILE)
        .context("failed to write /etc/group in the image")?;

    fs::copy(BUSYBOX, root.join("bin/busybox"))
        .with_context(|| format!("failed to copy {BUSYBOX}"))?;
    let applets = process::capture(Command::new(BUSYBOX).arg("--list"))?;
    // BusyBox selects the applet by the name under which it is run.
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        let link = root.join("bin").join(applet);
        symlink("busybox", &link)
            .with_context(|| format!("failed to create {}", link.display()))?;
    }
    Ok(())
}

fn import(lab: &Lab, node: &str, root: &Path) -> Result<()> {
    let mut pack = Command::new("tar");
    pack.args(["--create", "--directory"]).arg(root).arg(".").stdout(Stdio::piped());
    let mut child = pack.spawn().context("failed to run tar")?;
    let archive = child.stdout.take().context("tar stdout is not piped")?;

    let args = ["image", "import", "--change", "CMD [\"sh\"]", "-", IMAGE_TAGS[0]];
    let imported = process::run(lab.node_command(node, &args)?.stdin(archive));
    // A failure of tar is reported first, because it also makes the import fail.
    if !child.wait().context("failed to wait for tar")?.success() {
        bail!("tar failed to archive {}", root.display());
    }
    imported?;

    for name in &IMAGE_TAGS[1..] {
        process::run(&mut lab.node_command(node, &["image", "tag", IMAGE_TAGS[0], name])?)?;
    }
    Ok(())
}
