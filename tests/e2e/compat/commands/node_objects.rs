//! Tables of the commands for node objects, which behave the same on managers and workers.

use super::Step::{self, Change, Exit, Query, Shell};

const STATUS: &str = "docker inspect -f '{{.State.Status}}' box_1";
const CONTAINER_NAMES: &str = "docker ps -a -f is-task=false --format '{{.Names}}'";
const IMAGE_NAMES: &str = "docker images --format '{{.Repository}}:{{.Tag}}' copy";
const LOCAL_NETWORKS: &str = "docker network ls -f scope=local -f type=custom --format '{{.Name}}'";
const NETWORKS_OF_CONTAINER: &str =
    "docker inspect -f '{{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}' box_1";
const VOLUME_NAMES: &str = "docker volume ls -q";

#[rustfmt::skip]
pub const CONTAINERS: &[Step] = &[
    Change("run --rm -e A=b busybox sh -c 'echo $A'", "cat out", "b"),
    Exit("run --rm busybox sh -c 'exit 3'", 3),
    Exit("run --rm busybox missing", 127),
    Exit("run --pull never missing", 125),
    Change("create --name box_1 -p 8080:80 --stop-signal KILL busybox \
            sh -c 'echo hi; exec sleep 999'",
        STATUS, "created"),
    Exit("create --name box_1 busybox true", 1),
    Exit("exec box_1 true", 1),
    Change("start box_1", STATUS, "running"),
    Query("ps --no-trunc --format '{{.ID}} {{.Names}} {{.Image}} {{.State}} {{.Ports}}'"),
    Query("container inspect -f '{{.Id}} {{.State.Pid}} {{json .Config.Cmd}}' box_1"),
    Query("inspect -f '{{.Id}}' box_1 busybox app"),
    Exit("inspect missing", 1),
    Query("logs box_1"),
    Query("port box_1"),
    Query("top box_1 -o pid,args"),
    Query("stats --no-stream --format '{{.Name}} {{.PIDs}}' box_1"),
    Change("exec box_1 sh -c 'echo a >/a'", "docker exec box_1 cat /a", "a"),
    Exit("exec box_1 sh -c 'exit 4'", 4),
    Change("cp box_1:/a copied", "cat copied", "a"),
    Change("cp copied box_1:/b", "docker exec box_1 cat /b && rm copied", "a"),
    Query("diff box_1"),
    Change("export box_1", "tar -xOf out a", "a"),
    Change("commit box_1 copy:1", "docker run --rm copy:1 cat /a && docker rmi copy:1 >out", "a"),
    Change("update --pids-limit 50 box_1",
        "docker inspect -f '{{.HostConfig.PidsLimit}}' box_1", "50"),
    Change("pause box_1", STATUS, "paused"),
    Change("unpause box_1", STATUS, "running"),
    Change("restart box_1", "docker logs box_1", "hi\nhi"),
    Exit("rm box_1", 1),
    Change("stop box_1", STATUS, "exited"),
    Query("wait box_1"),
    Exit("kill box_1", 1),
    Shell("docker start box_1"),
    Change("kill box_1", STATUS, "exited"),
    Change("rename box_1 box_2", CONTAINER_NAMES, "box_2"),
    Change("rm box_2", CONTAINER_NAMES, ""),
    Exit("rm box_2", 1),
    Shell("echo 5 >code && docker run -di --name box_1 busybox sh -c 'read code; exit $code'"),
    Exit("attach box_1 <code", 5),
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
    Change("network create -d bridge --label a=b --subnet 192.0.2.0/24 lan_1",
        "docker inspect -f '{{.Scope}} {{.Labels.a}} {{(index .IPAM.Config 0).Subnet}}' lan_1",
        "local b 192.0.2.0/24"),
    // Names are unique across both scopes.
    Exit("network create -d bridge lan_1", 1),
    Exit("network create -d overlay lan_1", 1),
    Exit("network create -d bridge app", 1),
    Query("network ls --no-trunc --format '{{.ID}} {{.Name}} {{.Driver}} {{.Scope}}'"),
    Query("network ls -qf type=builtin"),
    Query("network ls -qf dangling=true"),
    Query("network inspect -f '{{.Id}} {{.Scope}} {{len .Containers}}' lan_1 app bridge host"),
    Shell("docker run -d --name box_1 busybox sleep 999"),
    Change("network connect --alias other lan_1 box_1", NETWORKS_OF_CONTAINER, "bridge lan_1"),
    Change("network connect app box_1", NETWORKS_OF_CONTAINER, "app bridge lan_1"),
    Exit("network rm lan_1", 1),
    Change("network prune -f", LOCAL_NETWORKS, "lan_1"),
    Change("network disconnect lan_1 box_1", NETWORKS_OF_CONTAINER, "app bridge"),
    Shell("docker rm -f box_1"),
    Change("network rm lan_1", LOCAL_NETWORKS, ""),
    Exit("network rm lan_1", 1),
    Exit("network rm host", 1),
    Exit("network rm app", 1),
    Change("network rm -f lan_1", LOCAL_NETWORKS, ""),
    Shell("docker network create lan_1"),
    Change("network prune -f", LOCAL_NETWORKS, ""),
];

#[rustfmt::skip]
pub const VOLUMES: &[Step] = &[
    Change("volume create --label a=b data", "docker volume inspect -f '{{.Labels.a}}' data", "b"),
    Exit("volume create -d missing other", 1),
    // In a cluster, the default table of swarmctl has other columns.
    Query("volume ls -qf label=a"),
    Query("volume ls -f label=a --format '{{.Driver}} {{.Name}} {{.Labels}} {{.Mountpoint}}'"),
    Query("volume inspect -f '{{.Name}} {{.Mountpoint}} {{.CreatedAt}}' data"),
    Change("volume create", "docker volume ls -q | grep -cf out", "1"),
    Change("volume prune -f", VOLUME_NAMES, "data"),
    Shell("docker create --name box_1 -v data:/data busybox true"),
    Exit("volume rm data", 1),
    Shell("docker rm box_1"),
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
    Shell("docker network create lan_1 && docker volume create && docker create busybox true"),
    Shell("tar -cf root.tar out && docker import root.tar"),
    Query("system df --format '{{.Type}} {{.TotalCount}} {{.Active}}'"),
    Query("events --since 1 --until 0s -f network=lan_1 --format '{{.Action}} {{.Actor.ID}}'"),
    Change("system prune -f --volumes",
        "docker ps -qf status=created; docker volume ls -q; docker images -qf dangling=true; \
         docker network ls -qf name=lan_1",
        ""),
];
