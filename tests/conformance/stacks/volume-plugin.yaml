# expect: {"ok": false, "message_contains": "volumes.data.driver: volume driver rexray/dobs is not supported: volume plugins are unavailable; remove the driver"}
services:
  db: {image: postgres, volumes: ["data:/var/lib/postgresql/data"]}
volumes:
  data:
    driver: rexray/dobs
    driver_opts: {size: 10}
