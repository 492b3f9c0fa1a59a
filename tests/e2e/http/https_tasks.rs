//! A route to an nginx that speaks only HTTPS, with a self-signed certificate.

use serde_json::json;
use support::{Cluster, Outcome, application, eventually, fetch};

const NGINX_CONF: &str = "server {
    listen 8443 ssl;
    ssl_certificate /run/secrets/pem;
    ssl_certificate_key /run/secrets/pem;
    return 200 'name=$$ssl_server_name';
}";

/// Deploys nginx with the additional route `options`.
fn deploy(cluster: &Cluster, options: &str, ready_timeout: &str) -> Outcome {
    let issued = rcgen::generate_simple_self_signed(["appliance.invalid".to_owned()]).unwrap();
    let dir = cluster.lab().dir();
    let pem = issued.cert.pem() + &issued.signing_key.serialize_pem();
    std::fs::write(dir.join("pem"), pem).unwrap();

    let file = json!({
        "services": {"web": {
            "image": "nginx:1.27",
            "configs": [{"source": "conf", "target": "/etc/nginx/conf.d/default.conf"}],
            "secrets": ["pem"],
            "deploy": {"update_config": {"monitor": "1ms", "x-ready-timeout": ready_timeout}},
            "x-http": format!("http://unifi.test:8443{options}"),
        }},
        "configs": {"conf": {"content": NGINX_CONF}},
        "secrets": {"pem": {"x-command": "cat pem"}},
    });
    let path = dir.join("stack.yaml").display().to_string();
    std::fs::write(&path, file.to_string()).unwrap();
    cluster.ctl("m1", &["stack", "deploy", "-q", "--allow-commands", "-c", &path, "unifi"])
}

#[test]
#[ignore = "needs root"]
fn route_reaches_the_task_only_with_the_protocol_https() {
    let cluster = Cluster::new(1, 0);
    let archive = application("nginx:1.27").display().to_string();
    cluster.ctl("m1", &["image", "load", "-q", "-i", &archive]).ok();

    let plain = deploy(&cluster, "", "8s");
    let remedy = "port 8443 expects TLS: set the route's protocol to https";
    assert!(plain.code == Some(1) && plain.stderr.contains(remedy), "{plain:#?}");

    deploy(&cluster, ",protocol=https", "2m").ok();
    let body =
        eventually("the route is served", || fetch(&cluster.address("m1"), 80, "unifi.test/"));
    assert_eq!(body, "name=unifi.test");
}
