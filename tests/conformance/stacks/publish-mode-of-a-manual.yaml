# expect: {"ok": true, "warnings_contain": ["services.ui.ports.mode: \"overlay\" is treated as ingress"], "services": {"ui": {"ports": ["ingress 8080:8080/tcp"]}}}
services:
  ui: {image: ui, ports: [{target: 8080, published: 8080, mode: overlay}]}
