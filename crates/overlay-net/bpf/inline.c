// The shortcut of an encrypted network: inline encryption. docs/design/inline-encryption.md
// specifies the protocol.
//
//   sending:    trunk (divert) -> inner veth pair (encrypt) -> host (transmit) -> data-path link
//   receiving:  data-path link (decrypt) -> network (deliver) -> trunk
//
// `transmit` and `deliver` are in shortcut.c. The inner veth pair has both ends in the network's
// namespace, so no link of the host carries plaintext. The pair has no checksum offload, so a packet
// has its checksums when `encrypt` gets it. A link would otherwise write them into the ciphertext.
#include "bulk_flows.h"
#include "cipher.h"
#include "shortcut.h"

// The sending end of the network's inner veth pair.
PARAMETER(INNER_LINK);

// The type that follows the four of WireGuard.
#define MESSAGE_TYPE 5
// The largest frame of a network on a link with an MTU of 1500.
#define MAX_FRAME_LENGTH 1404
// A counter has the number of its sequence above these bits, and its position in them.
#define POSITION_BITS 50
// The replay window is a ring of words. Each has the number of a block of positions, and below it
// one bit for each position in that block.
#define WINDOW_WORDS 256
#define BLOCK_LENGTH 16
// The time for which a receiver accepts a key after its first use, even if the daemon hangs.
#define KEY_NANOSECONDS 15000000000

// What has become of a packet. src/fast_path/inline/drops.rs has the same order.
enum outcome { NO_KEY, BUSY, MALFORMED, UNAUTHENTICATED, REPLAYED, SPOOFED, PASSED };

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
    // The sender's entry of `sequences`.
    __u32 sequence;
};

struct receive_key {
    struct key key;
    // Zero until the first message.
    __u64 expiry;
    __u64 window[WINDOW_WORDS];
};

// An address in a network.
struct endpoint {
    __u32 vni;
    __be32 address;
};

MAP(send_keys, struct peer_id, struct key);
MAP(receive_keys, __u32, struct receive_key);
// The next position in each sequence. The daemon never writes them, so no counter is used twice.
MAP(sequences, __u32, __u64);
// The address of the node that has a container.
MAP(owners, struct endpoint, __be32);
MAP(drops, enum outcome, __u64);

INLINE int drop(__u32 reason) {
    __u64 *count = bpf_map_lookup_elem(drops, &reason);
    if (count)
        __sync_fetch_and_add(count, 1);
    return DROP;
}

// On the egress of the trunk.
PROGRAM(divert) {
    struct frame frame;
    if (bpf_skb_load_bytes(skb, 0, &frame, sizeof frame) || !has_transport_header(&frame))
        return STANDARD_PATH;

    bool is_large = skb->gso_size || skb->len > MAX_FRAME_LENGTH || !is_simple_ipv4(&frame);
    if (is_container_traffic(&frame) ? is_bulk(skb, &frame, VALUE_OF(VNI), is_large) : is_large)
        return STANDARD_PATH;

    struct peer_id id = {VALUE_OF(VNI), node_address(frame.eth.h_dest)};
    struct peer *peer = bpf_map_lookup_elem(peers, &id);
    if (!peer || !sends_on_shortcut(skb, &frame, &id, peer) || !bpf_map_lookup_elem(send_keys, &id))
        return STANDARD_PATH;

    // All networks share `encrypt`, because the kernel takes long to verify it.
    skb->mark = id.vni;
    return bpf_redirect(VALUE_OF(INNER_LINK), 0);
}

// On the ingress of the trunk, for the acknowledgments that the tunnel process delivers.
PROGRAM(acknowledge) {
    note_acknowledgment(skb, VALUE_OF(VNI));
    return STANDARD_PATH;
}

// Returns whether `key` still is the key with `index` for `peer`. The kernel may reuse the memory
// of a removed entry for another one while a program reads it.
INLINE bool is_unchanged(struct cipher *cipher, const struct key *key, __u32 index,
                         const struct peer_id *peer) {
    // BPF has no fence, but an atomic exchange orders the reads before and after it on every CPU.
    __sync_lock_test_and_set(&cipher->is_busy, 1);
    BARRIER();
    return key->index == index && key->peer.vni == peer->vni &&
           key->peer.node_address == peer->node_address;
}

