# expect: {"ok": true, "warnings": []}
services:
  a:
    image: busybox
    ports: ["0.0.0.0:7000:7000", "127.0.0.1:5000-5010:5000-5010", "[::1]:7001:7001"]
