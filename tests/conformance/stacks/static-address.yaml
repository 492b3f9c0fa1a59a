# expect: {"ok": false, "message_contains": "static address 10.5.0.5 can belong to only one task, so it cannot be combined with more than one replica"}
services:
  db: {image: postgres, networks: {back: {ipv4_address: 10.5.0.5}}, deploy: {replicas: 2}}
networks:
  back: {ipam: {config: [{subnet: 10.5.0.0/24}]}}
