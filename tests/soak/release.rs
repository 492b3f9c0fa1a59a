//! New versions of two web services: `web` is built and updated with the CLI, and `shop` follows a
//! Git repository.

use std::time::Duration;

use support::GitServer;

use crate::https::{HOSTS, HttpsClient};
use crate::mesh::WEB_PORT;
use crate::report::Invariant;
use crate::run::Run;
use crate::timeline::Kind;

/// Delay between the releases of a service.
const INTERVAL: Duration = Duration::from_secs(20);

const WEB_FLAGS: &str = "--name web --network net --route web.test:80 --stop-signal KILL \
    --update-order start-first --update-parallelism 2 --update-failure-action continue \
    --update-monitor 1s --restart-delay 1s";

const SHOP: &str = "\
services:
  app:
    build: .
    x-http: shop.test:80
    stop_signal: SIGKILL
    deploy:
      replicas: 3
      placement: {max_replicas_per_node: 2}
      update_config: {order: start-first, failure_action: continue, monitor: 1s}
      restart_policy: {delay: 1s}
";

pub struct Releases {
    git: GitServer,
}

fn dockerfile(host: &str, version: u32) -> String {
    format!(
        "FROM busybox\nRUN mkdir /w && echo {host} {version} >/w/index.html\n\
         HEALTHCHECK --interval=10s --start-period=30s --start-interval=250ms \
         CMD wget -qO /dev/null http://127.0.0.1/\n\
         CMD [\"httpd\", \"-f\", \"-p\", \"80\", \"-h\", \"/w\"]\n"
    )
}

impl Releases {
    /// Deploys version 0 of both services.
    pub fn deploy(run: &Run) -> Self {
        let releases = Self { git: GitServer::start(&run.cluster, "m1") };
        releases.build(run, "m1", 0).unwrap();
        let replicas = run.options.nodes / 2 + 1;
        let create = format!(
            "service create -q {WEB_FLAGS} -p {WEB_PORT}:80 --replicas {replicas} soak/web:0"
        );
        run.ctl("m1", &create).unwrap();

        releases.git.write("token", GitServer::CREDENTIALS);
        let token = releases.git.path("token");
        run.ctl("m1", &format!("secret create git {}", token.display())).unwrap();

        releases.push(0);
        let url = releases.git.http_url("shop");
        let flags = "-q --insecure --interval 5s --credentials git --allow domain=shop.test";
        run.ctl("m1", &format!("stack follow {flags} shop {url}")).unwrap();
        releases
    }

    fn build(&self, run: &Run, manager: &str, version: u32) -> Result<String, String> {
        self.git.write("web/Dockerfile", &dockerfile(HOSTS[0], version));
        let context = self.git.path("web");
        run.ctl(manager, &format!("build -q -t soak/web:{version} {}", context.display()))
    }

    fn push(&self, version: u32) -> String {
        self.git.write("shop/Dockerfile", &dockerfile(HOSTS[1], version));
        self.git.push("shop", SHOP)
    }

    /// Builds and rolls out versions of `web` until the run ends. After each, removes the unused
    /// images of three nodes.
    pub fn build_and_update(&self, run: &Run, client: &HttpsClient) {
        let mut version = 0;
        let nodes = run.nodes();
        let mut rotation = nodes.iter().cycle();
        while run.pause(INTERVAL) {
            version += 1;
            run.log(&format!("releasing web {version}"));

            run.operate(Kind::Build, |manager| self.build(run, manager, version));
            let update = format!("service update -q --image soak/web:{version} web");
            run.operate(Kind::Update, |manager| run.ctl(manager, &update));
            wait_served(run, client, HOSTS[0], version);

            for node in rotation.by_ref().take(3) {
                let prune = format!("image prune --all --force --node {node}");
                run.operate(Kind::Prune, |manager| run.ctl(manager, &prune));
            }
        }
    }

    /// Pushes versions of `shop` until the run ends. The leader must deploy each without further
    /// commands.
    pub fn push_commits(&self, run: &Run, client: &HttpsClient) {
        let mut version = 0;
        while run.pause(INTERVAL) {
            version += 1;
            run.log(&format!("releasing shop {version}"));
            let expected = format!("shop synced {}", self.push(version));
            // `require` has recorded a failure.
            let _ = run.request(Kind::Sync, "m1", || {
                let is_synced = run.require(Invariant::Progress, &expected, || {
                    let list = "stack ls --format '{{.Name}} {{.Sync}} {{.Commit}} {{.Error}}'";
                    let stacks = run.ctl(run.manager(), list)?;
                    if stacks.contains(&expected) { Ok(()) } else { Err(stacks) }
                });
                is_synced.ok_or_else(|| "the commit was not deployed".to_owned())
            });
            wait_served(run, client, HOSTS[1], version);
        }
    }
}

/// Waits until a request through each available node returns `version`.
fn wait_served(run: &Run, client: &HttpsClient, host: &'static str, version: u32) {
    run.require(Invariant::Progress, &format!("{host} serves version {version}"), || {
        for node in run.available(&run.nodes(), Kind::Https) {
            let served = client.version(run, node, host)?;
            if served != version {
                return Err(format!("{node} serves version {served}"));
            }
        }
        Ok(())
    });
}
