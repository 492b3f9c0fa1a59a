// The shortcut of an encrypted network: inline encryption. docs/design/inline-encryption.md
// specifies the protocol.
//
//   sending:    trunk (divert) -> veth pair -> host (encrypt) -> data-path link
//   receiving:  data-path link (decrypt) -> veth pair -> network (deliver, in shortcut.c) -> trunk
//
// The veth pair has no checksum offload, so a packet has its checksums when `encrypt` gets it. A
// link would otherwise write them into the ciphertext.
#include "cipher.h"
#include "shortcut.h"

// The type that follows the four of WireGuard.
#define MESSAGE_TYPE 5
// The largest frame of a network on a link with an MTU of 1500.
#define MAX_FRAME_LENGTH 1404
#define REPLAY_SLOTS 128
#define BULK_FLOW_SLOTS 4096
// How long a flow stays with the tunnel process after a packet that was too large for the shortcut.
#define BULK_FLOW_NANOSECONDS 10000000

// The ciphertext and the tag follow.
struct message {
    struct datagram outer;
    __u32 type;
    __u32 key_index;
    __u64 counter;
} PACKED;

// The key for one direction between two nodes in one network.
struct key {
    __u32 index;
    // The other node.
    struct peer_id peer;
    __u32 secret[8];
};

struct receive_key {
    struct key key;
    __u32 padding;
    // For each remainder of the counter, the lowest counter that is still accepted.
    __u64 next_counters[REPLAY_SLOTS];
};

// An address in a network.
struct endpoint {
    __u32 vni;
    __be32 address;
};

MAP(send_keys, struct peer_id, struct key);
MAP(receive_keys, __u32, struct receive_key);
// The only entry counts the messages under all keys, and is never written by the daemon.
MAP(message_counter, __u32, __u64);
// The address of the node that has a container.
MAP(owners, struct endpoint, __be32);
// The VNI of the host's end of each veth pair.
MAP(vnis, __u32, __u32);
// By the hash of a flow, the time until which it stays with the tunnel process.
MAP(bulk_flows, __u32, __u64);

// Returns whether the packet belongs to a flow of large packets. The tunnel process encrypts those
// faster, and the small packets of the flow must not overtake them.
INLINE bool is_bulk(struct __sk_buff *skb) {
    __u32 slot = bpf_get_hash_recalc(skb) % BULK_FLOW_SLOTS;
    __u64 *until = bpf_map_lookup_elem(bulk_flows, &slot);
    if (!until)
        return true;

    __u64 now = bpf_ktime_get_coarse_ns();
    if (skb->gso_size || skb->len > MAX_FRAME_LENGTH)
        *until = now + BULK_FLOW_NANOSECONDS;
    return now < *until;
}

// On the egress of the trunk.
PROGRAM(divert) {
    struct frame frame;
    if (bpf_skb_load_bytes(skb, 0, &frame, sizeof frame) || !is_simple_ipv4(&frame))
        return STANDARD_PATH;
    if (!is_probe(&frame) && is_bulk(skb))
        return STANDARD_PATH;

    struct peer_id id = {VALUE_OF(VNI), node_address(frame.eth.h_dest)};
    struct peer *peer = bpf_map_lookup_elem(peers, &id);
    if (!peer || !sends_on_shortcut(skb, &frame, &id, peer) || !bpf_map_lookup_elem(send_keys, &id))
        return STANDARD_PATH;
    return bpf_redirect(VALUE_OF(SHORTCUT_LINK), 0);
}

// Returns whether `key` still is the key with `index` for `peer`. The kernel may reuse the memory
// of a removed entry for another one while a program reads it.
INLINE bool is_unchanged(const struct key *key, __u32 index, const struct peer_id *peer) {
    BARRIER();
    return key->index == index && key->peer.vni == peer->vni &&
           key->peer.node_address == peer->node_address;
}

// Replaces the frame with a message. After a failure, the packet must be dropped.
INLINE bool seal(struct __sk_buff *skb, struct cipher *cipher, const struct peer_id *id) {
    __u32 first = 0;
    __u64 *counter = bpf_map_lookup_elem(message_counter, &first);
    struct peer *peer = bpf_map_lookup_elem(peers, id);
    struct key *key = bpf_map_lookup_elem(send_keys, id);
    if (!counter || !peer || !key)
        return false;

    struct message message = {.type = MESSAGE_TYPE, .key_index = key->index};
    message.counter = __sync_fetch_and_add(counter, 1);
    BARRIER();
    set_key(cipher, key->secret, message.counter);
    if (!is_unchanged(key, message.key_index, id))
        return false;

    __u64 frame_length = skb->len;
    if (!is_within(&frame_length, sizeof(struct frame), MAX_FRAME_LENGTH))
        return false;

    // The frame is padded with zeros to a multiple of 16 bytes.
    __u64 padded = (frame_length + 15) / 16 * 16;
    __builtin_memset(&cipher->text[(frame_length - 1) / 16 * 2], 0, 16);
    if (bpf_skb_load_bytes(skb, 0, cipher->text, frame_length))
        return false;
    cipher->length = padded;

    __u32 total = sizeof message + padded + TAG_LENGTH;
    fill_datagram(&message.outer, peer->underlay, VALUE_OF(PORT), total);
    if (bpf_skb_change_tail(skb, total, 0) || bpf_skb_store_bytes(skb, 0, &message, sizeof message, 0))
        return false;

    derive_one_time_key(cipher);
    apply_key_stream(cipher);
    authenticate(cipher);

    __u64 length = cipher->length;
    return is_within(&length, POLY_BLOCK_LENGTH, MAX_TEXT_LENGTH) &&
           !bpf_skb_store_bytes(skb, sizeof message, cipher->text, length, 0) &&
           !bpf_skb_store_bytes(skb, sizeof message + length, cipher->tag, TAG_LENGTH, 0);
}

