//! Tables of the commands for node objects, which behave the same on managers and workers.

use super::Step::{self, Change, Exit, Query, Shell};

const STATUS: &str = "docker inspect -f '{{.State.Status}}' c";
const CONTAINER_NAMES: &str = "docker ps -a -f is-task=false --format '{{.Names}}'";
const IMAGE_NAMES: &str = "docker images --format '{{.Repository}}:{{.Tag}}' copy";
const LOCAL_NETWORKS: &str = "docker network ls -f scope=local -f type=custom --format '{{.Name}}'";
const NETWORKS_OF_CONTAINER: &str =
    "docker inspect -f '{{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}' c";
const VOLUME_NAMES: &str = "docker volume ls -q";

#[rustfmt::skip]
pub const CONTAINERS: &[Step] = &[
    Change("run --rm -e A=b busybox printenv A", "cat out", "b"),
    Exit("run --rm busybox sh -c 'exit 3'", 3),
    Exit("run --rm busybox missing", 127),
    Exit("run --pull never missing", 125),
    Change("create --name c -p 8080:80 --stop-signal KILL busybox sh -c 'echo hi; exec sleep 999'",
        STATUS, "created"),
    Exit("create --name c busybox true", 1),
    Exit("exec c true", 1),
    Change("start c", STATUS, "running"),
    Query("ps --no-trunc --format '{{.ID}} {{.Names}} {{.Image}} {{.State}} {{.Ports}}'"),
    Query("container inspect -f '{{.Id}} {{.State.Pid}} {{json .Config.Cmd}}' c"),
    Query("inspect -f '{{.Id}}' c busybox app"),
    Exit("inspect missing", 1),
    Query("logs c"),
    Query("port c"),
    Query("top c -o pid,args"),
    Query("stats --no-stream --format '{{.Name}} {{.PIDs}}' c"),
    Change("exec c sh -c 'echo a >/a'", "docker exec c cat /a", "a"),
    Exit("exec c sh -c 'exit 4'", 4),
    Change("cp c:/a copied", "cat copied", "a"),
    Change("cp copied c:/b", "docker exec c cat /b && rm copied", "a"),
    Query("diff c"),
    Change("export c", "tar -xOf out a", "a"),
    Change("commit c copy:1", "docker run --rm copy:1 cat /a && docker rmi copy:1 >out", "a"),
    Change("container update --pids-limit 50 c",
        "docker inspect -f '{{.HostConfig.PidsLimit}}' c", "50"),
    Change("pause c", STATUS, "paused"),
    Change("unpause c", STATUS, "running"),
    Change("restart c", "docker logs c", "hi\nhi"),
    Exit("rm c", 1),
    Change("stop c", STATUS, "exited"),
    Query("wait c"),
    Exit("kill c", 1),
    Shell("docker start c"),
    Change("kill c", STATUS, "exited"),
    Change("rename c d", CONTAINER_NAMES, "d"),
    Change("rm d", CONTAINER_NAMES, ""),
    Exit("rm d", 1),
    Shell("echo 5 >code && docker run -di --name c busybox sh -c 'read code; exit $code'"),
    Exit("attach c <code", 5),
    Change("container prune -f", CONTAINER_NAMES, ""),
    // The node's task container.
    Query("exec $(docker ps -q) hostname"),
    Change("logs $(docker ps -q)", "grep -c ready out", "1"),
];

#[rustfmt::skip]
pub const IMAGES: &[Step] = &[
    Change("tag busybox copy:1", IMAGE_NAMES, "copy:1"),
    Query("images --no-trunc --format '{{.ID}} {{.Repository}} {{.Tag}}' copy"),
    Query("image inspect -f '{{.Id}} {{json .RepoTags}}' copy:1"),
    Query("history -q --no-trunc copy:1"),
    Change("save copy:1", "cp out image.tar && tar -xOf out manifest.json | grep -c copy:1", "1"),
    Change("rmi copy:1", IMAGE_NAMES, ""),
    Exit("rmi copy:1", 1),
    Change("load -i image.tar", IMAGE_NAMES, "copy:1"),
    Shell("docker rmi copy:1 && mkdir -p build && tar -cf root.tar build"),
    Change("import root.tar copy:2", IMAGE_NAMES, "copy:2"),
    Shell("printf 'FROM busybox\\nRUN echo b >/b' >build/Dockerfile"),
    Change("build -t copy:2 build", "docker run --rm copy:2 cat /b", "b"),
    Shell("docker rmi copy:2 && docker import root.tar"),
    Change("image prune -f", "docker images -qf dangling=true", ""),
    Change("login -u user -p secret 127.0.0.1:5000", "grep -c :5000 .docker/config.json", "1"),
    Shell("docker import root.tar 127.0.0.1:5000/copy:$(date +%s%N)"),
    Shell("docker images --format '{{.Repository}}:{{.Tag}}' 127.0.0.1:5000/copy >name"),
    Change("push $(cat name)", "docker inspect -f '{{len .RepoDigests}}' $(cat name)", "1"),
    Shell("docker rmi $(cat name)"),
    Change("pull $(cat name)", "docker rmi $(cat name) >out", ""),
    Exit("pull 127.0.0.1:5000/missing", 1),
    Change("logout 127.0.0.1:5000", "! grep :5000 .docker/config.json", ""),
];

