services:
  postgres:
    image: postgres:test
    environment: {POSTGRES_PASSWORD: password}
    networks: [backend]
    ports:
      - {target: 5432, published: 5432, mode: "${PORT_MODE}"}
    volumes: ["data:/data"]
    stop_grace_period: 1m
    deploy:
      endpoint_mode: ${ENDPOINT_MODE}
      placement: {constraints: [node.labels.database == true]}
      restart_policy: {delay: 1s}

volumes:
  data:

networks:
  backend: {external: true}
