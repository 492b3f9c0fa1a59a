//! Three lab hosts that run a Docker Swarm, and later also a cluster.
//!
//! Each `dockerd` shares all namespaces with the `swarmd` of its host. Its files and cgroups are in
//! those of the lab, whose removal therefore cleans up after Docker too.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use support::{
    BackgroundProcess, Cluster, Outcome, binary, busybox, eventually, eventually_within, find_tool,
};

/// The first one is Docker's only manager.
pub const HOSTS: [&str; 3] = ["m1", "m2", "m3"];
/// Time for the move of one stack.
pub const MOVE_TIMEOUT: Duration = Duration::from_secs(240);

const DOCKERD_SCRIPT: &str = include_str!("dockerd.sh");
/// Exists if the kernel has IPVS, which `dockerd` loads for virtual IPs and the routing mesh.
const IPVS_TABLE: &str = "/proc/net/ip_vs";
const LOG_TAIL_LINES: usize = 15;

/// The place where Docker keeps its images.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ImageStore {
    Classic,
    Containerd,
}

/// One of the two orchestrators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    Docker,
    Cluster,
}

impl Side {
    /// Returns the subcommand of `migrate` that moves a stack to this side.
    pub fn subcommand(self) -> &'static str {
        match self {
            Self::Docker => "undo",
            Self::Cluster => "apply",
        }
    }

    /// Returns the location that `migrate status` shows for a stack on this side.
    pub fn location(self) -> &'static str {
        match self {
            Self::Docker => "Docker",
            Self::Cluster => "this cluster",
        }
    }
}

/// A row of `migrate status`.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StackStatus {
    pub name: String,
    pub location: String,
    pub state: String,
    pub progress: String,
    pub error: String,
    pub changed_service: String,
}

pub struct Hosts {
    dockerds: Mutex<BTreeMap<String, BackgroundProcess>>,
    image_store: ImageStore,
    pub cluster: Cluster,
}

impl Hosts {
    /// Starts the Docker Swarm, with the BusyBox image on each host. No `swarmd` runs until
    /// [`Self::form_cluster`].
    pub fn start(image_store: ImageStore, lab_flags: &[&str]) -> Self {
        let cluster = Cluster::unjoined_with(3, lab_flags);
        let hosts = Self { dockerds: Mutex::default(), image_store, cluster };
        fs::create_dir(hosts.work_dir()).unwrap();

        for host in HOSTS {
            hosts.cluster.lab().stop(host).unwrap();
            hosts.start_dockerd(host);
        }
        hosts.load_image(&busybox(), &HOSTS);

        let manager = hosts.cluster.address("m1");
        hosts.run(&format!("docker swarm init --advertise-addr {manager}")).ok();
        let token = hosts.run("docker swarm join-token -q worker").ok();
        for host in &HOSTS[1..] {
            hosts.run_on(host, &format!("docker swarm join --token {token} {manager}:2377")).ok();
        }
        hosts
    }

    /// Starts `swarmd` on each host, and forms a cluster that m2 and m3 join in `role`.
    pub fn form_cluster(&self, role: &str) {
        for host in HOSTS {
            self.cluster.lab().start(host).unwrap();
        }

        self.run(&format!("swarmctl init --advertise-addr {}", self.cluster.address("m1"))).ok();
        let instructions = self.run(&format!("swarmctl cluster join-token {role}")).ok();
        let join = instructions.lines().find(|line| line.contains("swarmctl join ")).unwrap();
        for host in &HOSTS[1..] {
            self.run_on(host, join).ok();
        }
    }