// Takes the next counter for the peer's key, and loads both into `cipher` and `message`.
INLINE bool load_send_key(struct cipher *cipher, struct message *message, const struct peer_id *id) {
    struct key *key = bpf_map_lookup_elem(send_keys, id);
    if (!key)
        return false;

    message->key_index = key->index;
    __u32 sequence = *(volatile __u32 *)&key->sequence;
    __u64 *next_position = bpf_map_lookup_elem(sequences, &sequence);
    if (!next_position)
        return false;

    __u64 position = __sync_fetch_and_add(next_position, 1);
    BARRIER();
    message->counter = (__u64)sequence << POSITION_BITS | position;
    set_key(cipher, key->secret, message->counter);
    return !(position >> POSITION_BITS) && is_unchanged(cipher, key, message->key_index, id);
}

// Replaces the frame with a message. After a failure, the packet must be dropped.
INLINE enum outcome seal(struct __sk_buff *skb, struct cipher *cipher, const struct peer_id *id,
                         __be32 underlay) {
    struct message message = {.type = MESSAGE_TYPE};
    if (!load_send_key(cipher, &message, id))
        return NO_KEY;

    __u64 frame_length = skb->len;
    if (!is_within(&frame_length, sizeof(struct frame), MAX_FRAME_LENGTH))
        return MALFORMED;

    // The frame is padded with zeros to a multiple of 16 bytes.
    __u64 padded = (frame_length + 15) / 16 * 16;
    __builtin_memset(&cipher->text[(frame_length - 1) / 16 * 2], 0, 16);
    if (bpf_skb_load_bytes(skb, 0, cipher->text, frame_length))
        return MALFORMED;
    cipher->length = padded;

    __u32 total = sizeof message + padded + TAG_LENGTH;
    fill_datagram(&message.outer, underlay, VALUE_OF(PORT), total);
    if (bpf_skb_change_tail(skb, total, 0) || bpf_skb_store_bytes(skb, 0, &message, sizeof message, 0))
        return MALFORMED;

    derive_one_time_key(cipher);
    apply_key_stream(cipher);
    authenticate(cipher);

    __u64 length = cipher->length;
    if (!is_within(&length, POLY_BLOCK_LENGTH, MAX_TEXT_LENGTH) ||
        bpf_skb_store_bytes(skb, sizeof message, cipher->text, length, 0) ||
        bpf_skb_store_bytes(skb, sizeof message + length, cipher->tag, TAG_LENGTH, 0))
        return MALFORMED;
    return PASSED;
}

// On the receiving end of the inner veth pair. A packet leaves it encrypted or not at all.
PROGRAM(encrypt) {
    __u8 destination[ETH_ALEN] __attribute__((aligned(2)));
    if (bpf_skb_load_bytes(skb, 0, destination, sizeof destination))
        return drop(MALFORMED);

    struct peer_id id = {skb->mark, node_address(destination)};
    struct peer *peer = bpf_map_lookup_elem(peers, &id);
    if (!peer)
        return drop(NO_KEY);
    __u32 network_link = peer->network_link;

    struct cipher *cipher = acquire_cipher();
    if (!cipher)
        return drop(BUSY);
    enum outcome outcome = seal(skb, cipher, &id, peer->underlay);
    release_cipher(cipher);
    if (outcome != PASSED)
        return drop(outcome);

    count_sent(&id);
    skb->mark = 0;
    return bpf_redirect_peer(network_link, 0);
}

// Records an authenticated counter, and returns whether it is new. A word only grows, so no counter
// is accepted twice.
INLINE bool accept_counter(struct receive_key *key, __u64 counter) {
    __u64 block = counter % (1ull << POSITION_BITS) / BLOCK_LENGTH;
    __u64 bit = 1ull << counter % BLOCK_LENGTH;
    __u64 *word = &key->window[block % WINDOW_WORDS];

    // An attempt fails only if another CPU has accepted a counter of the same word.
#pragma nounroll
    for (int attempt = 0; attempt < BLOCK_LENGTH; attempt++) {
        __u64 old = *(volatile __u64 *)word;
        __u64 new = (old >> BLOCK_LENGTH == block ? old : block << BLOCK_LENGTH) | bit;
        if (new <= old)
            return false;
        if (__sync_val_compare_and_swap(word, old, new) == old)
            return true;
    }
    return false;
}

