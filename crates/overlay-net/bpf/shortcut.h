// What the shortcuts of unencrypted and encrypted networks share: the peers, the rule that selects
// the packets, and the outer headers. See docs/design/fast-path.md.
#pragma once

#include "kernel.h"

// This node's data-path address, in network byte order.
PARAMETER(LOCAL_ADDRESS);
// The UDP port on which all nodes receive the network's packets.
PARAMETER(PORT);
// The index of the host's link that has LOCAL_ADDRESS.
PARAMETER(DATA_PATH_LINK);
// For the programs in a network's namespace: its VNI, its VXLAN or TAP device, and its end of the
// veth pair to the host.
PARAMETER(VNI);
PARAMETER(TRUNK_LINK);
PARAMETER(SHORTCUT_LINK);

// Another node in one network.
struct peer_id {
    __u32 vni;
    __be32 node_address;
};

// Only the daemon writes these entries.
struct peer {
    // The shortcut is in use until this time, which each successful probe extends.
    __u64 lease_end;
    // From this time, a packet requests the next probe.
    __u64 next_probe;
    __be32 underlay;
    // This node's address in the network.
    __be32 local_address;
    // The indexes of both ends of the network's veth pair to the host.
    __u32 host_link;
    __u32 network_link;
    // Zero in an encrypted network, whose peers are in the same map.
    __u64 accepts_plaintext;
};

struct counters {
    __u64 sent;
    __u64 received;
};

MAP(peers, struct peer_id, struct peer);
MAP(counters, struct peer_id, struct counters);
// The peers that need a probe, each with the time of the request.
MAP(probe_requests, struct peer_id, __u64);

// The headers of a packet between two hosts.
struct datagram {
    struct frame frame;
    struct udphdr udp;
} PACKED;

struct vxlan_header {
    __be32 flags;
    __be32 vni;
} PACKED;

// The only valid flags (RFC 7348, section 5).
#define VXLAN_FLAGS BE32(1 << 27)
#define OUTER_TTL 64
// A ping between nodes with at least this many bytes tests the shortcut. A shorter one tests the
// standard path.
#define MIN_PROBE_LENGTH 512
#define ICMP_ECHO_REQUEST 8

// Returns the address of the node that has the trunk with the address `mac` (see src/naming.rs).
INLINE __be32 node_address(const __u8 *mac) {
    __be32 address;
    __builtin_memcpy(&address, mac + 2, sizeof address);
    return address;
}

// Returns whether the nodes themselves exchange the packet, as opposed to their containers.
INLINE bool is_between_nodes(const struct frame *frame) {
    return frame->ip.saddr == node_address(frame->eth.h_source) &&
           frame->ip.daddr == node_address(frame->eth.h_dest);
}

INLINE bool is_probe(const struct frame *frame) {
    return is_between_nodes(frame) && frame->ip.protocol == IPPROTO_ICMP &&
           BE16(frame->ip.tot_len) >= MIN_PROBE_LENGTH;
}

INLINE bool is_container_traffic(const struct frame *frame) {
    bool has_ports = frame->ip.protocol == IPPROTO_TCP || frame->ip.protocol == IPPROTO_UDP;
    return has_ports && !is_between_nodes(frame);
}

// Returns whether the shortcut to a peer is in use, and requests a probe if one is due.
INLINE bool use_lease(const struct peer_id *id, const struct peer *peer) {
    __u64 now = bpf_ktime_get_coarse_ns();
    if (now >= peer->next_probe && !bpf_map_lookup_elem(probe_requests, id))
        bpf_map_update_elem(probe_requests, id, &now, BPF_NOEXIST);
    return now < peer->lease_end;
}

// Returns whether a packet for the peer takes the shortcut. The request of a probe always does.
// Its reply never does, so that the probe does not depend on the shortcut of the opposite direction.
INLINE bool sends_on_shortcut(struct __sk_buff *skb, const struct frame *frame,
                              const struct peer_id *id, const struct peer *peer) {
    if (is_container_traffic(frame))
        return use_lease(id, peer);

    __u8 type;
    if (!is_probe(frame) || bpf_skb_load_bytes(skb, sizeof *frame, &type, sizeof type))
        return false;
    return type == ICMP_ECHO_REQUEST;
}

INLINE void count_sent(const struct peer_id *id) {
    struct counters *entry = bpf_map_lookup_elem(counters, id);
    if (entry)
        __sync_fetch_and_add(&entry->sent, 1);
}

INLINE void count_received(const struct peer_id *id) {
    struct counters *entry = bpf_map_lookup_elem(counters, id);
    if (entry)
        __sync_fetch_and_add(&entry->received, 1);
}

// Fills the zeroed headers of a frame of `length` bytes. `bpf_redirect_neigh` adds the MAC
// addresses. The UDP checksum stays zero, which also keeps the receiver from merging datagrams.
INLINE void fill_datagram(struct datagram *outer, __be32 to, __u16 source_port, __u32 length) {
    outer->frame.eth.h_proto = BE16(ETH_P_IP);

    outer->frame.ip.version = 4;
    outer->frame.ip.ihl = 5;
    outer->frame.ip.tot_len = BE16(length - ETH_HLEN);
    outer->frame.ip.id = bpf_get_prandom_u32();
    outer->frame.ip.ttl = OUTER_TTL;
    outer->frame.ip.protocol = IPPROTO_UDP;
    outer->frame.ip.saddr = VALUE_OF(LOCAL_ADDRESS);
    outer->frame.ip.daddr = to;
    outer->frame.ip.check = header_checksum(&outer->frame);

    outer->udp.source = BE16(source_port);
    outer->udp.dest = BE16(VALUE_OF(PORT));
    outer->udp.len = BE16(length - sizeof outer->frame);
}

// Returns whether the host's IP stack would deliver the packet to the network's UDP port. A packet
// with a VLAN tag belongs to another link.
INLINE bool is_for_port(struct __sk_buff *skb, const struct datagram *outer) {
    const struct frame *frame = &outer->frame;
    return frame->ip.protocol == IPPROTO_UDP && outer->udp.dest == BE16(VALUE_OF(PORT)) &&
           frame->ip.daddr == VALUE_OF(LOCAL_ADDRESS) && is_simple_ipv4(frame) &&
           skb->pkt_type == PACKET_HOST && !skb->vlan_present && header_checksum(frame) == 0 &&
           BE16(frame->ip.tot_len) == skb->len - ETH_HLEN &&
           BE16(outer->udp.len) == skb->len - sizeof *frame;
}
