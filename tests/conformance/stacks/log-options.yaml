# expect: {"ok": true, "warnings": [], "services": {"app": {"log_options": {"max-size": "10m", "tag": "{{.Name}}"}}}}
services:
  app:
    image: app
    logging: {driver: json-file, options: {max-size: 10m, tag: "{{.Name}}"}}
