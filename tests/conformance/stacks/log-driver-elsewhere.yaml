# expect: {"ok": false, "message_contains": "log-driver-elsewhere.yaml:6:7: services.app.logging: failed to initialize logging driver: log driver splunk is not supported"}
services:
  app:
    image: app
    logging:
      driver: splunk
      options: {splunk-url: "http://logs:8088"}
