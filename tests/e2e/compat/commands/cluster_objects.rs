//! Tables of the commands for cluster objects and for cluster membership.

use super::Step::{self, Change, Exit, Query, Shell};

const REPLICAS: &str = "docker service inspect -f '{{.Spec.Mode.Replicated.Replicas}}' svc_1";
const STACK_NAMES: &str = "docker stack ls --format '{{.Name}}'";
const SWARM_STATE: &str = "docker info -f '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}'";

/// Tables of the commands that fail on a worker.
pub const MANAGER_ONLY: [&[Step]; 5] = [SERVICES, STACKS, SECRETS_AND_CONFIGS, NETWORKS, SWARM];

#[rustfmt::skip]
const SERVICES: &[Step] = &[
    Change("service create -d --name svc_1 --replicas 0 --network app busybox true", REPLICAS, "0"),
    Exit("service create -d --name svc_1 busybox true", 1),
    Query("service ls --format '{{.ID}} {{.Name}} {{.Mode}} {{.Replicas}}'"),
    Query("service inspect -f '{{.ID}} {{.Version.Index}}' web"),
    Query("service ps --no-trunc --format '{{.ID}} {{.Name}} {{.Node}} {{.DesiredState}}' web"),
    Query("service logs --raw web"),
    Change("service update -d --constraint-add node.hostname==none --label-add a=b svc_1",
        "docker service inspect -f '{{.Spec.Labels.a}}' svc_1", "b"),
    Change("service scale -d svc_1=2", REPLICAS, "2"),
    Shell("docker service update -d --replicas 3 --env-add A=b svc_1"),
    Change("service rollback -d svc_1",
        "docker service inspect -f '{{len .Spec.TaskTemplate.ContainerSpec.Env}}' svc_1", "0"),
    Change("service rm svc_1", "docker service ls --format '{{.Name}}'", "web"),
    Exit("service rm svc_1", 1),
];

#[rustfmt::skip]
const STACKS: &[Step] = &[
    Shell("echo 'services: {s: {image: busybox, command: sleep 999, init: true}}' >stack.yml"),
    Change("stack deploy -d -c stack.yml shop", STACK_NAMES, "shop"),
    Query("stack ls --format '{{.Name}} {{.Services}}'"),
    Query("stack services --format '{{.ID}} {{.Name}} {{.Replicas}}' shop"),
    Query("stack ps --format '{{.Name}} {{.Node}}' shop"),
    Change("stack rm shop", STACK_NAMES, ""),
];

#[rustfmt::skip]
const SECRETS_AND_CONFIGS: &[Step] = &[
    Shell("echo text >data"),
    Change("secret create -l a=b s data", "docker secret inspect -f '{{.Spec.Labels.a}}' s", "b"),
    Query("secret ls --format '{{.ID}} {{.Name}}'"),
    Query("secret inspect -f '{{.ID}} {{.Spec.Name}}' s"),
    Change("secret rm s", "docker secret ls -q", ""),
    Change("config create c data", "docker config inspect --pretty c | grep text", "text"),
    Query("config ls --format '{{.ID}} {{.Name}}'"),
    Query("config inspect -f '{{.ID}} {{.Spec.Name}}' c"),
    Change("config rm c", "docker config ls -q", ""),
];

#[rustfmt::skip]
const NETWORKS: &[Step] = &[
    // This name is also a prefix of the ID of the local network `bridge`.
    Change("network create -d overlay 62", "docker network inspect -f '{{.Scope}}' 62", "swarm"),
    Change("network create -d bridge --scope swarm lan",
        "docker inspect -f '{{.Driver}} {{.Scope}}' lan", "bridge swarm"),
    Shell("swarmctl network rm 62 && docker network rm lan"),
];

#[rustfmt::skip]
const SWARM: &[Step] = &[
    Query("node ls --format '{{.ID}} {{.Hostname}} {{.Status}} {{.ManagerStatus}}'"),
    Query("node inspect -f '{{.ID}} {{.Spec.Role}}' m1 w1"),
    Query("node ps -f name=web --format '{{.Name}} {{.Node}}' w1"),
    Change("node update --label-add a=b w1", "docker node inspect -f '{{.Spec.Labels.a}}' w1", "b"),
    Shell("docker node update --label-rm a w1"),
    Exit("node rm w1", 1),
    Exit("node demote m1", 1),
    Query("swarm join-token -q worker"),
    Query("swarm ca"),
    Change("swarm update --autolock=true",
        "docker info -f '{{.Swarm.Cluster.Spec.EncryptionConfig.AutoLockManagers}}'", "true"),
    Query("swarm unlock-key -q"),
    Shell("docker swarm update --autolock=false"),
    Change("node promote w1", "docker node inspect -f '{{.ManagerStatus.Reachability}}' w1",
        "reachable"),
    Change("node demote w1", "docker node inspect -f '{{.Spec.Role}} {{.ManagerStatus}}' w1",
        "worker <nil>"),
];

#[rustfmt::skip]
pub const MANAGER_MEMBERSHIP: &[Step] = &[
    Exit("swarm init", 1),
    Exit("swarm join --token $(docker swarm join-token -q worker) $MANAGER_IP", 1),
    Exit("swarm leave", 1),
    Exit("swarm unlock", 1),
];

#[rustfmt::skip]
pub const WORKER_MEMBERSHIP: &[Step] = &[
    Exit("swarm init", 1),
    Exit("swarm unlock", 1),
    Change("swarm leave", SWARM_STATE, "inactive false"),
    Change("swarm init", SWARM_STATE, "active true"),
    Change("swarm leave --force", SWARM_STATE, "inactive false"),
    Change("swarm join --token $(docker -H $MANAGER swarm join-token -q worker) $MANAGER_IP",
        SWARM_STATE, "active false"),
];
