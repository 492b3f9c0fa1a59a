#!/bin/sh
# Compiles the BPF programs into the directory $1, by default this one. The crate embeds the objects,
# so only a change of a program needs clang. The version is fixed because a test compares the bytes.
set -eu
output=$(realpath "${1:-$(dirname "$0")}")
cd "$(dirname "$0")"

for source in *.c; do
    clang-14 -target bpfel -mcpu=v3 -O2 -ffreestanding -fno-strict-aliasing -fno-addrsig -fno-ident \
        -Wall -Werror -I "/usr/include/$(uname -m)-linux-gnu" -c "$source" -o "$output/${source%.c}.o"
done
