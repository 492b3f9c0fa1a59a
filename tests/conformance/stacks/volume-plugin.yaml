# expect: {"ok": true, "warnings": [], "services": {"db": {"mounts": [{"source": "stack_data", "volume_options": {"size": "10"}}]}}}
services:
  db: {image: postgres, volumes: ["data:/var/lib/postgresql/data"]}
volumes:
  data:
    driver: rexray/dobs
    driver_opts: {size: 10}