// On the ingress of the host's end of the veth pair. A packet leaves it encrypted or not at all.
PROGRAM(encrypt) {
    __u32 link = skb->ifindex;
    __u32 *vni = bpf_map_lookup_elem(vnis, &link);
    __u8 destination[ETH_ALEN] __attribute__((aligned(2)));
    if (!vni || bpf_skb_load_bytes(skb, 0, destination, sizeof destination))
        return DROP;
    struct peer_id id = {*vni, node_address(destination)};

    struct cipher *cipher = acquire_cipher();
    if (!cipher)
        return DROP;
    bool is_sealed = seal(skb, cipher, &id);
    release_cipher(cipher);
    if (!is_sealed)
        return DROP;

    count_sent(&id);
    return bpf_redirect_neigh(VALUE_OF(DATA_PATH_LINK), NULL, 0, 0);
}

// Records an authenticated counter, and returns whether it is new. A slot only grows, so no counter
// is accepted twice.
INLINE bool accept_counter(struct receive_key *key, __u64 counter) {
    __u64 *slot = &key->next_counters[counter % REPLAY_SLOTS];
    __u64 lowest = *(volatile __u64 *)slot;
    return counter >= lowest && counter != ~0ull &&
           __sync_val_compare_and_swap(slot, lowest, counter + 1) == lowest;
}

// Returns whether `sender` may use the source addresses of the frame.
INLINE bool is_from(const struct frame *frame, const struct peer_id *sender) {
    if (!is_simple_ipv4(frame) || node_address(frame->eth.h_source) != sender->node_address)
        return false;
    if (is_probe(frame))
        return true;

    // Other packets between the nodes, such as the offers of keys, count only inside WireGuard.
    struct endpoint source = {sender->vni, frame->ip.saddr};
    __be32 *owner = bpf_map_lookup_elem(owners, &source);
    return owner && *owner == sender->node_address && is_container_traffic(frame);
}

// Replaces the message with its frame, and sets `sender`. After a failure, the packet must be
// dropped.
INLINE bool open(struct __sk_buff *skb, struct cipher *cipher, const struct message *message,
                 struct peer_id *sender) {
    __u32 index = message->key_index;
    struct receive_key *key = bpf_map_lookup_elem(receive_keys, &index);
    __u64 length = skb->len - sizeof *message - TAG_LENGTH;
    if (!key || length % 16 || !is_within(&length, sizeof(struct frame), MAX_TEXT_LENGTH))
        return false;

    __u32 tag[4];
    if (bpf_skb_load_bytes(skb, sizeof *message, cipher->text, length) ||
        bpf_skb_load_bytes(skb, sizeof *message + length, tag, sizeof tag))
        return false;
    cipher->length = length;

    *sender = key->key.peer;
    set_key(cipher, key->key.secret, message->counter);
    derive_one_time_key(cipher);
    authenticate(cipher);

    // The compiler must not end the comparison at the first difference.
    __u32 difference = 0;
#pragma unroll
    for (int i = 0; i < 4; i++) {
        difference |= tag[i] ^ cipher->tag[i];
        HIDE(difference);
    }
    if (difference || !is_unchanged(&key->key, index, sender) ||
        !accept_counter(key, message->counter))
        return false;

    apply_key_stream(cipher);
    const struct frame *frame = (const void *)cipher->text;
    __u64 frame_length = ETH_HLEN + BE16(frame->ip.tot_len);
    if (frame_length > cipher->length || !is_from(frame, sender) ||
        !is_within(&frame_length, sizeof *frame, MAX_TEXT_LENGTH))
        return false;

    return !bpf_skb_change_tail(skb, frame_length, 0) &&
           !bpf_skb_store_bytes(skb, 0, frame, frame_length, BPF_F_INVALIDATE_HASH);
}

// On the ingress of the data-path link.
PROGRAM(decrypt) {
    struct message message;
    if (bpf_skb_load_bytes(skb, 0, &message, sizeof message) || message.type != MESSAGE_TYPE ||
        !is_for_port(skb, &message.outer))
        return STANDARD_PATH;

    // After a restart, the programs of two daemons run on the link, and the other may have the key.
    __u32 index = message.key_index;
    if (!bpf_map_lookup_elem(receive_keys, &index))
        return STANDARD_PATH;

    struct cipher *cipher = acquire_cipher();
    if (!cipher)
        return DROP;
    struct peer_id sender = {};
    bool is_open = open(skb, cipher, &message, &sender);
    release_cipher(cipher);
    if (!is_open)
        return DROP;

    struct peer *peer = bpf_map_lookup_elem(peers, &sender);
    if (!peer)
        return DROP;
    count_received(&sender);
    return bpf_redirect_peer(peer->host_link, 0);
}
