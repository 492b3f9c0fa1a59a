// ChaCha20-Poly1305 (RFC 8439) as WireGuard's transport messages use it: without associated data,
// with a 64-bit counter as the nonce, and for a text whose length is a multiple of 16.
//
// No branch and no memory address depends on the key or the text.
#pragma once

#include "kernel.h"

#define MAX_TEXT_LENGTH 1408
#define TAG_LENGTH 16
#define CHACHA_BLOCK_LENGTH 64
#define POLY_BLOCK_LENGTH 16

// The working memory, which is too large for the stack of a BPF program.
struct cipher {
    // Set while a program uses this memory.
    __u64 is_busy;
    // The length of `text`. Reading it anew each time hides its value from the verifier, which then
    // checks the code after a loop once, instead of once for each number of iterations.
    volatile __u64 length;
    // The input and the output of ChaCha20's block function.
    __u32 state[16];
    __u32 block[16];
    // Poly1305's key, and its accumulator. `r` and `h` have five limbs of 26 bits.
    __u32 r[5];
    __u32 h[5];
    __u32 s[4];
    __u32 tag[4];
    // With room for the last block of the key stream, and for the block with the lengths.
    __u64 text[(MAX_TEXT_LENGTH + CHACHA_BLOCK_LENGTH) / 8];
};

// One entry for each CPU.
MAP(ciphers, __u32, struct cipher);

// Returns this CPU's working memory, or NULL if a program that a real-time kernel has preempted
// still uses it.
INLINE struct cipher *acquire_cipher(void) {
    __u32 first = 0;
    struct cipher *cipher = bpf_map_lookup_elem(ciphers, &first);
    if (!cipher || __sync_lock_test_and_set(&cipher->is_busy, 1))
        return NULL;
    return cipher;
}

// Keeps the compiler from moving memory accesses across this point.
#define BARRIER() asm volatile("" ::: "memory")

// Keeps the compiler from drawing conclusions about the value of a variable.
#define HIDE(variable) asm volatile("" : "+r"(variable))

// Returns whether a length is from `min` to `max`. The compiler would otherwise test `length - min`
// in another register, from which the verifier does not learn the bounds of the length. Before
// Linux 6.8, it learns nothing from a `min` of 1 either, which becomes a comparison with zero.
INLINE bool is_within(__u64 *length, __u64 min, __u64 max) {
    HIDE(*length);
    if (*length > max)
        return false;
    HIDE(*length);
    if (*length < min)
        return false;
    HIDE(*length);
    return true;
}

// Erases the key and what was derived from it.
INLINE void release_cipher(struct cipher *cipher) {
    __builtin_memset(cipher->state, 0, offsetof(struct cipher, text) - offsetof(struct cipher, state));
    BARRIER();
    cipher->is_busy = 0;
}

INLINE __u32 rotate_left(__u32 value, int bits) {
    return value << bits | value >> (32 - bits);
}

// Section 2.1.
INLINE void quarter_round(__u32 *x, int i, int j, int k, int l) {
    __u32 a = x[i], b = x[j], c = x[k], d = x[l];

    a += b; d = rotate_left(d ^ a, 16);
    c += d; b = rotate_left(b ^ c, 12);
    a += b; d = rotate_left(d ^ a, 8);
    c += d; b = rotate_left(b ^ c, 7);

    x[i] = a; x[j] = b; x[k] = c; x[l] = d;
    // BPF has ten registers, so the compiler must not try to keep all sixteen words in them.
    BARRIER();
}

// Section 2.3. Computes `block`, and advances the block counter.
INLINE void next_block(struct cipher *cipher) {
    __u32 *x = cipher->block;
    __builtin_memcpy(x, cipher->state, sizeof cipher->state);

#pragma nounroll
    for (int round = 0; round < 10; round++) {
        quarter_round(x, 0, 4, 8, 12);
        quarter_round(x, 1, 5, 9, 13);
        quarter_round(x, 2, 6, 10, 14);
        quarter_round(x, 3, 7, 11, 15);
        quarter_round(x, 0, 5, 10, 15);
        quarter_round(x, 1, 6, 11, 12);
        quarter_round(x, 2, 7, 8, 13);
        quarter_round(x, 3, 4, 9, 14);
    }

#pragma unroll
    for (int i = 0; i < 16; i++)
        x[i] += cipher->state[i];
    cipher->state[12]++;
}

// Section 2.3. The nonce is four zero bytes and the counter.
INLINE void set_key(struct cipher *cipher, const __u32 *key, __u64 counter) {
    cipher->state[0] = 0x61707865;
    cipher->state[1] = 0x3320646e;
    cipher->state[2] = 0x79622d32;
    cipher->state[3] = 0x6b206574;
    __builtin_memcpy(&cipher->state[4], key, 32);
    cipher->state[12] = 0;
    cipher->state[13] = 0;
    cipher->state[14] = counter;
    cipher->state[15] = counter >> 32;
}

