# expect: {"ok": true, "services": {"a": {"ports": ["ingress 2222:22/tcp", "ingress 56:56/tcp", "ingress 0:3000/tcp", "ingress 0:3001/tcp", "ingress 0:3002/tcp", "ingress 6060:6060/udp", "ingress 7003:7003/tcp", "ingress 8001:8000/tcp", "ingress 9090:8080/tcp", "ingress 9091:8081/tcp"]}}}
services:
  a:
    image: busybox
    ports:
      - 3000
      - "3001-3002"
      - "8001:8000"
      - "9090-9091:8080-8081"
      - "6060:6060/udp"
      - {target: 7003, published: 7003}
      # Some YAML parsers interpret these as base-60 numbers.
      - 2222:22
      - 56:56
