# expect: {"ok": true, "warnings_contain": ["networks.back.driver: treated as overlay"]}
services:
  app: {image: app, networks: [back]}
networks:
  back: {driver: bridge}
