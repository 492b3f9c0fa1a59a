//! Compares a route that requires sign-in with an open route of the same host and task.

use std::process::Command;

use support::{Outcome, eventually};

use crate::load::{self, Sample};
use crate::options::Protocol;
use crate::report::print_metric;
use crate::testbed::{HOST, Testbed};
use crate::{ROUNDS, WARM_UP_SECONDS};

const UI: &str = "https://ui.bench.test:8443";
const PROTECTED_PATH: &str = "/protected";

/// Prints the rate of both routes, and their ratio in each round. The requests to the open route
/// have no cookies, so the ratio includes their transfer.
pub fn compare(testbed: &Testbed, seconds: u32) {
    let cookie = format!("cookie: {}", sign_in(testbed));
    let protected = load::Target { path: PROTECTED_PATH, header: Some(&cookie) };

    for protocol in Protocol::ALL.into_iter().filter(|protocol| protocol.tls) {
        let measure =
            |target, seconds| load::run(testbed, protocol, 443, target, testbed.proxy, seconds);
        measure(protected, WARM_UP_SECONDS);
        let rounds: Vec<[Sample; 2]> = (0..ROUNDS)
            .map(|_| [load::Target::ROOT, protected].map(|target| measure(target, seconds)))
            .collect();

        // wrk counts a redirect to the sign-in page as a success.
        assert_eq!(curl(testbed, &[&format!("https://{HOST}{PROTECTED_PATH}")]), "ok");
        let print = |metric: &str, unit: &str, value: fn(&[Sample; 2]) -> f64| {
            let values: Vec<f64> = rounds.iter().map(value).collect();
            print_metric(&format!("sign-in, {}, {metric}", protocol.name), unit, &values);
        };
        print("requests, open", "/s", |[open, _]| open.per_second);
        print("requests, protected", "/s", |[_, protected]| protected.per_second);
        print("requests, protected to open", "x", |[a, b]| b.per_second / a.per_second);
        print("failed requests", "", |[open, protected]| open.failed + protected.failed);
    }
}

/// Adds the protected route, signs in as a browser does, and returns the cookies for the route.
fn sign_in(testbed: &Testbed) -> String {
    let script = format!(
        "swarmctl ui enable --certificate-secret certificate ui.bench.test && swarmctl service \
         update -q --route-add {HOST}{PROTECTED_PATH},certificate-secret=certificate,sign-in=true \
         app > /dev/null"
    );
    let link = testbed.cluster.shell("m1", &script).ok();
    let (_, invitation) = link.split_once('#').expect("the link should have a token");

    let page = format!("https://{HOST}{PROTECTED_PATH}");
    let query = eventually("the route asks for sign-in", || {
        let location = curl(testbed, &["-o", "/dev/null", "-w", "%{redirect_url}", &page]);
        location.split_once('?').map(|(_, query)| query.to_owned()).ok_or(location.clone())
    });

    let origin = format!("origin: {UI}");
    let post = |path: &str, form: &str, flags: &[&str]| {
        let url = format!("{UI}{path}");
        let arguments = ["-H", "x-swarm-page: 1", "-H", &origin, "-d", form, &url];
        curl(testbed, &[flags, &arguments].concat())
    };
    let form = format!("invitation={invitation}&password=a+long+enough+password");
    let pass = post("/login", &form, &["-o", "/dev/null", "-w", "%header{x-swarm-site-pass}"]);
    let ticket_url = post("/login/site", &format!("{query}&pass={pass}"), &[]);
    assert_eq!(curl(testbed, &["--location", &ticket_url]), "ok");

    // Each line of curl's file ends with the name and the value of a cookie.
    let jar = std::fs::read_to_string(testbed.path("cookies")).unwrap();
    let cookies = jar.lines().filter_map(|line| line.split_once("\t__Host-swarm-site-"));
    let pairs = cookies.map(|(_, rest)| format!("__Host-swarm-site-{}", rest.replace('\t', "=")));
    pairs.collect::<Vec<_>>().join("; ")
}

/// Sends a request to m1 with the cookies of the earlier ones, and returns the output.
fn curl(testbed: &Testbed, arguments: &[&str]) -> String {
    let jar = testbed.path("cookies");
    let mut command = Command::new("curl");
    command.args(["-sSk", "--noproxy", "*", "--retry", "10", "--retry-connrefused"]);
    command.args(["-b", &jar, "-c", &jar, "--connect-to"]);
    command.arg(format!("::{}:", testbed.cluster.address("m1"))).args(arguments);
    Outcome::run(&mut command).ok()
}
