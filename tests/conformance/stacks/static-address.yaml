# expect: {"ok": false, "message_contains": "services.db.networks.back.ipv4_address: not supported: addresses are allocated by the cluster; remove the key and connect to services by name"}
services:
  db: {image: postgres, networks: {back: {ipv4_address: 10.5.0.5}}}
networks:
  back: {ipam: {config: [{subnet: 10.5.0.0/24}]}}
