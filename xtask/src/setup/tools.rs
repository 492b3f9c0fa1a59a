//! The third-party tools that tests, benchmarks and the book ask for by name.
//!
//! A tool is either a system package or a download. A download is stored as `target/clients/NAME`,
//! and a program on `PATH` never takes its place.
//!
//! Packages from conda-forge, PyPI and npm have exact versions, and so do their dependencies.
//! Debian packages are pinned by a stable release: its upstream versions are frozen, whereas an
//! exact revision leaves the archive with the next point release.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use super::Probe::{self, Binary, File};
use super::download::Source::{self, Conda, Debian, HostDebian, Npm, Python, Script, WheelDir};
use super::download::{self, Download};
use super::{Package, install_missing};
use crate::workspace;

/// Tools that `cargo xtask verify` must not depend on, and that `cargo xtask setup` leaves out.
/// Docker Engine 28 is only in Debian testing, which will drop it. The databases take minutes to
/// test, three tools serve the package repositories, Wine needs a cross-compiled client, Glewlwyd
/// is a second identity provider, and the others serve comparisons.
pub const QUALIFICATION_ONLY: [&str; 14] = [
    "apt-ftparchive",
    "createrepo_c",
    "databases",
    "databases-new",
    "dnf",
    "docker-engine",
    "etcd",
    "glewlwyd",
    "keepalived",
    "mmdebstrap",
    "proxy-peers",
    "rsync",
    "wine",
    "wireguard-go",
];

