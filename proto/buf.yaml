# The rules by which the tests compare the schema with that of the last release. Names may change,
# because only the binary encoding is used.
version: v2
breaking:
  use:
    - WIRE
    - RPC_NO_DELETE
    # A deleted service or file takes its RPCs with it, which RPC_NO_DELETE does not report.
    - PACKAGE_SERVICE_NO_DELETE
