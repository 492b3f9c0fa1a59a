# Ipvlan networks, VLAN subinterfaces and networks without a parent, whose kernel modules the test machine may lack.
# The namespace `outside` is a router on the other end of eth0, which has the same name as a container's interface.

for module in ipvlan macvlan 8021q; do
    require "the module $module is loaded" modprobe $module
done
unshare -n sleep 10000 &
router=$!
outside() { nsenter -t $router -n "$@"; }
has_own_netns() { [ "$(readlink /proc/$router/ns/net)" != "$(readlink /proc/self/ns/net)" ]; }
require "the router starts" within 10 has_own_netns
ip link add eth0 type veth
ip link set veth0 netns $router
ip address add 192.0.2.2/24 dev eth0
ip address add 2001:db8::2/64 dev eth0
ip link set eth0 up
outside sh -c '
    ip link set lo up; ip link set veth0 up
    echo 0 >/proc/sys/net/ipv6/conf/veth0/accept_dad
    ip address add 192.0.2.1/24 dev veth0; ip address add 2001:db8::1/64 dev veth0
    ip address add 198.51.100.1/32 dev lo; ip address add 2001:db8:f::1/128 dev lo
    ip route add 10.0.0.0/8 via 192.0.2.2
    ip link add link veth0 name vlan10 type vlan id 10
    ip address add 203.0.113.1/24 dev vlan10; ip link set vlan10 up'
ip route add 198.51.100.1 via 192.0.2.1

network() { swarmctl network create --scope local "$@"; }
start() { swarmctl run -d --name "$@" busybox sleep 1000 >"/tmp/$1.id"; }
pid_of() { head -n 1 "$CGROUPS/swarmd/docker/$(cat "/tmp/$1.id")/cgroup.procs"; }
inside() { nsenter -t "$(pid_of "$1")" -n sh -c "$2"; }
reaches() { inside "$1" "ping -c 1 -W 5 $2"; }
resolves_and_reaches() { swarmctl exec "$1" ping -c 1 -W 5 "$2"; }
has_no_link() { ! ip link show | grep -- "$1"; }
remove() { swarmctl container rm -f one two && swarmctl network rm lan; }

start_daemon $UNIT
require "an image is loaded" swarmctl image load -i /vm/busybox.tar

require "an L2 network is created" network -d ipvlan -o parent=eth0 --subnet 192.0.2.0/24 \
    --ip-range 192.0.2.64/28 --ipv6 --subnet 2001:db8::/64 lan
require "a container starts" start one --network lan
require "a container starts with static addresses" \
    start two --network lan --ip 192.0.2.99 --ip6 2001:db8::99
check "the MAC address is the parent's" prints "$(cat /sys/class/net/eth0/address)" inside one "ip link"
check "containers resolve and reach each other" resolves_and_reaches one two
check "the LAN reaches a container" outside ping -c 1 -W 5 192.0.2.64
check "the LAN reaches a container over IPv6" within 20 outside ping -c 1 -W 5 2001:db8::99
check "the default route uses the gateway" reaches one 198.51.100.1
check "the IPv6 default route uses the gateway" within 20 reaches one 2001:db8:f::1
check "a restarted container reuses its address" swarmctl container restart --timeout 0 two
check "a MAC address is rejected" \
    fails_with "custom mac address" start three --network lan --mac-address 02:00:00:00:00:01
check "another mode on the same parent is rejected" \
    fails_with "already using parent" network -d ipvlan -o parent=eth0 -o ipvlan_mode=l3 other
check "the network is removed" remove

for mode in l3 l3s; do
    require "an $mode network is created" network -d ipvlan -o parent=eth0 -o ipvlan_mode=$mode \
        --subnet 10.1.0.0/24 --subnet 10.2.0.0/24 lan
    require "a container starts" start one --network lan
    require "a container starts in the second subnet" start two --network lan --ip 10.2.0.9
    check "$mode: the default route has no gateway" prints "default dev eth0" inside one "ip route"
    check "$mode: the subnets reach each other" reaches one 10.2.0.9
    check "$mode: the host routes external traffic" reaches two 198.51.100.1
    check "the network is removed" remove
done

require "a private network is created on a VLAN" \
    network -d ipvlan -o parent=eth0.10 -o ipvlan_flag=private --subnet 203.0.113.0/24 lan
require "a container starts" start one --network lan
require "a container starts" start two --network lan
check "traffic is tagged" reaches one 203.0.113.1
check "private containers are isolated" fails_with "100% packet loss" reaches one 203.0.113.3
stop_daemon KILL
ip link delete eth0.10
start_daemon $UNIT
check "the subinterface and the links are restored" within 60 reaches two 203.0.113.1
check "the network is removed" remove
check "the subinterface is removed" has_no_link eth0.10

require "a network without a parent is created" network -d macvlan lan
require "a container starts" start one --network lan
require "a container starts" start two --network lan
check "isolated containers reach each other" resolves_and_reaches one two
check "isolated containers have no default route" fails_with unreachable reaches one 198.51.100.1
check "the network is removed" remove
check "the dummy link is removed" has_no_link dm-

init_cluster
require "a swarm-scoped network is created" swarmctl network create -d ipvlan -o parent=eth0 \
    --subnet 192.0.2.0/24 --ip-range 192.0.2.128/30 shared
require "a configuration is created" \
    swarmctl network create --config-only -o parent=eth0.10 --subnet 203.0.113.0/24 vlan-config
require "a network is created from it" swarmctl network create -d ipvlan --config-from vlan-config vlan
create_service web --network shared --network vlan busybox sh -c \
    'ping -c 1 192.0.2.1 && ping -c 1 203.0.113.1 && echo connected; sleep 1000'
check "a task reaches both networks" within 90 has_logged web connected
check "the service is removed" swarmctl service rm web
check "the task's subinterface is removed" within 60 has_no_link eth0.10
leave_cluster
ip link delete eth0
kill $router