const TOOLS: &[Tool] = &[
    system(
        "aiosmtpd",
        "python3-aiosmtpd",
        File("/usr/lib/python3/dist-packages/aiosmtpd"),
        "mail server for notifications",
    ),
    system("apt-ftparchive", "apt-utils", Binary("apt-ftparchive"), "apt repository"),
    system("bsdtar", "libarchive-tools", Binary("bsdtar"), "third-party layer writer"),
    system("buildah", "buildah", Binary("buildah"), "third-party image builder"),
    system("busybox", "busybox-static", File("/bin/busybox"), "minimal image"),
    system("chromium", "chromium-headless-shell", Binary("chromium-headless-shell"), "web UI"),
    system("clang-14", "clang-14", Binary("clang-14"), "check of the embedded BPF objects"),
    system("createrepo_c", "createrepo-c", Binary("createrepo_c"), "dnf repository"),
    system("curl", "curl", Binary("curl"), "third-party HTTPS client"),
    system("dnf", "dnf", Binary("dnf"), "installation from the dnf repository"),
    system("docker-registry", "docker-registry", Binary("docker-registry"), "image registry"),
    system("ethtool", "ethtool", Binary("ethtool"), "links without offloads"),
    system("fish", "fish", Binary("fish"), "shell completion"),
    system(
        "flask",
        "python3-flask",
        File("/usr/lib/python3/dist-packages/flask"),
        "the tutorial's application",
    ),
    system("fusermount3", "fuse3", Binary("fusermount3"), "mounts of the rclone volume plugin"),
    system("git", "git", Binary("git"), "Git build contexts and followed stacks"),
    system("gpg", "gnupg", Binary("gpg-agent"), "signatures of packages and repositories"),
    system("gunicorn", "gunicorn", File("/usr/bin/gunicorn"), "the tutorial's application"),
    system("iptables", "iptables", Binary("iptables-legacy"), "third-party firewall rules"),
    system("mkfs.xfs", "xfsprogs", Binary("mkfs.xfs"), "filesystem with reflinks"),
    system("mmdebstrap", "mmdebstrap", Binary("mmdebstrap"), "base image of a template"),
    system("oathtool", "oathtool", Binary("oathtool"), "third-party authenticator"),
    system("openssl", "openssl", Binary("openssl"), "third-party TLS client"),
    system("postgresql", "postgresql", File("/usr/lib/postgresql"), "containerized database"),
    system("ps", "procps", Binary("ps"), "process inspection"),
    system(
        "psycopg2",
        "python3-psycopg2",
        File("/usr/lib/python3/dist-packages/psycopg2"),
        "the tutorial's application",
    ),
    system("python3", "python3", Binary("python3"), "test scripts"),
    system("rpmbuild", "rpm", Binary("rpmbuild"), "RPM package"),
    system("rsync", "rsync", Binary("rsync"), "baseline for volume moves"),
    system("shellcheck", "shellcheck", Binary("shellcheck"), "scripts of the templates"),
    system("skopeo", "skopeo", Binary("skopeo"), "third-party registry client"),
    system("ssh", "openssh-client", Binary("ssh"), "SSH client, agent and keys"),
    system("sshd", "openssh-server", File("/usr/sbin/sshd"), "SSH transport"),
    system("tini", "tini", Binary("tini-static"), "--init with an external runtime"),
    system("tmux", "tmux", Binary("tmux"), "terminal screen capture"),
    system("umoci", "umoci", Binary("umoci"), "OCI layout modification"),
    system("zsh", "zsh", Binary("zsh"), "shell completion"),
    files("actionlint", &[Conda(&["actionlint=1.7.12=0"])], &[("bin/actionlint", "actionlint")]),
    tree(
        "ansible",
        &[
            Python(include_str!("locks/ansible.txt")),
            WheelDir { wheel: "ansible==12.3.0", dir: "ansible_collections/community/docker/" },
        ],
    ),
    tree("browser", &[Python(include_str!("locks/browser.txt"))]),
    files("buf", &[Conda(&["buf=1.66.0=0"])], &[("bin/buf", "buf")]),
    // Later Debian releases do not have the package.
    tree("cadvisor", &[Debian("bullseye", &["cadvisor"])]),
    files(
        "cli-plugins",
        &[
            Conda(&["docker-buildx=0.29.1=0", "docker-compose=2.40.1=0"]),
            Script { path: "wrapper", text: BUILDX_WRAPPER },
        ],
        &[
            ("wrapper", "cli-plugins/docker-buildx"),
            ("bin/docker-buildx", "cli-plugins/buildx"),
            ("bin/docker-compose", "cli-plugins/docker-compose"),
        ],
    ),
    files(
        "cli-plugins-new",
        &[Conda(&["docker-buildx=0.34.1=0", "docker-compose=5.5.1=0"])],
        &[
            ("bin/docker-buildx", "cli-plugins-new/buildx/docker-buildx"),
            ("bin/docker-compose", "cli-plugins-new/compose/docker-compose"),
        ],
    ),
    files(
        "cli-plugins-old",
        &[Debian("trixie", &["docker-buildx", "docker-compose"])],
        &[("usr/libexec/docker/cli-plugins", "cli-plugins-old")],
    ),
    tree("cosign2", &[Debian("trixie", &["cosign"])]),
    files("cosign3", &[Conda(&["cosign=3.0.4=0"])], &[("bin/cosign", "cosign3/usr/bin/cosign")]),
    tree("databases", &[Debian("bookworm", DATABASE_PACKAGES)]),
    tree("databases-new", &[Conda(NEW_DATABASE_PACKAGES)]),
    files("docker", &[Conda(&["docker-cli=28.3.1=0"])], &[("bin/docker", "docker")]),
    files("docker-new", &[Conda(&["docker-cli=29.5.2=0"])], &[("bin/docker", "docker-new")]),
    // setuptools builds the dependencies that have no wheel, and provides `distutils`.
    tree(
        "docker-compose",
        &[
            Python("setuptools==75.8.0 wheel==0.45.1"),
            Python(include_str!("locks/docker-compose.txt")),
        ],
    ),
    tree(
        "docker-engine",
        &[Debian("forky", &["docker.io=28.5.2+*"]), Debian("bookworm", &["containerd", "runc"])],
    ),
    tree("etcd", &[Debian("bookworm", &["etcd-server", "etcd-client"])]),
    tree("glewlwyd", &[Debian("bookworm", GLEWLWYD_PACKAGES)]),
    files("grype", &[Conda(&["grype=0.110.0=0"])], &[("bin/grype", "grype")]),
    tree("keepalived", &[Debian("bookworm", KEEPALIVED_PACKAGES)]),
    tree("knot", &[Debian("bookworm", KNOT_PACKAGES)]),
    files("lychee", &[Conda(&["lychee=0.23.0=0"])], &[("bin/lychee", "lychee")]),
    files("mdbook", &[Conda(&["mdbook=0.5.2=0"])], &[("bin/mdbook", "mdbook")]),
    tree(
        "node-oidc-provider",
        &[
            Conda(NODE_PACKAGES),
            Npm {
                manifest: include_str!("locks/node-oidc-provider/package.json"),
                lock: include_str!("locks/node-oidc-provider/package-lock.json"),
            },
        ],
    ),
    tree(
        "oci-schema",
        &[
            Python("attrs==23.2.0 jsonschema==4.17.3 pyrsistent==0.20.0"),
            Debian("trixie", &["golang-github-opencontainers-specs-dev"]),
        ],
    ),
    // The provider fails with later releases of Authlib than the one in the lock file.
    tree("oidc-provider", &[Python(include_str!("locks/oidc-provider.txt"))]),
    tree("opentofu", &[Conda(&["opentofu=1.11.5=0", "terraform-provider-docker=4.2.0=0"])]),
    // Earlier releases do not provide renewal information.
    tree("pebble", &[Debian("trixie", &["pebble"])]),
    files("prometheus", &[Debian("bookworm", &["prometheus"])], &[("usr/bin", "prometheus")]),
    tree("proxy-peers", &[Debian("bookworm", PROXY_PEER_PACKAGES)]),
    tree("python-linters", &[Python(include_str!("locks/python-linters.txt"))]),
    files("rclone", &[Conda(&["rclone=1.73.3=0"])], &[("bin/rclone", "rclone")]),
    tree("rsyslog", &[Debian("bookworm", &["rsyslog", "libestr0", "libfastjson4"])]),
    tree("runc", &[Debian("bookworm", &["runc"])]),
    tree("runsc", &[Debian("trixie", &["runsc"])]),
    tree("sen", &[Python(include_str!("locks/sen.txt"))]),
    files("sops", &[Conda(&["go-sops=3.13.1=1"])], &[("bin/sops", "sops")]),
    // sudo loads the PAM modules of this machine.
    tree("sudo", &[HostDebian("sudo")]),
    files("syft", &[Conda(&["syft=1.44.0=0"])], &[("bin/syft", "syft")]),
    tree("testcontainers", &[Python(include_str!("locks/testcontainers.txt"))]),
    tree(
        "testcontainers-node",
        &[
            Conda(NODE_PACKAGES),
            Npm {
                manifest: include_str!("locks/testcontainers-node/package.json"),
                lock: include_str!("locks/testcontainers-node/package-lock.json"),
            },
        ],
    ),
    files("traefik", &[Conda(&["traefik=3.7.1=0"])], &[("bin/traefik", "traefik")]),
    files("weed", &[Conda(&["seaweedfs=4.18=0"])], &[("bin/weed", "weed")]),
    // The Wine of Debian 12 lacks `bcryptprimitives.dll`, which Rust's standard library imports.
    tree("wine", &[Debian("trixie", WINE_PACKAGES), Script { path: "run", text: WINE_WRAPPER }]),
    // The release of Debian 12 lacks the offloads that make it several times faster.
    files(
        "wireguard-go",
        &[Debian("trixie", &["wireguard-go"])],
        &[("usr/bin/wireguard-go", "wireguard-go")],
    ),
];

