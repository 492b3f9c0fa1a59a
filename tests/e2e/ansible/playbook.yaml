- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
  tasks:
    - community.docker.docker_network:
        name: backend
        driver_options: {com.docker.network.driver.mtu: 1400}
        ipam_config: [{subnet: 10.94.0.0/24}]
        labels: {tier: backend}
    - community.docker.docker_volume:
        name: data
        labels: {tier: backend}
    - community.docker.docker_container:
        name: db
        image: busybox
        command: [sleep, "1000"]
        hostname: db1
        env: {MODE: primary}
        volumes: [/anonymous, "data:/data", "/etc/hostname:/host/hostname:ro"]
        mounts: [{type: tmpfs, target: /cache, tmpfs_size: 1M}]
        networks: [{name: backend, aliases: [database], ipv4_address: 10.94.0.9}]
        published_ports: ["127.0.0.1:8080:80"]
        cgroup_parent: ""
        ipc_mode: shareable
        memory: 64M
        cpus: 0.5
        ulimits: ["nofile:512:1024"]
        capabilities: [NET_ADMIN]
        restart_policy: unless-stopped
        log_driver: json-file
        log_options: {max-size: 1m, tag: db}
        healthcheck: {test: [CMD, "true"], interval: 30s}
        stop_signal: SIGKILL
        comparisons: {"*": strict}
    - community.docker.docker_container:
        name: client
        image: busybox
        entrypoint: [sleep]
        command: ["1000"]
        links: ["db:alias"]
        volumes_from: [db]
        ipc_mode: container:db
        networks: [{name: backend}]
        stop_signal: SIGKILL
    - community.docker.docker_container_copy_into:
        container: db
        container_path: /tmp/settings
        content: "mode=primary"
        mode: "0640"
        mode_parse: modern
        owner_id: 0
        group_id: 0
    - community.docker.docker_swarm_service:
        name: web
        image: busybox
        args: [sleep, "1000"]
        replicas: 0
        # These values equal the defaults.
        stop_grace_period: 10s
        restart_config: {condition: any, delay: 5s}
        update_config: {parallelism: 1, monitor: 5s, order: stop-first}
        env: {SLOT: !unsafe "{{.Task.Slot}}"}
        logging: {driver: syslog, options: {syslog-address: "udp://127.0.0.1:514"}}
        limits: {memory: 64M}
        placement: {constraints: [node.role!=master]}
        publish: [{published_port: 8081, target_port: 80}]