// Returns whether a key that has authenticated a message may still be used.
INLINE bool is_current(struct receive_key *key) {
    __u64 now = bpf_ktime_get_coarse_ns();
    if (!key->expiry)
        key->expiry = now + KEY_NANOSECONDS;
    return now < key->expiry;
}

// Returns whether the frame is for this node, and `sender` may use its source addresses.
INLINE bool is_from(const struct frame *frame, const struct peer_id *sender, const struct peer *peer) {
    if (!is_simple_ipv4(frame) || node_address(frame->eth.h_source) != sender->node_address ||
        node_address(frame->eth.h_dest) != peer->local_address)
        return false;
    if (is_probe(frame))
        return true;

    // Other packets between the nodes, such as the offers of keys, count only inside WireGuard.
    struct endpoint source = {sender->vni, frame->ip.saddr};
    __be32 *owner = bpf_map_lookup_elem(owners, &source);
    return owner && *owner == sender->node_address && is_container_traffic(frame);
}

// Verifies the message, decrypts it into `cipher`, and sets `sender`.
INLINE enum outcome open(struct __sk_buff *skb, struct cipher *cipher, const struct message *message,
                         struct receive_key *key, struct peer_id *sender) {
    __u32 tag[4];
    __u64 length = skb->len - sizeof *message - TAG_LENGTH;
    if (length % 16 || !is_within(&length, sizeof(struct frame), MAX_TEXT_LENGTH) ||
        bpf_skb_load_bytes(skb, sizeof *message, cipher->text, length) ||
        bpf_skb_load_bytes(skb, sizeof *message + length, tag, sizeof tag))
        return MALFORMED;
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
    if (difference)
        return UNAUTHENTICATED;
    if (!is_unchanged(cipher, &key->key, message->key_index, sender) || !is_current(key))
        return NO_KEY;
    if (!accept_counter(key, message->counter))
        return REPLAYED;

    apply_key_stream(cipher);
    return PASSED;
}

// Replaces the message with the frame in `cipher`, and sets the `link` that leads to its network.
// After a failure, the packet must be dropped.
INLINE enum outcome unwrap(struct __sk_buff *skb, const struct cipher *cipher,
                           const struct peer_id *sender, __u32 *link) {
    const struct frame *frame = (const void *)cipher->text;
    struct peer *peer = bpf_map_lookup_elem(peers, sender);
    if (!peer)
        return NO_KEY;
    if (!is_from(frame, sender, peer))
        return SPOOFED;
    *link = peer->host_link;

    __u64 length = ETH_HLEN + BE16(frame->ip.tot_len);
    if (length > cipher->length || !is_within(&length, sizeof *frame, MAX_TEXT_LENGTH) ||
        bpf_skb_change_tail(skb, length, 0) ||
        bpf_skb_store_bytes(skb, 0, frame, length, BPF_F_INVALIDATE_HASH))
        return MALFORMED;
    return PASSED;
}

// On the ingress of the data-path link.
PROGRAM(decrypt) {
    struct message message;
    if (bpf_skb_load_bytes(skb, 0, &message, sizeof message) || message.type != MESSAGE_TYPE ||
        !is_for_port(skb, &message.outer))
        return STANDARD_PATH;

    // After a restart, the programs of two daemons run on the link, and the other may have the key.
    __u32 index = message.key_index;
    struct receive_key *key = bpf_map_lookup_elem(receive_keys, &index);
    if (!key)
        return STANDARD_PATH;

    struct cipher *cipher = acquire_cipher();
    if (!cipher)
        return drop(BUSY);
    struct peer_id sender = {};
    __u32 link = 0;
    enum outcome outcome = open(skb, cipher, &message, key, &sender);
    if (outcome == PASSED)
        outcome = unwrap(skb, cipher, &sender, &link);
    release_cipher(cipher);
    if (outcome != PASSED)
        return drop(outcome);

    count_received(&sender);
    note_acknowledgment(skb, sender.vni);
    skb->mark = RECEIVED_MARK;
    return bpf_redirect_peer(link, 0);
}