    /// Starts `dockerd`, which must not be running, and waits until it serves requests.
    pub fn start_dockerd(&self, host: &str) {
        let lab = self.cluster.lab();
        let dir = self.docker_dir(host);
        fs::create_dir_all(&dir).unwrap();

        let dockerd = find_tool("docker-engine/usr/sbin/dockerd");
        let sbin = dockerd.parent().unwrap().display();
        let path = std::env::var("PATH").unwrap_or_default();

        let mut command = lab.command(host, "sh").unwrap();
        command.args(["-c", DOCKERD_SCRIPT, "sh"]).arg(&dir);
        command.arg(format!("{}-docker", lab.host_cgroup(host)));
        command.arg((self.image_store == ImageStore::Containerd).to_string());
        command.env("PATH", format!("{sbin}:{sbin}/../bin:{path}"));
        self.dockerds.lock().insert(host.to_owned(), BackgroundProcess::start(&mut command));

        self.wait_on(host, "docker version");
    }

    /// Sends SIGKILL to `dockerd`. Its containers keep running until it starts again.
    pub fn kill_dockerd(&self, host: &str) {
        self.dockerds.lock().remove(host).expect("dockerd should be running");
    }

    fn docker_dir(&self, host: &str) -> PathBuf {
        self.cluster.lab().dir().join(host).join("docker")
    }

    pub fn dockerd_url(&self, host: &str) -> String {
        format!("unix://{}/docker.sock", self.docker_dir(host).display())
    }

    /// Returns the current directory of scripts, which every host sees.
    pub fn work_dir(&self) -> PathBuf {
        self.cluster.lab().dir().join("work")
    }

    /// Builds a shell script in which `docker` and `swarmctl` connect to the daemons of `host`.
    /// `$ENDPOINT_MODE` and `$PORT_MODE` are Docker's defaults if the kernel supports them.
    pub fn command(&self, host: &str, script: &str) -> Command {
        let docker = find_tool("docker");
        let swarmctl = binary("swarmctl");
        let dirs = [&docker, &swarmctl].map(|file| file.parent().unwrap().display().to_string());
        let path = std::env::var("PATH").unwrap_or_default();

        let mut command = self.cluster.shell_command(host, &format!("set -e\n{script}"));
        command.current_dir(self.work_dir()).env("PATH", format!("{}:{path}", dirs.join(":")));
        command.env("DOCKER_HOST", self.dockerd_url(host));
        command
            .envs(["DOCKER_CONFIG", "SWARM_CONFIG"].map(|name| (name, self.work_dir().join(name))));

        if Path::new(IPVS_TABLE).exists() {
            command.envs([("ENDPOINT_MODE", "vip"), ("PORT_MODE", "ingress")]);
        } else {
            command.envs([("ENDPOINT_MODE", "dnsrr"), ("PORT_MODE", "host")]);
        }
        command
    }

    pub fn run(&self, script: &str) -> Outcome {
        self.run_on("m1", script)
    }

    pub fn run_on(&self, host: &str, script: &str) -> Outcome {
        Outcome::run(&mut self.command(host, script))
    }

    /// Repeats a script until it succeeds, and returns its output.
    pub fn wait_on(&self, host: &str, script: &str) -> String {
        eventually(script, || output_of(self.run_on(host, script)))
    }

    pub fn load_image(&self, archive: &Path, hosts: &[&str]) {
        for host in hosts {
            self.run_on(host, &format!("docker load -qi '{}'", archive.display())).ok();
        }
    }

    /// Deploys a stack on Docker, and waits until its tasks run. `$WORK_DIR` is [`Self::work_dir`].
    pub fn deploy(&self, stack: &str, compose_file: &str) {
        fs::write(self.work_dir().join("stack.yaml"), compose_file).unwrap();
        let deploy = "WORK_DIR=$PWD docker stack deploy -d --resolve-image never -c stack.yaml";
        self.run(&format!("{deploy} {stack}")).ok();
        self.wait_running_on_docker(stack);
    }