/// Wine, and the libraries that its console programs need.
const WINE_PACKAGES: &[&str] = &["wine64", "libwine", "libc6", "libunwind8", "libz-mingw-w64"];

/// Runs a program of Wine as root. Wine starts its other programs at fixed paths and needs a newer C
/// library, so its tree covers `/usr` in a mount namespace. Wine loads zlib only with the signature
/// that the package's installation script would add.
const WINE_WRAPPER: &str = r#"#!/bin/sh -e
tree=${0%/*}
zlib=$tree/usr/lib/x86_64-linux-gnu/wine/x86_64-windows/zlib1.dll
if [ ! -e "$zlib" ]; then
    cp "$tree/usr/x86_64-w64-mingw32/lib/zlib1.dll" "$zlib.$$"
    printf 'Wine builtin DLL\0' | dd of="$zlib.$$" bs=1 seek=64 conv=notrunc status=none
    mv "$zlib.$$" "$zlib"
fi
exec unshare --mount sh -c \
    'mount -t overlay wine -o "lowerdir=$0/usr:/usr" /usr && exec /usr/lib/wine/"$@"' "$tree" "$@"
"#;

/// Adds the version that conda-forge leaves out of its buildx. Compose rejects a buildx that
/// reports a version before 0.17.
const BUILDX_WRAPPER: &str = r#"#!/bin/sh
buildx=${0%/*}/buildx
[ "$1" = docker-cli-plugin-metadata ] || exec "$buildx" "$@"
"$buildx" "$@" | sed 's/v0.0.0+unknown/v0.29.1/'
"#;

/// Node.js and its libraries. Debian's release is too old for Testcontainers.
const NODE_PACKAGES: &[&str] = &[
    "nodejs=26.10.0=0",
    "c-ares=1.34.8=2",
    "icu=78.3=2",
    "libabseil=20260526.0=3",
    "libbrotlicommon=1.2.1=0",
    "libbrotlidec=1.2.1=0",
    "libbrotlienc=1.2.1=0",
    "libgcc=16.2.0=7",
    "libnghttp2=1.68.1=1",
    "libsqlite=3.54.1=0",
    "libstdcxx=16.2.0=7",
    "libuv=1.52.1=1",
    "libzlib=1.3.2=3",
    "openssl=3.6.5=0",
    "zstd=1.5.7=7",
];

/// The identity provider Glewlwyd, with the libraries that a minimal system lacks.
const GLEWLWYD_PACKAGES: &[&str] = &[
    "glewlwyd",
    "glewlwyd-common",
    "libcbor0.8",
    "libconfig9",
    "libcurl3-gnutls",
    "libhoel1.4",
    "libiddawc1.1",
    "libjansson4",
    "libmariadb3",
    "libmicrohttpd12",
    "liboath0",
    "liborcania2.3",
    "libpq5",
    "librhonabwy1.1",
    "libsqlite3-0",
    "libulfius2.7",
    "libyder2.0",
];

/// keepalived, and those of its libraries that a minimal system lacks.
const KEEPALIVED_PACKAGES: &[&str] = &[
    "keepalived",
    "libglib2.0-0",
    "libmnl0",
    "libnftnl11",
    "libnl-3-200",
    "libnl-genl-3-200",
    "libnsl2",
    "libpci3",
    "libperl5.36",
    "libsensors5",
    "libsnmp40",
    "libwrap0",
];

/// MariaDB, Redis and SQLite, with the libraries that a minimal system lacks.
const DATABASE_PACKAGES: &[&str] = &[
    "mariadb-backup",
    "mariadb-client-core",
    "mariadb-server",
    "mariadb-server-core",
    "redis-server",
    "redis-tools",
    "sqlite3",
    "libaio1",
    "libatomic1",
    "libedit2",
    "libjemalloc2",
    "liblzf1",
    "libncurses6",
    "libnuma1",
    "libreadline8",
    "libsqlite3-0",
    "liburing2",
];

/// MySQL and PostgreSQL 18, which Debian 12 lacks, and their libraries.
const NEW_DATABASE_PACKAGES: &[&str] = &[
    "mysql-client=9.6.0=0",
    "mysql-common=9.6.0=0",
    "mysql-server=9.6.0=0",
    "postgresql=18.6=3",
    "cyrus-sasl=2.1.28=1",
    "icu=78.3=2",
    "keyutils=1.6.3=1",
    "krb5=1.22.2=2",
    "libabseil=20260107.1=0",
    "libedit=3.1.20260512=0",
    "libgcc=16.2.0=7",
    "libiconv=1.18=3",
    "libpq=18.6=3",
    "libprotobuf=6.33.5=2",
    "libstdcxx=16.2.0=7",
    "liburing=2.14=0",
    "libxml2-16=2.15.4=1",
    "libzlib=1.3.2=3",
    "lz4-c=1.10.0=2",
    "ncurses=6.6=1",
    "openldap=2.6.13=0",
    "openssl=3.6.5=0",
    "readline=8.3=1",
    "zstd=1.5.7=7",
];

/// The name server Knot, with the libraries that a minimal system lacks.
const KNOT_PACKAGES: &[&str] = &[
    "knot",
    "libbpf1",
    "libcap-ng0",
    "libdnssec9",
    "libedit2",
    "libknot13",
    "liblmdb0",
    "liburcu8",
    "libxdp1",
    "libzscanner4",
];

/// The proxies and load generators of `bench network/ingress` and the differential test, with the
/// libraries that a minimal system lacks.
const PROXY_PEER_PACKAGES: &[&str] = &[
    "haproxy",
    "libopentracing1",
    "libopentracing-c-wrapper0",
    "liblua5.3-0",
    "nginx",
    "nghttp2-client",
    "libev4",
    "libjemalloc2",
    "libnghttp2-14",
    "wrk",
    "libluajit-5.1-2",
];

#[derive(Debug, Clone, Copy)]
enum Tool {
    System { name: &'static str, package: Package },
    Download(Download),
}

impl Tool {
    fn name(&self) -> &'static str {
        match self {
            Self::System { name, .. } => name,
            Self::Download(download) => download.name,
        }
    }
}

/// Defines a tool that is installed with apt.
const fn system(
    name: &'static str,
    package: &'static str,
    probe: Probe,
    reason: &'static str,
) -> Tool {
    Tool::System { name, package: Package { name: package, probe, reason } }
}

/// Defines a download that keeps all files of its sources.
const fn tree(name: &'static str, sources: &'static [Source]) -> Tool {
    Tool::Download(Download { name, sources, selection: None })
}

/// Defines a download that keeps only some files; see [`Download::selection`].
const fn files(
    name: &'static str,
    sources: &'static [Source],
    selection: &'static [(&'static str, &'static str)],
) -> Tool {
    Tool::Download(Download { name, sources, selection: Some(selection) })
}

/// Returns the names of all tools.
pub fn names() -> Vec<&'static str> {
    TOOLS.iter().map(Tool::name).collect()
}

/// Returns the name of a tool. Fails with the list of tools if it is unknown.
pub fn resolve(name: &str) -> Result<&'static str> {
    Ok(find(name)?.name())
}

/// Installs the named tools that are missing, or whose pins have changed. Installing a system
/// package requires root. Fails without making changes if a name is unknown.
pub fn install(names: &[&str]) -> Result<()> {
    let mut packages = Vec::new();
    let mut downloads = Vec::new();
    for name in BTreeSet::from_iter(names) {
        match find(name)? {
            Tool::System { package, .. } => packages.push(package),
            Tool::Download(download) => downloads.push(download),
        }
    }

    install_missing(&packages)?;
    download::install(&downloads, &clients_dir())
}

/// Returns the packages of the tools that are installed with apt, except [`QUALIFICATION_ONLY`].
pub(super) fn system_packages() -> impl Iterator<Item = Package> {
    TOOLS.iter().filter_map(|tool| match tool {
        Tool::System { name, package } if !QUALIFICATION_ONLY.contains(name) => Some(*package),
        _ => None,
    })
}

/// Returns a command that runs a download which consists of one program.
pub fn command(name: &str) -> Command {
    Command::new(clients_dir().join(name))
}

/// Returns the file or directory of a download.
pub fn path(name: &str) -> PathBuf {
    clients_dir().join(name)
}

/// Returns a command that finds the programs of `docker` and `docker-engine` first on its `PATH`.
pub fn with_docker(program: impl AsRef<OsStr>) -> Command {
    let mut path = OsString::new();
    for subdir in ["docker-engine/usr/sbin", "docker-engine/usr/bin", ""] {
        path.push(clients_dir().join(subdir));
        path.push(":");
    }
    path.push(std::env::var_os("PATH").unwrap_or_default());

    let mut command = Command::new(program);
    command.env("PATH", path);
    command
}

fn find(name: &str) -> Result<Tool> {
    let tool = TOOLS.iter().copied().find(|tool| tool.name() == name);
    tool.with_context(|| format!("unknown tool {name:?}: expected one of {}", names().join(", ")))
}

fn clients_dir() -> PathBuf {
    let dir = workspace::root().join("target/clients");
    std::path::absolute(&dir).unwrap_or(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_pinned(source: &Source) -> bool {
        match source {
            Conda(packages) => packages.iter().all(|package| package.split('=').count() == 3),
            Debian(release, _) => ["bullseye", "bookworm", "trixie"].contains(release),
            Python(lock) => download::requirements(lock).all(|package| package.contains("==")),
            WheelDir { wheel, .. } => wheel.contains("=="),
            // A recorded URL would override the registry that the machine is configured to use.
            Npm { lock, .. } => !lock.contains("\"resolved\""),
            HostDebian(_) | Script { .. } => true,
        }
    }

    #[test]
    fn names_are_unique() {
        assert_eq!(BTreeSet::from_iter(names()).len(), TOOLS.len());
    }

    #[test]
    fn rejects_unknown_name() {
        assert!(install(&["no-such-tool"]).is_err());
    }

    #[test]
    fn downloads_for_ci_are_pinned() {
        for tool in TOOLS.iter().filter(|tool| !QUALIFICATION_ONLY.contains(&tool.name())) {
            if let Tool::Download(download) = tool {
                assert!(download.sources.iter().all(is_pinned), "{}", download.name);
            }
        }
    }
}
