# expect: {"ok": false, "message_contains": "configs.alerts.template_driver: invalid template: unknown placeholder {{.CommonLabels.alertname}}: expected"}
services:
  app: {image: prom/alertmanager, configs: [alerts]}
configs:
  alerts:
    content: "title: '{{ .CommonLabels.alertname }}'"
    template_driver: golang
