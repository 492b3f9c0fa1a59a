# Prometheus configuration for nodes that run swarmd with --metrics-addr 0.0.0.0:9323. Nodes are discovered through a
# manager's Docker API, which requires 'swarmctl cluster update --remote-api on'. Create a client certificate on a manager:
#
#   swarmctl client create --role viewer --output client prometheus
#
# Copy the `client` directory next to this file and set the manager address below.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - rules.yml

scrape_configs:
  - job_name: swarm
    scheme: https
    tls_config: &client
      ca_file: client/ca.pem
      cert_file: client/cert.pem
      key_file: client/key.pem
    dockerswarm_sd_configs:
      - role: nodes
        host: https://m1.example.com:2376
        port: 9323
        tls_config: *client
    relabel_configs:
      # The alerting rules and the dashboard identify nodes by this label.
      - source_labels: [__meta_dockerswarm_node_hostname]
        target_label: node
