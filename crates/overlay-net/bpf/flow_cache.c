// A cache for the TCP connections between a container and another node. It knows no rule: it records
// what routing and nftables did with one packet, and does the same with the next ones for a moment.
// The packets that open or close a connection always take the standard path.
#include "kernel.h"

// The network's VNI and MTU, its VXLAN or TAP device, and its end of the veth pair to the host.
PARAMETER(VNI);
PARAMETER(MTU);
PARAMETER(TRUNK_LINK);
PARAMETER(SHORTCUT_LINK);

// After this time, a packet takes the standard path again. That keeps conntrack's entry alive, and
// bounds the effect of a change that the daemon did not make.
#define LIFETIME_NANOSECONDS 100000000

// What routing and rules read from a packet, and may change. They set the TTL of confined tasks.
struct header_fields {
    __be32 source;
    __be32 destination;
    __be32 ports;
    __u32 ttl;
};

// One direction of a connection, as its packets arrive.
struct flow {
    __u32 vni;
    __u32 link;
    struct header_fields fields;
};

// How the packets of a flow leave.
struct action {
    __u64 expiry;
    __u64 generation;
    struct header_fields fields;
    __u32 link;
    __u8 mac_addresses[2 * ETH_ALEN];
};

// The last packet on a CPU that had no action, with what identifies it after NAT.
struct miss {
    struct flow flow;
    __u64 generation;
    __be32 sequence;
    __be32 acknowledgment;
};

MAP(flows, struct flow, struct action);
MAP(misses, __u32, struct miss);
// The daemon raises the only entry after each update of a network's routes or rules.
MAP(generation, __u32, __u64);

INLINE struct header_fields fields_of(const struct segment *segment) {
    const struct iphdr ip = segment->frame.ip;
    __be32 ports = segment->tcp.source | (__u32)segment->tcp.dest << 16;
    return (struct header_fields){ip.saddr, ip.daddr, ports, ip.ttl};
}

// Returns whether the standard path would treat the packet like any other of its flow. It answers
// a packet that is too large with an ICMP error.
INLINE bool is_ordinary(struct __sk_buff *skb, const struct segment *segment) {
    const struct tcphdr tcp = segment->tcp;
    __u32 length = BE16(segment->frame.ip.tot_len);
    __u32 headers_length = sizeof(struct iphdr) + tcp.doff * 4;
    __u32 wire_length = skb->gso_size ? headers_length + skb->gso_size : length;

    return tcp.ack && !tcp.syn && !tcp.fin && !tcp.rst && tcp.doff >= sizeof tcp / 4 &&
           length >= headers_length && length == skb->len - ETH_HLEN &&
           wire_length <= VALUE_OF(MTU) && header_checksum(&segment->frame) == 0;
}

// Rewrites the headers of the packet. After a failure, the packet must be dropped.
INLINE bool rewrite(struct __sk_buff *skb, struct segment *segment, const struct header_fields *old,
                    const struct action *action) {
    const struct header_fields *new = &action->fields;
    struct frame *frame = &segment->frame;
    __builtin_memcpy(&frame->eth, action->mac_addresses, sizeof action->mac_addresses);
    frame->ip.saddr = new->source;
    frame->ip.daddr = new->destination;
    frame->ip.ttl = new->ttl;
    frame->ip.check = 0;
    frame->ip.check = header_checksum(frame);
    segment->tcp.source = new->ports;
    segment->tcp.dest = new->ports >> 16;
    if (bpf_skb_store_bytes(skb, 0, segment, sizeof *frame + sizeof new->ports, 0))
        return false;

    if (old->source == new->source && old->destination == new->destination && old->ports == new->ports)
        return true;

    // NAT can change a port alone, if a direct connection collides with one to a virtual IP.
    const __u32 checksum = offsetof(struct segment, tcp.check);
    const __u64 address = BPF_F_PSEUDO_HDR | sizeof new->source;
    return !bpf_l4_csum_replace(skb, checksum, old->source, new->source, address) &&
           !bpf_l4_csum_replace(skb, checksum, old->destination, new->destination, address) &&
           !bpf_l4_csum_replace(skb, checksum, old->ports, new->ports, sizeof new->ports);
}

// On the ingress of the containers' links and of the shortcut.
PROGRAM(replay) {
    __u32 first = 0;
    struct miss *miss = bpf_map_lookup_elem(misses, &first);
    __u64 *current = bpf_map_lookup_elem(generation, &first);
    if (!miss || !current)
        return STANDARD_PATH;
    miss->flow.link = 0;

    // `deliver` drops the packets without the mark.
    bool is_on_shortcut = skb->ifindex == VALUE_OF(SHORTCUT_LINK);
    struct segment segment;
    if ((is_on_shortcut && skb->mark != RECEIVED_MARK) || !read_segment(skb, &segment))
        return STANDARD_PATH;

    // The standard path sees the packets of the shortcut arrive on the trunk.
    __u32 link = is_on_shortcut ? VALUE_OF(TRUNK_LINK) : skb->ifindex;
    struct flow flow = {VALUE_OF(VNI), link, fields_of(&segment)};
    struct action *entry = bpf_map_lookup_elem(flows, &flow);
    if (!is_ordinary(skb, &segment)) {
        // The next connection with these ports may have another backend.
        if (entry)
            entry->expiry = 0;
        return STANDARD_PATH;
    }

    if (!entry || entry->generation != *current || entry->expiry < bpf_ktime_get_coarse_ns()) {
        *miss = (struct miss){flow, *current, segment.tcp.seq, segment.tcp.ack_seq};
        return STANDARD_PATH;
    }

    // The kernel may reuse the entry for another flow while it is copied.
    struct action action = *entry;
    if (bpf_map_lookup_elem(flows, &flow) != entry)
        return STANDARD_PATH;

    if (!rewrite(skb, &segment, &flow.fields, &action))
        return DROP;

    // A container's packets leave on the trunk. Its index may differ from TRUNK_LINK, because a
    // container keeps its program for a while after the trunk was replaced.
    if (!is_on_shortcut)
        return bpf_redirect(action.link, 0);
    skb->mark = 0;
    return bpf_redirect_peer(action.link, 0);
}

// On the egress of the containers' links and of the trunk. A forwarded packet usually gets here
// before its CPU takes the next one.
PROGRAM(record) {
    __u32 first = 0;
    struct miss *miss = bpf_map_lookup_elem(misses, &first);
    if (!miss || !miss->flow.link || miss->flow.link != skb->ingress_ifindex ||
        miss->flow.vni != VALUE_OF(VNI))
        return STANDARD_PATH;

    // The programs on the trunk and the shortcut end with the daemon. Recording only the flows that
    // pass one of them makes the cache end too.
    if ((miss->flow.link == VALUE_OF(TRUNK_LINK)) == (skb->ifindex == VALUE_OF(TRUNK_LINK)))
        return STANDARD_PATH;

    struct segment segment;
    if (!read_segment(skb, &segment) || segment.tcp.seq != miss->sequence ||
        segment.tcp.ack_seq != miss->acknowledgment)
        return STANDARD_PATH;

    // The generation is that from before the rules saw the packet.
    struct action action = {
        .expiry = bpf_ktime_get_coarse_ns() + LIFETIME_NANOSECONDS,
        .generation = miss->generation,
        .fields = fields_of(&segment),
        .link = skb->ifindex,
    };
    __builtin_memcpy(action.mac_addresses, &segment.frame.eth, sizeof action.mac_addresses);
    bpf_map_update_elem(flows, &miss->flow, &action, BPF_ANY);
    miss->flow.link = 0;
    return STANDARD_PATH;
}
