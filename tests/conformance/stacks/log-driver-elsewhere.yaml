# expect: {"ok": false, "message_contains": "log-driver-elsewhere.yaml:6:7: services.app.logging: log driver loki is not supported: remove it"}
services:
  app:
    image: app
    logging:
      driver: loki
      options: {loki-url: "http://logs:3100/loki/api/v1/push"}
