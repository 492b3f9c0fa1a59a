//! Usage examples for `--help`, the man pages and the CLI reference. A test parses each example.

/// Command names, without `swarmctl`, and their example command lines.
pub const EXAMPLES: &[(&str, &[&str])] = &[
    ("init", &["swarmctl init --advertise-addr 192.0.2.10", "swarmctl init root@192.0.2.10"]),
    ("join", &["swarmctl join --token SWMTKN-1-... 192.0.2.10:2377"]),
    (
        "cluster join-token",
        &["swarmctl cluster join-token worker", "swarmctl cluster join-token --rotate manager"],
    ),
    ("route inspect", &["swarmctl route inspect --pretty shop.example.com/api"]),
    ("acme enable", &["swarmctl acme enable --accept-terms --email ops@example.com"]),
    (
        "acme dns set",
        &[
            "swarmctl acme dns set --cloudflare --secret-file token.txt example.com",
            "swarmctl acme dns set --rfc2136 ns1 --tsig-name acme --secret-file - example.com",
        ],
    ),
    ("trust key create", &["swarmctl trust key create release"]),
    (
        "trust key import",
        &["swarmctl trust key import vendor cosign.pub", "swarmctl trust key import ci cosign.key"],
    ),
    (
        "image sign",
        &[
            "swarmctl image sign localhost:5000/web:1",
            "swarmctl image sign --key cosign.key registry.example.com/web:1",
        ],
    ),
    (
        "image verify",
        &[
            "swarmctl image verify localhost:5000/web:1",
            "swarmctl image verify --key cosign.pub registry.example.com/web:1",
        ],
    ),
    ("image sbom", &["swarmctl image sbom --format cyclonedx -o web.cdx.json web:1"]),
    (
        "image scan",
        &["swarmctl image scan web:1", "swarmctl image scan --fail-on high -o json web:1"],
    ),
    ("scan", &["swarmctl scan", "swarmctl scan --cve CVE-2024-3094"]),
    (
        "scan setup",
        &[
            "swarmctl scan setup",
            "swarmctl scan setup --offline --syft ./syft --grype ./grype --db db.tar.zst",
        ],
    ),
    (
        "doctor",
        &[
            "swarmctl doctor",
            "swarmctl doctor shop",
            "swarmctl doctor --since 12h shop",
            "swarmctl doctor web --to db --port 5432",
        ],
    ),
    ("support-bundle", &["swarmctl support-bundle", "swarmctl support-bundle -o w1.tar.gz w1"]),
    ("what-if", &["swarmctl what-if node-down worker1"]),
    (
        "migrate plan",
        &[
            "swarmctl migrate plan --from ssh://root@192.0.2.10",
            "swarmctl migrate plan --write-compose ./stacks shop",
        ],
    ),
    (
        "migrate apply",
        &[
            "swarmctl migrate apply shop",
            "swarmctl migrate apply --volume shop_data=worker1 --timeout 20m shop",
        ],
    ),
    ("migrate status", &["swarmctl migrate status", "swarmctl migrate status --format json"]),
    ("migrate undo", &["swarmctl migrate undo shop"]),
    ("migrate finish", &["swarmctl migrate finish"]),
    (
        "node add",
        &["swarmctl node add root@w1 root@w2", "swarmctl node add --role manager admin@m2"],
    ),
    (
        "node update",
        &[
            "swarmctl node update --label-add disk=ssd worker1",
            "swarmctl node update --availability drain worker1",
        ],
    ),
    (
        "service create",
        &[
            "swarmctl service create --name web --replicas 3 --publish 8080:80 nginx",
            "swarmctl service create --name shop --route shop.example.com:80 nginx",
            "swarmctl service create --name db --network backend --secret db_password postgres",
        ],
    ),
    (
        "service update",
        &[
            "swarmctl service update --image nginx:1.27 web",
            "swarmctl service update --dry-run --env-add LOG_LEVEL=debug web",
        ],
    ),
    ("service scale", &["swarmctl service scale web=5 api=2"]),
    ("service ps", &["swarmctl service ps --filter desired-state=running web"]),
    ("service logs", &["swarmctl service logs --follow --tail 100 web"]),
    ("service restart", &["swarmctl service restart web"]),
    ("service run", &["swarmctl service run web ./manage.py migrate"]),
    ("service rollback", &["swarmctl service rollback web"]),
    (
        "stack deploy",
        &[
            "swarmctl stack deploy -c compose.yaml shop",
            "swarmctl stack deploy -c compose.yaml -c production.yaml --prune shop",
            "swarmctl stack deploy --profile debug --env-file staging.env",
        ],
    ),
    (
        "stack follow",
        &[
            "swarmctl stack follow shop https://git.example.com/team/shop.git",
            "swarmctl stack follow --ref prod --credentials token shop https://example.com/shop",
        ],
    ),
    ("stack ps", &["swarmctl stack ps shop"]),
    ("stack rollback", &["swarmctl stack rollback shop", "swarmctl stack rollback --to 3 shop"]),
    ("stack rm", &["swarmctl stack rm shop", "swarmctl stack rm --purge shop"]),
    ("template ls", &["swarmctl template ls", "swarmctl template ls git server"]),
    ("template install", &["swarmctl template install --host blog.example.com wordpress blog"]),
    ("network create", &["swarmctl network create --driver overlay --attachable backend"]),
    (
        "network flows",
        &["swarmctl network flows", "swarmctl network flows --for 10m --policy shop"],
    ),
    ("secret create", &["swarmctl secret create db_password ./password.txt"]),
    ("secret update", &["swarmctl secret update db_password ./password.txt"]),
    ("secret age-key", &["swarmctl secret age-key --stack shop"]),
    ("config create", &["swarmctl config create site_config ./nginx.conf"]),
    ("volume create", &["swarmctl volume create data"]),
    ("plugin install", &["swarmctl plugin install --all-nodes --alias sshfs vieux/sshfs DEBUG=1"]),
    ("volume ls", &["swarmctl volume ls", "swarmctl volume ls --node worker1"]),
    ("volume move", &["swarmctl volume move --bandwidth-limit 50m shop_db worker2"]),
    ("volume backup create", &["swarmctl volume backup create --target offsite shop_db"]),
    ("volume backup ls", &["swarmctl volume backup ls shop_db"]),
    (
        "volume restore",
        &[
            "swarmctl volume restore shop_db",
            "swarmctl volume restore --at 24h --to shop_db_copy shop_db",
        ],
    ),
    ("volume abandon", &["swarmctl volume abandon shop_db"]),
    (
        "backup-target create",
        &[
            "swarmctl backup-target create offsite s3:s3.example.com/backups",
            "swarmctl backup-target create --password-file password.txt nas /mnt/backups",
        ],
    ),
    (
        "notification create",
        &[
            "swarmctl notification create --payload slack ops https://hooks.example.com/T0/B0",
            "swarmctl notification create --from a@example.com --to b@example.com mail smtp://example.com",
            "swarmctl notification create --payload heartbeat alive https://ping.example.com/ID",
        ],
    ),
    ("backup-target ls", &["swarmctl backup-target ls", "swarmctl backup-target ls offsite"]),
    ("backup-target env", &["swarmctl backup-target env offsite shop_db"]),
    ("run", &["swarmctl run --rm -it busybox sh", "swarmctl run -d -p 8080:80 nginx"]),
    ("debug", &["swarmctl debug web.1", "swarmctl debug --copy web.1 ls /target"]),
    ("exec", &["swarmctl exec -it web.1 sh"]),
    ("logs", &["swarmctl logs --follow web.1"]),
    ("cp", &["swarmctl cp web.1:/etc/nginx/nginx.conf ."]),
    ("port-forward", &["swarmctl port-forward db 15432:5432"]),
    ("build", &["swarmctl build -t shop/web:1.0 ."]),
    ("image load", &["swarmctl image load -i web.tar"]),
    ("client create", &["swarmctl client create --role viewer laptop"]),
    ("lab up", &["swarmctl lab up --managers 3 --workers 1"]),
];
