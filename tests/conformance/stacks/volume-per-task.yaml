# expect: {"ok": true, "warnings": [], "services": {"store": {"mounts": [{"source": "store-{{.Task.Slot}}", "target": "/data"}, {"source": "{{.Service.Name}}-log", "target": "/log"}]}}}
services:
  store:
    image: mongo
    hostname: "store{{.Task.Slot}}"
    volumes: ["data:/data", "log:/log"]
    deploy: {replicas: 3}
volumes:
  data: {name: "store-{{.Task.Slot}}"}
  log: {name: '{{.Service.Name}}-log', labels: {swarm.sharing: per-node}}
