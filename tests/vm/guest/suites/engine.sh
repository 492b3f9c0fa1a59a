# The engine's integration tests, including those for mounts and `cp`, on this kernel and cgroup v2.

# The machine has no runc, which is too slow under emulation: a start can take 20 seconds.
engine_tests --skip runtimes::core_tests_pass_with_runc