    pub fn wait_running_on_docker(&self, stack: &str) {
        let list = format!("docker stack services --format '{{{{.Replicas}}}}' {stack}");
        eventually(&format!("{stack} runs on Docker"), || {
            let replicas = output_of(self.run(&list))?;
            let is_complete = |line: &str| {
                line.split_once('/').is_some_and(|(running, all)| running == all && all != "0")
            };
            if !replicas.is_empty() && replicas.lines().all(is_complete) {
                return Ok(());
            }
            Err(self.run(&format!("docker stack ps --no-trunc {stack}")).stdout)
        });
    }

    /// Runs a script without single quotes in the container of a service on one side of `host`.
    pub fn exec(&self, side: Side, host: &str, service: &str, script: &str) -> Outcome {
        let label = format!("label=com.docker.swarm.service.name={service}");
        let line = format!(
            "docker exec \"$(docker ps -lq -f status=running -f {label})\" sh -c '{script}'"
        );

        let mut command = self.command(host, &line);
        if side == Side::Cluster {
            let socket = self.cluster.docker_socket(host);
            command.env("DOCKER_HOST", format!("unix://{}", socket.display()));
        }
        Outcome::run(&mut command)
    }

    /// Describes Docker's services and their tasks, so that any update changes the result.
    pub fn docker_inventory(&self) -> String {
        let script = "docker service ls -q | sort > ids
            xargs docker service inspect --format '{{.Spec.Name}} {{json .Spec}}' < ids
            xargs docker service ps -q < ids | sort
            docker network ls -q | sort";
        self.run(script).ok()
    }

    pub fn status(&self, stack: &str) -> Result<StackStatus, String> {
        let rows = output_of(self.run("swarmctl migrate status --format json"))?;
        let mut stacks = rows.lines().map(|row| serde_json::from_str::<StackStatus>(row).unwrap());
        stacks.find(|status| status.name == stack).ok_or(rows.clone())
    }

    /// Waits until the status of a stack satisfies `is_expected`.
    pub fn wait_status(
        &self,
        stack: &str,
        mut is_expected: impl FnMut(&StackStatus) -> bool,
    ) -> StackStatus {
        eventually_within(MOVE_TIMEOUT, &format!("{stack} has the expected status"), || {
            let status = self.status(stack)?;
            if is_expected(&status) {
                return Ok(status);
            }
            Err(format!("{}: {}: {}", status.location, status.state, status.progress))
        })
    }

    /// Runs `swarmctl migrate ARGS`, which is terminated if it hangs.
    pub fn migrate(&self, args: &str) -> Outcome {
        self.run(&format!("timeout {} swarmctl migrate {args}", MOVE_TIMEOUT.as_secs()))
    }

    /// Moves a stack, and checks the location that `migrate status` shows.
    pub fn move_stack(&self, stack: &str, destination: Side) {
        let start = Instant::now();
        self.migrate(&format!("{} {stack}", destination.subcommand())).ok();
        eprintln!("moved {stack} to {} in {:.1?}", destination.location(), start.elapsed());

        assert_eq!(self.status(stack).unwrap().location, destination.location());
    }

    fn print_state(&self) {
        let script = "set +e
            timeout 10 swarmctl migrate status
            timeout 10 docker node ls
            for cli in docker swarmctl; do
                timeout 10 $cli service ps --no-trunc $(timeout 10 $cli service ls -q)
            done";
        let state = self.run(script);
        eprintln!("{}{}", state.stdout, state.stderr);

        for host in HOSTS {
            let log = fs::read_to_string(self.docker_dir(host).join("dockerd.log"));
            let log = log.unwrap_or_default();
            let lines: Vec<&str> =
                log.lines().filter(|line| !line.contains("docker-init")).collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL_LINES)..];
            eprintln!("--- dockerd of {host} ---\n{}", tail.join("\n"));
        }
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_state();
        }
    }
}

/// Returns the output of a command that has succeeded, or a description of its failure.
pub fn output_of(outcome: Outcome) -> Result<String, String> {
    if outcome.code == Some(0) { Ok(outcome.ok()) } else { Err(outcome.stdout + &outcome.stderr) }
}
