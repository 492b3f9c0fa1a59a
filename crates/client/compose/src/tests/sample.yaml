x-snapshots: 3
services:
  web:
    image: i
    build:
      context: /etc
      dockerfile: passwd
      dockerfile_inline: FROM a
      args: {A: "1"}
      cache_from: [c]
      entitlements: [network.host]
      extra_hosts: [h=1.2.3.4]
      labels: {l: m}
      network: none
      no_cache: true
      platforms: [linux/amd64]
      pull: true
      tags: [t]
      target: t
      additional_contexts: [base=docker-image://b]
      no_cache_filter: s
      secrets: [{source: variable, target: id}]
      shm_size: 1m
      ulimits: {nofile: {soft: 1, hard: 2}}
    cap_add: [NET_ADMIN]
    cap_drop: [CHOWN]
    command: [a]
    entrypoint: [e]
    depends_on: {agent: {condition: service_healthy, restart: true}, elsewhere: {required: false}}
    configs: [{source: conf, target: /c, uid: "1", gid: "2", mode: "0400"}]
    secrets: [{source: key, target: k, uid: "1", gid: "2", mode: "0400"}, {source: sealed, x-env: SEALED}]
    dns: [1.1.1.1]
    dns_opt: [ndots:1]
    dns_search: [example.com]
    env_file: [{path: some.env, format: raw}, {path: none.env, required: false}]
    environment: {B: "2"}
    extra_hosts: [h=1.2.3.4]
    group_add: ["5"]
    healthcheck:
      {test: [CMD, t], interval: 1s, timeout: 2s, retries: 3, start_period: 4s, start_interval: 5s}
    hostname: h
    init: true
    label_file: [some.labels]
    labels: {c: d}
    logging: {driver: json-file, options: {max-size: 1m}}
    networks: {front: {aliases: [w]}}
    oom_score_adj: 5
    platform: linux/amd64
    ports: [{name: p, target: 80, published: 8080, protocol: udp, mode: host, host_ip: 127.0.0.1}]
    read_only: true
    stdin_open: true
    tty: true
    restart: on-failure:3
    stop_grace_period: 7s
    stop_signal: SIGINT
    sysctls: {net.core.somaxconn: "9"}
    tmpfs: [/run]
    shm_size: 128m
    security_opt: [no-new-privileges]
    userns_mode: host
    privileged: true
    devices: [/dev/fuse]
    pid: host
    ipc: host
    ulimits: {nofile: {soft: 1, hard: 2}}
    user: u
    volumes:
      - {type: volume, source: data, target: /d, read_only: true, volume: {nocopy: true, subpath: s, labels: {l: m}}}
      - type: bind
        source: ./b
        target: /b
        bind: {propagation: rslave, recursive: disabled}
      - {type: image, source: assets, target: /i, image: {subpath: s}}
      - {type: volume, source: kept, target: /k}
      - {type: tmpfs, target: /t, tmpfs: {size: 64m, mode: "1777"}}
    working_dir: /w
    deploy:
      endpoint_mode: dnsrr
      replicas: 3
      labels: {e: f}
      update_config:
        parallelism: 2
        delay: 1s
        failure_action: rollback
        monitor: 2s
        max_failure_ratio: 0.5
        order: start-first
      rollback_config:
        parallelism: 2
        delay: 1s
        failure_action: continue
        monitor: 2s
        max_failure_ratio: 0.5
        order: start-first
      resources:
        limits: {cpus: "0.5", memory: 64m, pids: 10}
        reservations:
          cpus: "0.1"
          memory: 32m
          generic_resources: [{discrete_resource_spec: {kind: gpu, value: 2}}]
      placement:
        constraints: [node.role == worker]
        preferences: [{spread: node.labels.zone}]
        max_replicas_per_node: 2
  agent:
    image: i
    healthcheck: {disable: true}
    deploy:
      mode: global
      restart_policy: {condition: on-failure, delay: 1s, max_attempts: 2, window: 3s}
  scaled:
    image: i
    scale: 4
    networks: {outer: }
    ports: [{target: 81, published: 8081, x-proxy: v2, x-allow: [10.0.0.0/8]}]
    x-allow: {ingress: [any], egress: []}
  nightly:
    image: i
    deploy:
      x-schedule: {cron: 1 2 * * *, timezone: Europe/Berlin, concurrency: allow, history: 3, timeout: 1h}
      x-singleton: true
      x-priority: 4
      x-docker-socket: read-only
  cache: {image: i, x-on-node-loss: recreate, volumes: ["cache:/c", "db:/db"]}
  fresh: {image: "i:1.2", x-auto-update: {semver: ^1, interval: 1h}}
  careful:
    image: i
    deploy:
      update_config:
        x-canary:
          steps: [5, 50%]
          interval: 2m
          min_requests: 500
          max_error_increase: 0.5%
          max_latency_increase: 50%
          latency_floor: 5ms
          timeout: 1h
          on_timeout: rollback
        x-ready-timeout: 5m
      rollback_config: {x-ready-timeout: 5m}
  fresher: {image: "i:1.2", deploy: {x-auto-update: {semver: ^1, interval: 1h}}}
  routed:
    image: i
    x-http:
      - host: a.test
        path: /a
        path_match: exact
        headers: {a: b}
        port: 81
        protocol: grpc
        scheme: both
        priority: 1
        certificate: {secret: key, key_secret: there}
        allow: [10.0.0.0/8]
        rate_limit: {rate: 1/s, burst: 2}
        maintenance: {page: p}
        redirects: [{location: /b, pattern: c, permanent: true}]
        basic_auth: {secret: key, realm: r, remove_header: true, user_header: u}
        forward_auth: {address: "http://cache", response_headers: [h]}
        strip_prefix: /a
        add_prefix: /b
        request_headers: {a: b}
        response_headers: {a: b}
        compress: true
        max_body: 1m
        response_timeout: 1s
        idle_timeout: 1s
        sticky_cookie: c
        keep_slashes: true
      - host: b.test
        maintenance: {enabled: false}
        basic_auth: {users: ["a:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="]}
      - host: d.test
        sign_in: {groups: [g], users: u}
  rerouted: {image: i, deploy: {x-http: "c.test:81"}}
  pinned:
    image: i
    networks: {front: {ipv4_address: 10.1.0.200, ipv6_address: "fd00::2"}}
    post_start:
      - {command: a b, user: u, privileged: true, working_dir: /w, environment: [A=1], x-timeout: 1m}
    pre_stop:
      - {command: [a], user: u, privileged: true, working_dir: /w, environment: {A: "1"}, x-timeout: 1s}
    x-checks:
      a: {command: a b, interval: 2s, timeout: 3s, traffic: true}
      b: {command: [b], problem: p, remedy: r}
  limited:
    image: i
    annotations: [a=b]
    blkio_config:
      weight: 100
      weight_device: [{path: /dev/sda, weight: 200}]
      device_read_bps: [{path: /dev/sda, rate: 1m}]
      device_read_iops: [{path: /dev/sda, rate: 2}]
      device_write_bps: [{path: /dev/sda, rate: 3m}]
      device_write_iops: [{path: /dev/sda, rate: 4}]
    cgroup: host
    cgroup_parent: parent
    container_name: limited-1
    cpu_period: 50000
    cpu_quota: 25000
    cpu_rt_period: 1s
    cpu_rt_runtime: 400ms
    cpu_shares: 512
    cpuset: 0
    device_cgroup_rules: ["c 189:* rwm"]
    devices: [{source: /dev/a, target: /dev/b, permissions: r}]
    domainname: example.com
    links: ["cache:redis"]
    mac_address: 02:42:ac:11:00:02
    mem_limit: 64m
    mem_reservation: 32m
    mem_swappiness: 0
    memswap_limit: 96m
    networks:
      default: {interface_name: lan0, gw_priority: 1, mac_address: 02:42:ac:11:00:03}
      front: {priority: 1}
    oom_kill_disable: true
    pids_limit: 10
    pull_policy: always
    use_api_socket: true
    volumes: [{type: bind, source: /b, target: /b, bind: {create_host_path: true}}]
    volumes_from: [cache]
  legacy-gpu: {image: i, runtime: nvidia, cpus: 0.5, uts: host}
  gpu:
    image: i
    gpus: [{driver: nvidia, count: 2, capabilities: [gpu]}, {device_ids: ["3"]}]
    deploy:
      resources:
        reservations:
          devices: [{driver: amd, count: 1, capabilities: [gpu]}, {device_ids: ["4"]}]
  built: {build: {context: /etc, dockerfile: passwd, platforms: [linux/arm64]}}
  sniffer: {image: i, network_mode: host}
  busy: {image: i, deploy: {x-autoscale: {min: 0, max: 9, cpu: 70%, rps: 50, cooldown: 30s, idle: 2m}}}
networks:
  front:
    name: real-front
    driver: overlay
    driver_opts: {mtu: "1400"}
    enable_ipv4: true
    ipam:
      driver: default
      config:
        - {subnet: 10.1.0.0/24, ip_range: 10.1.0.0/25, gateway: 10.1.0.1, aux_addresses: {a: 10.1.0.2}}
    internal: true
    attachable: true
    enable_ipv6: true
    labels: {g: h}
  outer: {external: true}
volumes:
  data:
    name: real-data
    driver: local
    driver_opts: {type: tmpfs, device: tmpfs}
    labels: {k: l}
  kept: {external: true, x-on-node-loss: wait, x-backup: {to: s3}}
  cache: {}
  db:
    x-backup:
      target: s3
      schedule: 0 3 * * *
      timezone: Europe/Berlin
      keep: {last: 1, hourly: 2, daily: 3, weekly: 4, monthly: 5, yearly: 6}
      before: dump
      restore: load
      exclude: [cache, logs/app.log]
      healthcheck: true
      verify: off
    x-standby: {every: 30s, failover: auto, max-loss: 10m}
secrets:
  key: {name: real-key, file: data, labels: {m: n}, template_driver: golang}
  variable: {environment: VAR}
  sealed: {file: data, x-sops: true, x-sops-extract: k}
  there: {external: true}
configs:
  conf: {name: real-conf, file: data, labels: {o: p}, template_driver: golang}
  text: {content: c}
  variable: {environment: VAR}
  there: {external: true}
