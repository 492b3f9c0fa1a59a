# expect: {"ok": true, "warnings_contain": ["z and Z are ignored"], "services": {"cache": {"mounts": [{"read_only": true}, {"read_only": false}]}}}
services:
  cache: {image: redis, volumes: ["/srv/conf:/conf:ro,z", "/srv/data:/data:Z"]}
