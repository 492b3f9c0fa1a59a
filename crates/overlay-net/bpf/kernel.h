// The kernel's interface to traffic control programs, and the conventions of our loader
// (src/kernel/bpf/object.rs): each program has a section of its own name, all functions are
// inlined, and each `extern` symbol is a map or a number that the loader supplies.
#pragma once

#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <stdbool.h>
#include <stddef.h>

#define PROGRAM(name) __attribute__((section(#name))) int name##_program(struct __sk_buff *skb)
#define INLINE static inline __attribute__((always_inline))
#define PACKED __attribute__((packed, aligned(2)))

// Declares a map. The types are for the reader: src/fast_path/maps.rs sets the sizes.
#define MAP(name, key, value) extern char name[]
// Declares and reads a number that is fixed when the program is loaded.
#define PARAMETER(name) extern char name[]
#define VALUE_OF(parameter) ((__u32)(unsigned long)(parameter))

// The verdict that leaves a packet to the next program, and then to the kernel's network stack.
#define STANDARD_PATH TC_ACT_UNSPEC
#define DROP TC_ACT_SHOT

// All supported machines are little-endian.
#define BE16(value) __builtin_bswap16(value)
#define BE32(value) __builtin_bswap32(value)

// The More Fragments flag and the fragment offset (RFC 791).
#define MORE_FRAGMENTS BE16(0x2000)
#define FRAGMENT_OFFSET BE16(0x1fff)

// The mark of a packet that a program has accepted from another node. A host's own packets lack it,
// because a veth erases the mark between namespaces, and `bpf_redirect_peer` does not.
#define RECEIVED_MARK 0x53574653

// The helper functions, which bpf-helpers(7) describes.
#define HELPER(result, name, ...) \
    static result (*const bpf_##name)(__VA_ARGS__) = (void *)BPF_FUNC_##name

HELPER(void *, map_lookup_elem, void *map, const void *key);
HELPER(long, map_update_elem, void *map, const void *key, const void *value, __u64 flags);
HELPER(__u64, ktime_get_ns, void);
HELPER(__u64, ktime_get_coarse_ns, void);
HELPER(__u32, get_prandom_u32, void);
HELPER(__u32, get_hash_recalc, struct __sk_buff *skb);
HELPER(long, skb_load_bytes, struct __sk_buff *skb, __u32 offset, void *to, __u32 length);
HELPER(long, skb_store_bytes, struct __sk_buff *skb, __u32 offset, const void *from, __u32 length,
       __u64 flags);
HELPER(long, skb_adjust_room, struct __sk_buff *skb, __s32 growth, __u32 mode, __u64 flags);
HELPER(long, skb_change_tail, struct __sk_buff *skb, __u32 length, __u64 flags);
HELPER(__s64, csum_diff, void *from, __u32 from_length, void *to, __u32 to_length, __u32 seed);
HELPER(long, l4_csum_replace, struct __sk_buff *skb, __u32 offset, __u64 from, __u64 to,
       __u64 flags);
HELPER(long, redirect, __u32 link, __u64 flags);
HELPER(long, redirect_peer, __u32 link, __u64 flags);
HELPER(long, redirect_neigh, __u32 link, void *next_hop, int next_hop_length, __u64 flags);

// The start of every packet that the programs handle.
struct frame {
    struct ethhdr eth;
    struct iphdr ip;
} PACKED;

// The start of a TCP packet.
struct segment {
    struct frame frame;
    struct tcphdr tcp;
} PACKED;

// Returns whether `frame` starts an IPv4 packet without options, or its first fragment.
INLINE bool has_transport_header(const struct frame *frame) {
    return frame->eth.h_proto == BE16(ETH_P_IP) && frame->ip.version == 4 && frame->ip.ihl == 5 &&
           !(frame->ip.frag_off & FRAGMENT_OFFSET);
}

// Returns whether `frame` starts an unfragmented IPv4 packet without options.
INLINE bool is_simple_ipv4(const struct frame *frame) {
    return has_transport_header(frame) && !(frame->ip.frag_off & MORE_FRAGMENTS);
}

// Reads the headers of an unfragmented TCP packet, and returns whether the packet is one.
INLINE bool read_segment(struct __sk_buff *skb, struct segment *segment) {
    return !bpf_skb_load_bytes(skb, 0, segment, sizeof *segment) &&
           segment->frame.ip.protocol == IPPROTO_TCP && is_simple_ipv4(&segment->frame);
}

// Returns the checksum (RFC 1071) of an IPv4 header, which is 0 if the header includes a valid one.
INLINE __u16 header_checksum(const struct frame *frame) {
    const __u16 *words = (const void *)frame + ETH_HLEN;
    __u32 sum = 0;
#pragma unroll
    for (int i = 0; i < sizeof(struct iphdr) / 2; i++)
        sum += words[i];

    sum = (sum & 0xffff) + (sum >> 16);
    return ~(sum + (sum >> 16));
}
