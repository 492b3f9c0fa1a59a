//! Reboots and power failures of one machine, while a client writes to the database.

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::database::{self, Writer};
use super::probes::{self, Probe};
use super::report::Report;
use super::server::Server;

/// Succeeds if the boot unit has finished before any interface could be configured.
const PROTECTED_BEFORE_NETWORK: &str = r#"
    protected=$(systemctl show --value --property ExecMainExitTimestampMonotonic swarmd-boot)
    network=$(systemctl show --value --property ActiveEnterTimestampMonotonic network-pre.target)
    [ "$protected" -gt 0 ] && [ "$protected" -le "$network" ]"#;

/// Reboots the machine. Its containers must stop gracefully and return.
pub fn reboot(cluster: &Cluster, server: &Server, report: &Report) -> Result<()> {
    let outage = Outage::begin(cluster, server, report, format!("reboot of {}", server.name))?;
    // Discard earlier requests, so that only those of the stop handlers remain.
    cluster.network.take_requests()?;
    report.require(&outage.name("the machine shuts down"), || server.shut_down())?;
    outage.check_stop_handlers(&cluster.network.take_requests()?);
    outage.recover()?;

    report.check(&outage.name("the database did not crash"), || {
        ensure!(!database::has_crashed(cluster)?, "the database ran crash recovery");
        Ok(())
    });
    Ok(())
}

/// Cuts the power of the machine. Its containers must return.
pub fn cut_power(cluster: &Cluster, server: &Server, report: &Report) -> Result<()> {
    let title = format!("power failure of {}", server.name);
    let outage = Outage::begin(cluster, server, report, title)?;
    server.cut_power();
    outage.recover()?;

    report.check(&outage.name("the database crashed only if it ran there"), || {
        let has_crashed = database::has_crashed(cluster)?;
        ensure!(has_crashed == (server.name == cluster.worker().name), "crashed: {has_crashed}");
        Ok(())
    });
    Ok(())
}

struct Outage<'a> {
    cluster: &'a Cluster,
    server: &'a Server,
    report: &'a Report,
    title: String,
    writer: Writer,
    /// Status of the other machine's probes before the outage.
    peer_statuses: Vec<String>,
}

impl<'a> Outage<'a> {
    fn begin(
        cluster: &'a Cluster,
        server: &'a Server,
        report: &'a Report,
        title: String,
    ) -> Result<Self> {
        let peer_statuses = probes::statuses(cluster, cluster.peer(server))?;
        let writer = Writer::start(cluster)?;
        Ok(Self { cluster, server, report, title, writer, peer_statuses })
    }

    fn name(&self, check: &str) -> String {
        format!("{}: {check}", self.title)
    }

    /// Checks what the stop handlers sent to the external server and wrote to the NFS server.
    fn check_stop_handlers(&self, requests: &[String]) {
        let Self { cluster, server, report, .. } = *self;
        let peer = cluster.peer(server);
        let was_reported = |probe: Probe, event: &str| {
            let expected = format!("{}:{event}", probe.name(server));
            ensure!(requests.contains(&expected), "expected {expected}, but got {requests:?}");
            Ok(())
        };

        for probe in Probe::ALL {
            let signal = probe.signal();
            let name = self.name(&format!("the {probe:?} container handles {signal} with egress"));
            report.check(&name, || was_reported(probe, &format!("signal={signal}")));
        }

        report.check(&self.name("a stopping task reaches the other task of its service"), || {
            was_reported(Probe::Web, &format!("peer={}", Probe::Web.name(peer)))
        });

        report.check(&self.name("a stop handler writes to its NFS volume"), || {
            let content = peer.run(&format!("cat /srv/share/{}", Probe::Nfs.name(server)))?;
            ensure!(content == Probe::Nfs.signal(), "the file contains {content:?}");
            Ok(())
        });
    }

    /// Powers the machine on, and checks that everything returns without intervention.
    fn recover(&self) -> Result<()> {
        let Self { cluster, server, report, .. } = *self;
        server.power_on()?;
        report.require(&self.name("the machine boots"), || server.wait_for_boot())?;

        report.check(&self.name("the host was protected before its network started"), || {
            server.run(PROTECTED_BEFORE_NETWORK).map(drop)
        });
        report.check(&self.name("both nodes are ready"), || cluster.wait_until_ready());
        probes::check_traffic(cluster, report, &self.title);
        report.check(&self.name("no acknowledged row is lost"), || self.writer.verify(cluster));
        report.check(&self.name("the other machine's containers kept running"), || {
            probes::ensure_unchanged(cluster, cluster.peer(server), &self.peer_statuses)
        });
        Ok(())
    }
}
