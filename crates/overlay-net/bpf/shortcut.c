// The shortcut of an unencrypted network. It sends and receives the same VXLAN frames as the
// kernel's device, so each node decides alone whether to use it.
//
//   sending:    trunk (encapsulate) -> veth pair -> host (transmit) -> data-path link
//   receiving:  data-path link (decapsulate) -> veth pair -> network (deliver) -> trunk
#include "shortcut.h"

struct vxlan_frame {
    struct datagram outer;
    struct vxlan_header vxlan;
    struct frame inner;
} PACKED;

#define OVERHEAD ((int)offsetof(struct vxlan_frame, inner))
// RFC 7348 takes the source port from the range 49152 to 65535.
#define SOURCE_PORT_BITS 0xc000
#define MAX_IP_LENGTH 0xffff

// On the egress of the trunk.
PROGRAM(encapsulate) {
    struct vxlan_frame packet = {};
    if (bpf_skb_load_bytes(skb, 0, &packet.inner, sizeof packet.inner) ||
        !is_simple_ipv4(&packet.inner) || skb->len + OVERHEAD > MAX_IP_LENGTH)
        return STANDARD_PATH;

    struct peer_id id = {VALUE_OF(VNI), node_address(packet.inner.eth.h_dest)};
    struct peer *peer = bpf_map_lookup_elem(peers, &id);
    if (!peer || !sends_on_shortcut(skb, &packet.inner, &id, peer))
        return STANDARD_PATH;

    __u16 source_port = bpf_get_hash_recalc(skb) | SOURCE_PORT_BITS;
    fill_datagram(&packet.outer, peer->underlay, source_port, skb->len + OVERHEAD);
    packet.vxlan.flags = VXLAN_FLAGS;
    packet.vxlan.vni = BE32(id.vni << 8);

    // The flags let the link segment the packet and complete its checksum. The call fails, and
    // changes nothing, if the packet belongs to a tunnel that a container runs.
    __u64 flags = BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 |
                  BPF_F_ADJ_ROOM_ENCAP_L4_UDP | BPF_F_ADJ_ROOM_ENCAP_L2_ETH |
                  BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN);
    if (bpf_skb_adjust_room(skb, OVERHEAD, BPF_ADJ_ROOM_MAC, flags))
        return STANDARD_PATH;
    if (bpf_skb_store_bytes(skb, 0, &packet, OVERHEAD + ETH_HLEN, 0))
        return DROP;

    count_sent(&id);
    return bpf_redirect(VALUE_OF(SHORTCUT_LINK), 0);
}

// On the ingress of the host's end of the veth pair.
PROGRAM(transmit) {
    return bpf_redirect_neigh(VALUE_OF(DATA_PATH_LINK), NULL, 0, 0);
}

// On the ingress of the data-path link. Every packet that this program does not accept is left
// unchanged to the host's rules, which drop the spoofed ones.
PROGRAM(decapsulate) {
    struct vxlan_frame packet;
    if (bpf_skb_load_bytes(skb, 0, &packet, sizeof packet) || !is_for_port(skb, &packet.outer) ||
        packet.vxlan.flags != VXLAN_FLAGS || BE32(packet.vxlan.vni) & 0xff ||
        !is_simple_ipv4(&packet.inner))
        return STANDARD_PATH;

    // A router has marked congestion, which the kernel copies to the inner header (RFC 6040).
    const __u8 congestion = 3;
    if ((packet.outer.frame.ip.tos & congestion) == congestion)
        return STANDARD_PATH;

    struct peer_id id = {BE32(packet.vxlan.vni) >> 8, node_address(packet.inner.eth.h_source)};
    struct peer *peer = bpf_map_lookup_elem(peers, &id);
    if (!peer || !peer->accepts_plaintext || peer->underlay != packet.outer.frame.ip.saddr)
        return STANDARD_PATH;
    if (!is_probe(&packet.inner) && !(is_container_traffic(&packet.inner) && use_lease(&id, peer)))
        return STANDARD_PATH;

    __u32 host_link = peer->host_link;
    if (bpf_skb_adjust_room(skb, -OVERHEAD, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_FIXED_GSO))
        return STANDARD_PATH;
    if (bpf_skb_store_bytes(skb, 0, &packet.inner.eth, ETH_HLEN, BPF_F_INVALIDATE_HASH))
        return DROP;

    count_received(&id);
    skb->mark = RECEIVED_MARK;
    return bpf_redirect_peer(host_link, 0);
}

// On the ingress of the network's end of the veth pair. Routes and rules see the packet arrive on
// the trunk, as on the standard path.
PROGRAM(deliver) {
    if (skb->mark != RECEIVED_MARK)
        return DROP;
    skb->mark = 0;
    return bpf_redirect(VALUE_OF(TRUNK_LINK), BPF_F_INGRESS);
}
