//! `swarmctl route ls`.

use anyhow::Result;
use clap::Args;
use swarm_api::RouteStatus;
use swarm_api::ingress::route::{PROTOCOLS, SCHEMES, name_of};
use swarm_rpc::ListRoutesRequest;

use super::describe_certificate;
use crate::client::{Client, call};
use crate::commands::service::print_warnings;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ROUTE", "_Route"),
    ("SERVICE", "Service"),
    ("CONTAINER PORT", "Port"),
    ("STATE", "State"),
    ("ENDPOINTS", "Endpoints"),
    ("CERTIFICATE", "Certificate"),
    ("MIDDLEWARE", "Middleware"),
];

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the routes. The default table is followed by the warnings.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = call!(client, list_routes, ListRoutesRequest::default())?;
        let rows = response.routes.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(&self.list)?;

        if self.list.table.is_default_table() && !self.list.quiet {
            print_warnings(&response.warnings);
        }
        Ok(())
    }
}

fn row(status: &RouteStatus) -> Record {
    let route = status.route.clone().unwrap_or_default();
    let name = route.name();
    // In the table, `shop.example.com:80` would read as the address that clients connect to.
    let without_port = route.to_string().replacen(&format!("{name}:{}", route.port), &name, 1);

    Record::new()
        .set("Name", name)
        .set("Route", route.to_string())
        .set("_Route", without_port)
        .set("Host", &route.host)
        .set("Path", &route.path)
        .set("Port", route.port.to_string())
        .set("Protocol", name_of(&PROTOCOLS, &route.protocol()))
        .set("Scheme", name_of(&SCHEMES, &route.scheme()))
        .set("Service", &status.service_name)
        .set("Stack", &status.stack)
        .set("Source", if status.from_labels { "labels" } else { "spec" })
        .set("State", status.state().label())
        .set("Endpoints", status.endpoint_count.to_string())
        .set("Certificate", describe_certificate(status))
        .set("Middleware", route.middleware_names().join(","))
        .set("Warnings", status.warnings.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_has_the_port_in_a_separate_column() {
        let route = swarm_spec::route::parse("http://shop.test:8080").unwrap();
        let row = row(&RouteStatus { route: Some(route), ..Default::default() });

        assert_eq!(row["_Route"], "http://shop.test");
        assert_eq!(row["Port"], "8080");
        assert_eq!(row["Route"], "http://shop.test:8080");
    }
}
