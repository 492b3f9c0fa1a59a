# The engine's integration tests, including those for mounts and `cp`, on this kernel and cgroup v2.

engine_tests
