//! The other proxies. Each routes by host, keeps its backend connections open and adds forwarding
//! headers.

use std::fs;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use support::find_tool;

use crate::options::Protocol;
use crate::process::ProcessTree;
use crate::testbed::{self, Testbed};

/// Moves the listener from standard input to descriptor 3, and names it for Traefik and nginx.
const LAUNCHER: &str =
    r#"export LISTEN_PID=$$ LISTEN_FDS=1 LISTEN_FDNAMES=web NGINX='3;'; exec "$@" 3<&0 </dev/null"#;

#[derive(Clone, Copy)]
pub enum Peer {
    Traefik,
    Haproxy,
    Nginx,
}

impl Peer {
    pub const ALL: [Self; 3] = [Self::Traefik, Self::Haproxy, Self::Nginx];

    pub fn name(self) -> &'static str {
        match self {
            Self::Traefik => "traefik",
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
        }
    }
}

/// A running peer, which is stopped on drop.
pub struct Server {
    pub port: u16,
    pub processes: ProcessTree,
    child: Child,
}

/// The settings of a peer. Each group of hosts is one service.
struct Settings<'a> {
    testbed: &'a Testbed,
    protocol: Protocol,
    port: u16,
    groups: &'a [Vec<String>],
}

impl Server {
    /// Starts a peer and waits until it serves the last route.
    pub fn start(
        peer: Peer,
        testbed: &Testbed,
        protocol: Protocol,
        groups: &[Vec<String>],
    ) -> Self {
        let bind = || TcpListener::bind("0.0.0.0:0");
        let listener = testbed.cluster.lab().run_in_netns("m1", bind).unwrap().unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let settings = Settings { testbed, protocol, port, groups };
        let mut command = Command::new("sh");
        command.args(["-c", LAUNCHER, "sh", "nsenter", "-n", "-t"]);
        command.arg(testbed.proxy.root.to_string());
        match peer {
            Peer::Traefik => settings.traefik(&mut command),
            Peer::Haproxy => settings.haproxy(&mut command),
            Peer::Nginx => settings.nginx(&mut command),
        }
        command.env("LD_LIBRARY_PATH", testbed::library_path());
        let child = command.stdin(Stdio::from(OwnedFd::from(listener))).spawn().unwrap();
        let server = Self { port, processes: ProcessTree { root: child.id() }, child };
        testbed.wait_response(groups.iter().flatten().next_back().unwrap(), protocol, port);
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // SIGKILL would leave the workers of nginx running.
        let _ = kill(Pid::from_raw(self.child.id().cast_signed()), Signal::SIGTERM);
        let _ = self.child.wait();
    }
}

impl Settings<'_> {
    fn write(&self, name: &str, lines: &[String]) -> String {
        let path = self.testbed.path(name);
        fs::write(&path, lines.join("\n") + "\n").unwrap();
        path
    }

    fn routes(&self) -> impl Iterator<Item = (usize, &String)> {
        let groups = self.groups.iter().enumerate();
        groups.flat_map(|(index, hosts)| hosts.iter().map(move |host| (index, host)))
    }

    fn traefik(&self, command: &mut Command) {
        let (pem, backend) = (self.testbed.path("certificate.pem"), &self.testbed.backend);
        let mut lines =
            vec![format!("[[tls.certificates]]\ncertFile = '{pem}'\nkeyFile = '{pem}'")];
        let tls = if self.protocol.tls { "tls = {}" } else { "" };
        lines.extend(self.routes().enumerate().map(|(n, (service, host))| {
            format!("[http.routers.r{n}]\nrule = 'Host(`{host}`)'\nservice = 's{service}'\n{tls}")
        }));
        lines.extend((0..self.groups.len()).map(|service| {
            format!("[[http.services.s{service}.loadBalancer.servers]]\nurl = 'http://{backend}'")
        }));
        command.arg(find_tool("traefik"));
        command.arg(format!("--entrypoints.web.address=:{}", self.port));
        command.arg(format!("--providers.file.filename={}", self.write("traefik.toml", &lines)));
        command.args(["--global.checknewversion=false", "--log.level=ERROR"]);
    }

    fn haproxy(&self, command: &mut Command) {
        let map: Vec<_> =
            self.routes().map(|(service, host)| format!("{host} s{service}")).collect();
        let (map, pem) = (self.write("haproxy.map", &map), self.testbed.path("certificate.pem"));
        let options = match (self.protocol.tls, self.protocol.http2) {
            (true, _) => format!("ssl crt {pem} alpn h2,http/1.1"),
            (false, true) => "proto h2".to_owned(),
            (false, false) => String::new(),
        };
        let mut lines = vec![
            "global\nmaxconn 4096\ndefaults\nmode http\noption forwardfor".to_owned(),
            "http-reuse always\ntimeout connect 1s\ntimeout client 90s\ntimeout server 5m".into(),
            format!("frontend web\nbind fd@3 {options}"),
            "http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]".into(),
            "http-request set-header X-Forwarded-Host %[req.hdr(host)]".into(),
            format!("use_backend %[req.hdr(host),field(1,:),lower,map({map})]"),
        ];
        let backend = &self.testbed.backend;
        lines
            .extend((0..self.groups.len()).map(|s| format!("backend s{s}\nserver a {backend}:80")));
        command.arg(testbed::tool("usr/sbin/haproxy")).args(["-db", "-f"]);
        command.arg(self.write("haproxy.cfg", &lines));
    }

    fn nginx(&self, command: &mut Command) {
        let (pem, dir) = (self.testbed.path("certificate.pem"), self.testbed.path(""));
        let mut lines = vec![
            format!("daemon off; worker_processes auto; pid {dir}/nginx.pid;"),
            "events { worker_connections 4096; } http { access_log off;".into(),
            format!("ssl_certificate {pem}; ssl_certificate_key {pem}; ssl_protocols TLSv1.3;"),
            "keepalive_requests 1000000000; server_names_hash_max_size 8192;".into(),
            "proxy_http_version 1.1; proxy_set_header Connection '';".into(),
            "proxy_set_header Host $host; proxy_set_header X-Forwarded-Host $host;".into(),
            "proxy_set_header X-Forwarded-For $remote_addr;".into(),
            "proxy_set_header X-Forwarded-Proto $scheme;".into(),
        ];
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        lines.extend(temporary.map(|kind| format!("{kind}_temp_path {dir}/{kind};")));
        let tls = if self.protocol.tls { "ssl" } else { "" };
        let http2 = if self.protocol.http2 { "http2" } else { "" };
        let (port, backend) = (self.port, &self.testbed.backend);
        for (service, hosts) in self.groups.iter().enumerate() {
            lines.push(format!("upstream s{service} {{ server {backend}:80; keepalive 512;"));
            lines.push("keepalive_requests 1000000000; }".into());
            lines.push(format!("server {{ listen {port} {tls} {http2};"));
            lines.push(format!("server_name {};", hosts.join(" ")));
            lines.push(format!("location / {{ proxy_pass http://s{service}; }} }}"));
        }
        lines.push("}".into());
        command.arg(testbed::tool("usr/sbin/nginx")).args(["-e", "stderr", "-c"]);
        command.arg(self.write("nginx.conf", &lines));
    }
}
