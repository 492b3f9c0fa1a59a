# Each task appends the name of its node to a file in its volume, and serves that file.
services:
  agent:
    image: busybox
    stop_signal: KILL
    environment: {NODE: "{{.Node.Hostname}}"}
    command: sh -c 'echo $$NODE >> /state/index.html; exec httpd -f -p 9100 -h /state'
    ports:
      - {target: 9100, published: 9100, mode: host}
    volumes: ["state:/state"]
    deploy:
      mode: global
      endpoint_mode: ${ENDPOINT_MODE}

volumes:
  state:
