//! The operations of the sweep, as shell scripts. A scenario removes what it has created.
//!
//! A script has the client in `CLI`, the size in `N`, the nodes in `NODE` and `OTHER_NODE`, and what
//! a service needs in `IMAGE` and `CREATE_FLAGS`.

use super::{GROWTH, Interface};

/// Operations whose cost may depend on the same quantity.
pub struct Scenario {
    /// The things that the size counts.
    pub unit: &'static str,
    usual_size: usize,
    pub steps: &'static [Step],
}

#[derive(Clone, Copy)]
pub struct Step {
    pub name: &'static str,
    pub action: Action,
    /// The path, for a page.
    pub script: &'static str,
    /// Whether Docker's CLI lacks the operation.
    is_own: bool,
}

#[derive(Clone, Copy)]
pub enum Action {
    /// Not timed.
    Prepare,
    /// Timed once.
    Change,
    /// Timed repeatedly, like a page.
    Read,
    Page,
}

impl Scenario {
    pub fn sizes(&self) -> [usize; 2] {
        [self.usual_size, self.usual_size * GROWTH]
    }

    pub fn is_run_by(&self, client: Interface) -> bool {
        let mut timed = self.steps.iter().filter(|step| !matches!(step.action, Action::Prepare));
        timed.any(|step| step.is_run_by(client))
    }
}

impl Step {
    const fn own(self) -> Self {
        Self { is_own: true, ..self }
    }

    pub fn is_run_by(&self, client: Interface) -> bool {
        !self.is_own || client == Interface::Swarmctl
    }
}

const fn prepare(script: &'static str) -> Step {
    Step { name: "preparation", action: Action::Prepare, script, is_own: false }
}

const fn change(name: &'static str, script: &'static str) -> Step {
    Step { name, action: Action::Change, script, is_own: false }
}

const fn read(name: &'static str, script: &'static str) -> Step {
    Step { name, action: Action::Read, script, is_own: false }
}

const fn page(path: &'static str) -> Step {
    Step { name: path, action: Action::Page, script: path, is_own: true }
}

pub const SCENARIOS: &[Scenario] = &[
    Scenario { unit: "images", usual_size: 20, steps: IMAGES },
    Scenario { unit: "build steps", usual_size: 10, steps: BUILDS },
    Scenario { unit: "tasks", usual_size: 10, steps: TASKS },
    Scenario { unit: "log lines", usual_size: 50_000, steps: LOGS },
    Scenario { unit: "files in a container", usual_size: 2_000, steps: CONTAINER_FILES },
    Scenario { unit: "services", usual_size: 10, steps: SERVICES },
    Scenario { unit: "stacks", usual_size: 10, steps: STACKS },
    Scenario { unit: "files in a volume", usual_size: 2_000, steps: DATA },
    Scenario { unit: "users", usual_size: 10, steps: USERS },
];

/// Each image has eight shared layers and two further ones.
const IMAGES: &[Step] = &[
    prepare(
        r#"
        layer() { echo "$1" >"$1"; tar -cf "$1.tar" "$1"; sha256sum "$1.tar" | cut -c-64; }
        for i in 1 2 3 4 5 6 7 8; do
            ids="$ids\"sha256:$(layer s$i)\","
            paths="$paths\"s$i.tar\","
        done
        for i in $(seq 0 $N); do
            cat >c$i.json <<END
        {"architecture": "amd64", "os": "linux", "config": {"Labels": {"sweep": ""}}, "rootfs": {"type": "layers",
         "diff_ids": [$ids "sha256:$(layer a$i)", "sha256:$(layer b$i)"]}}
END
            echo "{\"Config\": \"c$i.json\", \"RepoTags\": [\"sweep:$i\"], \"Layers\": [$paths \"a$i.tar\", \"b$i.tar\"]}"
        done >entries
        echo "[$(head -n 1 entries)]" >manifest.json
        tar -cf one manifest.json s?.tar c0.json a0.tar b0.tar
        echo "[$(tail -n +2 entries | paste -sd,)]" >manifest.json
        tar -cf all *.json *.tar"#,
    ),
    change("image load of all", "$CLI image load --quiet --input all"),
    change("image load of one", "$CLI image load --quiet --input one"),
    read("image ls", "$CLI image ls"),
    read("image save of one", "$CLI image save --output saved sweep:1"),
    read("info", "$CLI info"),
    read("system df", "$CLI system df"),
    page("/panel/images"),
    change("image rm of one", "$CLI image rm sweep:0"),
    change("image prune", "$CLI image prune --all --force --filter label=sweep"),
    prepare(r#"test -z "$($CLI image ls --quiet sweep)""#),
];

const BUILDS: &[Step] = &[
    prepare(
        r#"
        echo "FROM $IMAGE" >Dockerfile
        for i in $(seq $N); do
            date +%N >f$i
            echo "COPY f$i /"
        done >>Dockerfile"#,
    ),
    change("build", "$CLI build --quiet --tag steps ."),
    read("unchanged build", "$CLI build --quiet --tag steps ."),
    read("build of the last step", "date +%N >f$N; $CLI build --quiet --tag steps ."),
    prepare("$CLI image rm steps; $CLI image prune --force"),
];

const TASKS: &[Step] = &[
    change(
        "service create",
        r#"
        $CLI service create --detach $CREATE_FLAGS --name many --replicas $N --stop-signal SIGKILL \
            --constraint node.id==$NODE $IMAGE sh -c 'echo started; exec sleep 9999'
        until [ "$($CLI service ls --filter name=many --format '{{.Replicas}}')" = $N/$N ]; do sleep 0.02; done"#,
    ),
    prepare("$CLI ps --quiet --filter name=many >ids"),
    read("ps", "$CLI ps"),
    read("inspect of all", "$CLI container inspect $(cat ids)"),
    read("stats", "$CLI stats --no-stream"),
    read("exec", "$CLI exec $(head -n 1 ids) true"),
    read("service ps", "$CLI service ps many"),
    read("service logs of all", "$CLI service logs many"),
    read("what-if", "$CLI what-if node-down $OTHER_NODE").own(),
    page("/panel/containers"),
    page("/panel/service/many"),
    page("/panel/usage"),
    change(
        "service rm",
        r#"
        $CLI service rm many
        while [ -n "$($CLI ps --all --quiet --filter name=many)" ]; do sleep 0.02; done"#,
    ),
];

const LOGS: &[Step] = &[
    prepare(
        r#"
        $CLI service create --detach $CREATE_FLAGS --name chatty --stop-signal SIGKILL \
            --constraint node.id==$NODE $IMAGE sh -c "seq $N; exec sleep 9999"
        until [ "$($CLI service logs --raw --tail 1 chatty)" = $N ]; do sleep 0.1; done
        $CLI ps --quiet --filter name=chatty >id
        sleep 2"#,
    ),
    read("logs", "$CLI logs $(cat id)"),
    read("logs --tail", "$CLI logs --tail 10 $(cat id)"),
    read("logs --since", "$CLI logs --since 1s $(cat id)"),
    read("logs --until", "$CLI logs --until 1h $(cat id)"),
    read("service logs", "$CLI service logs chatty"),
    read("service logs --since", "$CLI service logs --since 1s chatty"),
    read("service logs --search", "$CLI service logs --search 12345 chatty").own(),
    prepare("$CLI service rm chatty"),
];

const CONTAINER_FILES: &[Step] = &[
    prepare(
        r#"
        mkdir tree
        seq $((N * 100)) | split --lines 100 --suffix-length 4 - tree/
        $CLI run --detach --name files --network none $IMAGE sleep 9999"#,
    ),
    change("cp into a container", "$CLI cp tree files:/tree"),
    change("cp from a container", "$CLI cp files:/tree copy"),
    read("diff", "$CLI diff files"),
    read("export", "$CLI export --output exported files"),
    change("commit", "$CLI commit files committed"),
    change("rm", "$CLI rm --force files"),
    prepare("$CLI image rm committed"),
];

const SERVICES: &[Step] = &[
    prepare(
        r#"
        echo services: >stack.yml
        for i in $(seq $N); do
            echo "  s$i: {image: $IMAGE, environment: {VERSION: '\${VERSION}'}, deploy: {replicas: 0}}"
        done >>stack.yml"#,
    ),
    change(
        "stack deploy",
        "VERSION=1 $CLI stack deploy --detach --resolve-image never -c stack.yml big",
    ),
    read(
        "unchanged stack deploy",
        "VERSION=1 $CLI stack deploy --detach --resolve-image never -c stack.yml big",
    ),
    change(
        "changed stack deploy",
        "VERSION=2 $CLI stack deploy --detach --resolve-image never -c stack.yml big",
    ),
    read("stack config", "VERSION=2 $CLI stack config -c stack.yml"),
    read("stack services", "$CLI stack services big"),
    read(
        "stack deploy --dry-run",
        "VERSION=3 $CLI stack deploy --dry-run --resolve-image never -c stack.yml big",
    )
    .own(),
    read("stack history", "$CLI stack history big").own(),
    read("stack diff", "$CLI stack diff big").own(),
    page("/panel/stack/big"),
    page("/panel/stack/big/history"),
    change("stack rollback", "$CLI stack rollback --detach --to 1 big").own(),
    change("stack rm", "$CLI stack rm big"),
];

const STACKS: &[Step] = &[
    prepare(
        r#"
        echo token >token
        cat >stack.yml <<END
        services: {web: {image: $IMAGE, secrets: [token], deploy: {replicas: 0}, x-http: "http://\${NAME}.test:80"}}
        secrets: {token: {file: token}}
END
        for i in $(seq $N); do NAME=app$i $CLI stack deploy --detach --resolve-image never -c stack.yml app$i; done"#,
    ),
    change(
        "one more stack",
        "NAME=app0 $CLI stack deploy --detach --resolve-image never -c stack.yml app0",
    ),
    read("stack ls", "$CLI stack ls"),
    read("service ls", "$CLI service ls"),
    read("network ls", "$CLI network ls"),
    read("secret ls", "$CLI secret ls"),
    read("route ls", "$CLI route ls").own(),
    read("doctor", "$CLI doctor || test $? = 1").own(),
    read("audit", "$CLI audit --since 10s").own(),
    read("support-bundle", "$CLI support-bundle --force --output bundle").own(),
    page("/panel/stacks"),
    page("/panel/routes"),
    page("/panel/secrets"),
    page("/panel/networks"),
    page("/panel/problems"),
    page("/panel/audit"),
    page("/panel/events"),
    page("/map"),
    change("stack rm of all", "$CLI stack rm $(seq -f app%g 0 $N)"),
];

const DATA: &[Step] = &[
    prepare(
        r#"
        cat >stack.yml <<END
        services:
          db:
            image: $IMAGE
            command: sleep 9999
            stop_signal: SIGKILL
            volumes: ["data:/data"]
        volumes: {data: {}}
END
        $CLI stack deploy --resolve-image never -c stack.yml data$N
        $CLI exec data${N}_db sh -c "for i in \$(seq $N); do echo \$i >/data/\$i; done"
        mkdir backups
        $CLI backup-target create --local sweep "$PWD/backups""#,
    ),
    change("stack snapshot create", "$CLI stack snapshot create data$N").own(),
    change("stack clone", "$CLI stack clone data$N clone$N").own(),
    change(
        "stack deploy --rehearse",
        "$CLI stack deploy --rehearse --resolve-image never -c stack.yml data$N",
    )
    .own(),
    change("stack rollback --data", "$CLI stack rollback --data --yes data$N").own(),
    change("volume backup create", "$CLI volume backup create data${N}_data").own(),
    change("unchanged stack backup create", "$CLI stack backup create data$N").own(),
    change("volume verify", "$CLI volume verify data${N}_data").own(),
    change("volume restore", "$CLI volume restore --yes data${N}_data").own(),
    change(
        "volume move",
        r#"
        $CLI volume inspect data${N}_data | grep -q $NODE && to=$OTHER_NODE || to=$NODE
        $CLI volume move data${N}_data $to"#,
    )
    .own(),
    read("volume ls", "$CLI volume ls").own(),
    page("/panel/backups"),
    prepare("$CLI stack rm --purge clone$N data$N; $CLI backup-target rm sweep"),
];

const USERS: &[Step] = &[
    prepare("for i in $(seq $N); do $CLI user invite --role viewer user$i; done"),
    change("user invite", "$CLI user invite --role viewer user0").own(),
    read("user ls", "$CLI user ls").own(),
    page("/panel/users"),
    change("user rm", "$CLI user rm user0").own(),
    prepare("$CLI user rm $(seq -f user%g $N)"),
];
