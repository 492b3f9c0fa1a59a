// Exposes the parts of the cipher to tests, because most vectors of RFC 8439 are not valid messages.
// Each program reads a `struct request` and the text, and writes its result to the start of the text.
#include "cipher.h"

struct request {
    __u8 unused_frame_header[40];
    __u64 counter;
    __u32 key[8];
};

INLINE struct cipher *read_request(struct __sk_buff *skb, struct request *request) {
    __u32 first = 0;
    struct cipher *cipher = bpf_map_lookup_elem(ciphers, &first);
    __u64 length = skb->len - sizeof *request;
    if (!cipher || !is_within(&length, POLY_BLOCK_LENGTH, MAX_TEXT_LENGTH) ||
        bpf_skb_load_bytes(skb, 0, request, sizeof *request) ||
        bpf_skb_load_bytes(skb, sizeof *request, cipher->text, length))
        return NULL;

    cipher->length = length;
    return cipher;
}

PROGRAM(chacha20) {
    struct request request;
    struct cipher *cipher = read_request(skb, &request);
    if (!cipher)
        return DROP;

    set_key(cipher, request.key, request.counter);
    derive_one_time_key(cipher);
    apply_key_stream(cipher);

    __u64 length = cipher->length;
    if (!is_within(&length, POLY_BLOCK_LENGTH, MAX_TEXT_LENGTH))
        return DROP;
    return bpf_skb_store_bytes(skb, sizeof request, cipher->text, length, 0);
}

PROGRAM(poly1305) {
    struct request request;
    struct cipher *cipher = read_request(skb, &request);
    if (!cipher)
        return DROP;

    __builtin_memcpy(cipher->block, request.key, sizeof request.key);
    poly_start(cipher);
    poly_text(cipher);
    poly_finish(cipher);
    return bpf_skb_store_bytes(skb, sizeof request, cipher->tag, TAG_LENGTH, 0);
}