#[rustfmt::skip]
pub const NETWORKS: &[Step] = &[
    Change("network create -d bridge --label a=b --subnet 192.0.2.0/24 lan",
        "docker inspect -f '{{.Scope}} {{.Labels.a}} {{(index .IPAM.Config 0).Subnet}}' lan",
        "local b 192.0.2.0/24"),
    // Names are unique across both scopes.
    Exit("network create -d bridge lan", 1),
    Exit("network create -d overlay lan", 1),
    Exit("network create -d bridge app", 1),
    Query("network ls --no-trunc --format '{{.ID}} {{.Name}} {{.Driver}} {{.Scope}}'"),
    Query("network ls -qf type=builtin"),
    Query("network ls -qf dangling=true"),
    Query("network inspect -f '{{.Id}} {{.Scope}} {{len .Containers}}' lan app bridge host"),
    Shell("docker run -d --name c busybox sleep 999"),
    Change("network connect --alias other lan c", NETWORKS_OF_CONTAINER, "bridge lan"),
    Change("network connect app c", NETWORKS_OF_CONTAINER, "app bridge lan"),
    Exit("network rm lan", 1),
    Change("network prune -f", LOCAL_NETWORKS, "lan"),
    Change("network disconnect lan c", NETWORKS_OF_CONTAINER, "app bridge"),
    Shell("docker rm -f c"),
    Change("network rm lan", LOCAL_NETWORKS, ""),
    Exit("network rm lan", 1),
    Exit("network rm host", 1),
    Exit("network rm app", 1),
    Change("network rm -f lan", LOCAL_NETWORKS, ""),
    Shell("docker network create lan"),
    Change("network prune -f", LOCAL_NETWORKS, ""),
];

#[rustfmt::skip]
pub const VOLUMES: &[Step] = &[
    Change("volume create --label a=b data", "docker volume inspect -f '{{.Labels.a}}' data", "b"),
    Exit("volume create -d missing other", 1),
    Query("volume ls -f label=a"),
    Query("volume inspect -f '{{.Name}} {{.Mountpoint}} {{.CreatedAt}}' data"),
    Change("volume create", "docker volume ls -q | grep -cf out", "1"),
    Change("volume prune -f", VOLUME_NAMES, "data"),
    Shell("docker create --name c -v data:/data busybox true"),
    Exit("volume rm data", 1),
    Shell("docker rm c"),
    Change("volume rm data", VOLUME_NAMES, ""),
    Exit("volume rm data", 1),
    Change("volume rm -f data", VOLUME_NAMES, ""),
    Shell("docker volume create data"),
    Change("volume prune -af", VOLUME_NAMES, ""),
];

#[rustfmt::skip]
pub const SYSTEM: &[Step] = &[
    Query("version -f '{{.Server.Version}}'"),
    Change("info", "grep -c $(docker info -f '{{.Swarm.NodeID}}') out", "1"),
    Shell("docker network create lan && docker volume create && docker create busybox true"),
    Shell("tar -cf root.tar out && docker import root.tar"),
    Query("system df --format '{{.Type}} {{.TotalCount}} {{.Active}}'"),
    Query("events --since 1 --until 0s -f network=lan --format '{{.Action}} {{.Actor.ID}}'"),
    Change("system prune -f --volumes",
        "docker ps -qf status=created; docker volume ls -q; docker images -qf dangling=true; \
         docker network ls -qf name=lan",
        ""),
];
