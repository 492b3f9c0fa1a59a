//! The images that the tests expect: all of them are Debian's busybox under their names.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::lab::Lab;
use crate::process;

const BUSYBOX: &str = "/bin/busybox";
const NAMES: [&str; 4] = ["alpine:3.10", "alpine:latest", "busybox:latest", "hello-world:latest"];
/// Users in the images, as some tests run as one of them.
const USERS: &str = "root:x:0:0:root:/root:/bin/sh
postgres:x:70:70:postgres:/var/lib/postgresql:/bin/sh
operator:x:11:0:operator:/root:/bin/sh
";
const GROUPS: &str = "root:x:0:\npostgres:x:70:\n";

/// Makes the images on this node.
pub fn create(lab: &Lab, node: &str) -> Result<()> {
    let text = process::capture(Command::new("mktemp").args(["--directory"]))?;
    let root = Path::new(text.trim());
    let result = populate_rootfs(root).and_then(|()| import(lab, node, root));
    fs::remove_dir_all(root).with_context(|| format!("remove {}", root.display()))?;
    result
}

fn populate_rootfs(root: &Path) -> Result<()> {
    for dir in ["bin", "dev", "etc", "proc", "root", "sys", "tmp", "var/opt"] {
        let dir = root.join(dir);
        fs::create_dir_all(&dir).with_context(|| format!("make {}", dir.display()))?;
    }
    let permissions = |mode| fs::Permissions::from_mode(mode);
    fs::set_permissions(root, permissions(0o755)).context("open the image's root to all users")?;
    fs::set_permissions(root.join("tmp"), permissions(0o1777))
        .context("open the image's /tmp to all")?;
    fs::write(root.join("etc/passwd"), USERS).context("write the image's users")?;
    fs::write(root.join("etc/group"), GROUPS).context("write the image's groups")?;
    fs::copy(BUSYBOX, root.join("bin/busybox")).with_context(|| format!("copy {BUSYBOX}"))?;
    let applets = process::capture(Command::new(BUSYBOX).arg("--list"))?;
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        let link = root.join("bin").join(applet);
        symlink("busybox", &link).with_context(|| format!("make {}", link.display()))?;
    }
    Ok(())
}

fn import(lab: &Lab, node: &str, root: &Path) -> Result<()> {
    let mut pack = Command::new("tar");
    pack.args(["--create", "--directory"]).arg(root).arg(".").stdout(Stdio::piped());
    let mut child = pack.spawn().context("run tar")?;
    let archive = child.stdout.take().context("tar has no output")?;
    let args = ["image", "import", "--change", "CMD [\"sh\"]", "-", NAMES[0]];
    let imported = process::run(lab.on(node, &args)?.stdin(archive));
    if !child.wait().context("wait for tar")?.success() {
        bail!("tar could not read {}", root.display());
    }
    imported?;
    for name in &NAMES[1..] {
        process::run(&mut lab.on(node, &["image", "tag", NAMES[0], name])?)?;
    }
    Ok(())
}
