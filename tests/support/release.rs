//! A routed stack whose versions fail a chosen share of requests, for canary releases.

use crate::cluster::Cluster;
use crate::command::Outcome;

/// Responds with the version. Connections are persistent, so a request starts no process. `$$` is
/// Compose's escape for `$`.
const HANDLER: &str = concat!(
    "while read -r line; do [ $${#line} -gt 1 ] && continue; n=$$((n + 1)); status=200; ",
    "[ $$((n * ERRORS % 100)) -lt $$ERRORS ] && status=500; ",
    r#"printf "HTTP/1.1 $$status X\r\nContent-Length: $${#VERSION}\r\n\r\n$$VERSION"; done"#,
);

/// BusyBox's `nc` uses the number of `-l` options as its backlog. A connection that exceeds it
/// would count as an error.
const BACKLOG: usize = 64;

impl Cluster {
    /// Runs `stack deploy FLAGS` on m1 for a version of the service `shop_web`, which has two
    /// replicas and the route `http://web.test`. `canary` is the value of `x-canary`.
    pub fn deploy_release(
        &self,
        flags: &str,
        version: &str,
        error_percent: u32,
        canary: &str,
    ) -> Outcome {
        let listen = "l".repeat(BACKLOG);
        let line = format!(
            "swarmctl stack deploy {flags} -c - shop <<'EOF'
services:
  web:
    image: busybox
    command: [nc, -{listen}, -p, '80', -e, sh, -c, '{HANDLER}']
    environment: {{VERSION: {version}, ERRORS: {error_percent}}}
    stop_signal: KILL
    x-http: http://web.test:80
    deploy:
      replicas: 2
      update_config: {{monitor: 1ms, x-canary: {canary}}}
      rollback_config: {{monitor: 1ms}}
EOF"
        );
        self.shell("m1", &line)
    }
}
