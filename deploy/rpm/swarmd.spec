# Built by `cargo xtask package` and `cargo xtask release`, which define swarm_version, swarm_signed and swarm_root.
# The scriptlets do the same as the maintainer scripts in ../debian.

# The binaries are already stripped, and may belong to another architecture.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost

# The stub is not a file of the package, so that a package with the Docker CLI can overwrite it.
%global remove_docker_stub %{expand:
if [ -f /usr/bin/docker ] && head -c 64 /usr/bin/docker | grep -q swarmd-docker-stub; then
    rm /usr/bin/docker
fi}
%global install_docker_stub %{expand:
if [ ! -e /usr/bin/docker ] && [ ! -L /usr/bin/docker ] && [ ! -e /etc/swarmd/no-docker-stub ]; then
    cp -p /usr/share/swarm/docker-stub /usr/bin/docker
fi}

Name: swarmd
Version: %{swarm_version}
Release: 1
Summary: Docker Swarm-compatible container orchestrator
License: Apache-2.0
Requires(post): coreutils, grep
Requires(postun): coreutils, grep
Recommends: ca-certificates, git-core, openssh-clients

%description
swarmd runs on every cluster host, and swarmctl is its CLI. It supports the
commands and Compose files of Docker Swarm, and requires no separate container
engine.

%install
mkdir -p "%{buildroot}"
cp -a --link "%{swarm_root}/etc" "%{swarm_root}/usr" "%{buildroot}/"

# Starts the daemon on first installation and restarts it on upgrade. Containers keep running during the restart.
%post
%{remove_docker_stub}
%{install_docker_stub}
if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload || :
    if [ "$1" = 1 ]; then
        systemctl enable --now swarmd.service || :
    else
        systemctl try-restart swarmd.service || :
    fi
elif [ "$1" = 1 ]; then
    echo "swarmd: systemd is not running; start the daemon with /usr/bin/swarmd"
else
    echo "swarmd: systemd is not running; restart the daemon manually (containers keep running)"
fi

%preun
if [ "$1" = 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now swarmd.service || :
    systemctl stop swarmd-shutdown.service || :
fi

%postun
[ "$1" = 0 ] || exit 0
%{remove_docker_stub}
if [ -d /run/systemd/system ]; then
    systemctl --system daemon-reload || :
fi
if [ -d /var/lib/swarmd ]; then
    echo "swarmd: containers keep running, and /var/lib/swarmd is preserved; reinstalling the package restores both"
    echo "swarmd: to stop the containers, reinstall the package and run 'swarmctl cluster leave --force' before removing it"
fi

%filetriggerpostun -- /usr/bin/docker
# Restores the stub after a package with the Docker CLI has been removed.
cat >/dev/null
%{install_docker_stub}

%files
%defattr(-,root,root,-)
%config(noreplace) /etc/ufw/applications.d/swarmd
/usr/bin/*
/usr/lib/firewalld/services/swarmd.xml
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
%if %{swarm_signed}
/usr/share/keyrings/*
%endif
/usr/share/man/man1/*
/usr/share/swarm
/usr/share/zsh/site-functions/*
%dir /usr/share/doc/swarm
%license /usr/share/doc/swarm/LICENSE
%license /usr/share/doc/swarm/THIRD-PARTY-LICENSES.txt
