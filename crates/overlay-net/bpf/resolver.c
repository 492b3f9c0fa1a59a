// Leads a container's DNS queries to the port on which the resolver listens. NAT would do the same,
// but makes the kernel track every connection of the container.
#include "kernel.h"

// The resolver's address, in network byte order.
PARAMETER(ADDRESS);
// The port that applications send queries to, and the port of the resolver's sockets.
PARAMETER(QUERY_PORT);
PARAMETER(LISTEN_PORT);

// TCP and UDP both start with the ports.
struct packet {
    struct frame frame;
    __be16 source;
    __be16 dest;
} PACKED;

INLINE void replace_port(struct __sk_buff *skb, __u8 protocol, __u32 offset, __be16 old, __be16 new) {
    __u32 checksum = sizeof(struct frame) + offsetof(struct tcphdr, check);
    __u64 flags = sizeof new;
    if (protocol == IPPROTO_UDP) {
        checksum = sizeof(struct frame) + offsetof(struct udphdr, check);
        // A UDP checksum of zero means that there is none.
        flags |= BPF_F_MARK_MANGLED_0;
    }

    if (!bpf_l4_csum_replace(skb, checksum, old, new, flags))
        bpf_skb_store_bytes(skb, offset, &new, sizeof new, 0);
}

// On the ingress of the container's loopback link.
PROGRAM(exchange_ports) {
    struct packet packet;
    if (bpf_skb_load_bytes(skb, 0, &packet, sizeof packet) || !is_simple_ipv4(&packet.frame))
        return STANDARD_PATH;

    __u8 protocol = packet.frame.ip.protocol;
    if (protocol != IPPROTO_UDP && protocol != IPPROTO_TCP)
        return STANDARD_PATH;

    __be16 query_port = BE16(VALUE_OF(QUERY_PORT));
    __be16 listen_port = BE16(VALUE_OF(LISTEN_PORT));
    if (packet.frame.ip.daddr == VALUE_OF(ADDRESS) && packet.dest == query_port)
        replace_port(skb, protocol, offsetof(struct packet, dest), query_port, listen_port);
    else if (packet.frame.ip.saddr == VALUE_OF(ADDRESS) && packet.source == listen_port)
        replace_port(skb, protocol, offsetof(struct packet, source), listen_port, query_port);
    return STANDARD_PATH;
}
