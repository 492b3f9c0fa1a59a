// Finds the flows that currently have packets in the tunnel process because they are too large for
// inline encryption. The small packets of such a flow must not overtake those.
#pragma once

#include "kernel.h"

#define BULK_FLOW_SLOTS 4096
// The time after which a large packet is assumed to have arrived, unless TCP has confirmed that.
#define BULK_FLOW_NANOSECONDS 10000000

// Flows that share a slot only change each other's path.
struct bulk_flow {
    // The time until which the flows of this slot stay with the tunnel process, or zero.
    __u64 until;
    // The flow that has sent the last large packet, and the sequence number after its last byte.
    __u32 hash;
    __u32 end;
};

MAP(bulk_flows, __u32, struct bulk_flow);

// Returns the same value for both directions of a flow.
INLINE __u32 flow_hash(const struct segment *segment, __u32 vni) {
    const struct iphdr ip = segment->frame.ip;
    __u64 source = (__u64)ip.saddr << 16 | segment->tcp.source;
    __u64 destination = (__u64)ip.daddr << 16 | segment->tcp.dest;
    // Multiplicative hashing with 2^64 divided by the golden ratio.
    return (source + destination + ((__u64)vni << 24) + ip.protocol) * 0x9e3779b97f4a7c15 >> 32;
}

INLINE struct bulk_flow *find_bulk_flow(__u32 hash) {
    __u32 slot = hash / (0x100000000 / BULK_FLOW_SLOTS);
    return bpf_map_lookup_elem(bulk_flows, &slot);
}

// Returns whether an outgoing TCP or UDP packet stays with the tunnel process.
INLINE bool is_bulk(struct __sk_buff *skb, const struct frame *frame, __u32 vni, bool is_large) {
    // A UDP header has the ports at the same offset.
    struct segment segment = {*frame};
    __u32 length = frame->ip.protocol == IPPROTO_TCP ? sizeof(struct tcphdr) : sizeof(struct udphdr);
    if (bpf_skb_load_bytes(skb, sizeof *frame, &segment.tcp, length))
        return true;

    __u32 hash = flow_hash(&segment, vni);
    struct bulk_flow *flow = find_bulk_flow(hash);
    if (!flow)
        return true;

    if (is_large) {
        flow->until = bpf_ktime_get_ns() + BULK_FLOW_NANOSECONDS;
        flow->hash = hash;
    } else if (!flow->until) {
        return false;
    } else if (bpf_ktime_get_ns() >= flow->until) {
        flow->until = 0;
        return false;
    }

    if (flow->hash == hash)
        flow->end = BE32(segment.tcp.seq) + skb->len - sizeof *frame - segment.tcp.doff * 4;
    return true;
}

// Returns a connection to the shortcut if the incoming packet acknowledges all that it has sent.
INLINE void note_acknowledgment(struct __sk_buff *skb, __u32 vni) {
    struct segment segment;
    if (!read_segment(skb, &segment) || !segment.tcp.ack)
        return;

    __u32 hash = flow_hash(&segment, vni);
    struct bulk_flow *flow = find_bulk_flow(hash);
    if (flow && flow->until && flow->hash == hash && (__s32)(BE32(segment.tcp.ack_seq) - flow->end) >= 0)
        flow->until = 0;
}
