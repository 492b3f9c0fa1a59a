# shellcheck shell=sh
# The tests of the fast path that need no other programs, on this kernel.

uname -rm
for name in \
    fast_path::inline::tests:: \
    inline::host_links:: \
    inline::is_used_only_if_both_nodes_have_it \
    inline::restart_loses_no_datagram \
    path_selection::connection_returns_to_the_shortcut \
    path_selection::small_datagrams_stay_behind; do
    # The skipped tests generate tens of thousands of packets, which takes minutes under emulation.
    /vm/network-tests --include-ignored --test-threads 1 "$name" \
        --skip accepts_no_modified --skip accepts_only_the_own --skip at_most_once >/tmp/network-tests.log 2>&1
    if grep -q '^test result: ok. [1-9]' /tmp/network-tests.log; then
        sed -n 's/^test \(.*\) \.\.\. ok$/PASS \1/p' /tmp/network-tests.log
    else
        fail "$name" "$(grep -A 2 'panicked' /tmp/network-tests.log || cat /tmp/network-tests.log)"
    fi
done
