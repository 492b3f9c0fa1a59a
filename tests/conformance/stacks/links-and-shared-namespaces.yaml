# expect: {"ok": true, "warnings_contain": ["network_mode: service, pid: service", "services.app.links"]}
services:
  app:
    image: app
    container_name: app
    links: [db]
    network_mode: "service:db"
    pid: "service:db"
  db: {image: postgres, links: []}