// Section 2.4. Encrypts or decrypts `text`.
INLINE void apply_key_stream(struct cipher *cipher) {
#pragma nounroll
    for (__u64 offset = 0; offset < MAX_TEXT_LENGTH; offset += CHACHA_BLOCK_LENGTH) {
        if (offset >= cipher->length)
            break;

        next_block(cipher);
#pragma unroll
        for (int i = 0; i < CHACHA_BLOCK_LENGTH / 8; i++)
            cipher->text[offset / 8 + i] ^= ((__u64 *)cipher->block)[i];
    }
}

#define LIMB_BITS 26
#define LIMB_MASK ((1 << LIMB_BITS) - 1)

// Section 2.5. Takes the one-time key from `block`, and clamps `r`.
INLINE void poly_start(struct cipher *cipher) {
    __u64 low = ((__u64 *)cipher->block)[0] & 0x0ffffffc0fffffff;
    __u64 high = ((__u64 *)cipher->block)[1] & 0x0ffffffc0ffffffc;
    cipher->r[0] = low & LIMB_MASK;
    cipher->r[1] = low >> 26 & LIMB_MASK;
    cipher->r[2] = (low >> 52 | high << 12) & LIMB_MASK;
    cipher->r[3] = high >> 14 & LIMB_MASK;
    cipher->r[4] = high >> 40;

    __builtin_memset(cipher->h, 0, sizeof cipher->h);
    __builtin_memcpy(cipher->s, &cipher->block[4], sizeof cipher->s);
}

// Computes h = (h + 2^128 + the block) * r, modulo p = 2^130 - 5.
INLINE void poly_block(struct cipher *cipher, __u64 low, __u64 high) {
    __u64 h[5] = {
        cipher->h[0] + (low & LIMB_MASK),
        cipher->h[1] + (low >> 26 & LIMB_MASK),
        cipher->h[2] + ((low >> 52 | high << 12) & LIMB_MASK),
        cipher->h[3] + (high >> 14 & LIMB_MASK),
        cipher->h[4] + (high >> 40 | 1 << 24),
    };

    // 2^130 is 5 modulo p, so a product beyond the last limb wraps around, times 5. Each product
    // is below 2^28 * 5 * 2^26, so five of them and the carry fit into 64 bits.
    __u64 sum = 0;
#pragma unroll
    for (int i = 0; i < 5; i++) {
#pragma unroll
        for (int j = 0; j < 5; j++)
            sum += h[j] * (j <= i ? cipher->r[i - j] : 5 * cipher->r[5 + i - j]);
        cipher->h[i] = sum & LIMB_MASK;
        sum >>= LIMB_BITS;
        BARRIER();
    }

    sum = sum * 5 + cipher->h[0];
    cipher->h[0] = sum & LIMB_MASK;
    cipher->h[1] += sum >> LIMB_BITS;
}

// Adds the blocks of `text` to the accumulator.
INLINE void poly_text(struct cipher *cipher) {
#pragma nounroll
    for (__u64 offset = 0; offset < MAX_TEXT_LENGTH; offset += POLY_BLOCK_LENGTH) {
        if (offset >= cipher->length)
            break;
        poly_block(cipher, cipher->text[offset / 8], cipher->text[offset / 8 + 1]);
    }
}

// Computes `tag`, which is (h modulo p) + s, modulo 2^128.
INLINE void poly_finish(struct cipher *cipher) {
    // h is below 2p. It is at least p exactly if h + 5 reaches bit 130.
    __u64 is_at_least_p = 5;
#pragma unroll
    for (int i = 0; i < 5; i++)
        is_at_least_p = (is_at_least_p + cipher->h[i]) >> LIMB_BITS;

    // Modulo 2^128, subtracting p is the same as adding 5. Limb i + 1 starts at bit 26 - 6i of word i.
    __u64 sum = is_at_least_p * 5 + cipher->h[0];
#pragma unroll
    for (int i = 0; i < 4; i++) {
        sum += ((__u64)cipher->h[i + 1] << (LIMB_BITS - 6 * i)) + cipher->s[i];
        cipher->tag[i] = sum;
        sum >>= 32;
    }
}

// Section 2.6. Must follow `set_key`. The key stream continues with block 1.
INLINE void derive_one_time_key(struct cipher *cipher) {
    next_block(cipher);
    poly_start(cipher);
}

// Section 2.8. Computes `tag` for the ciphertext in `text`.
INLINE void authenticate(struct cipher *cipher) {
    const __u64 associated_length = 0;
    poly_text(cipher);
    poly_block(cipher, associated_length, cipher->length);
    poly_finish(cipher);
}
