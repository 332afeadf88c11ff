# Finds the nodes of a Stackyard cluster through a manager's API, and scrapes them.
#
# Put in the manager's address for MANAGER, and beside this file:
#   ca.pem     the authority that signed the manager's --tlscert
#   token      the text of a read-only token: stack token create --read-only prometheus

global:
  scrape_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # Started on each node with: stackd --metrics http://ADDRESS:9324
  - job_name: stackyard
    dockerswarm_sd_configs:
      - host: https://MANAGER:2376
        role: nodes
        port: 9324
        tls_config: {ca_file: ca.pem}
        authorization: {credentials_file: token}
    relabel_configs: # the same name for a node in all jobs: dashboards join them by it
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}

  # Optional: prometheus-node-exporter on each node, for all that concerns the host.
  - job_name: hosts
    dockerswarm_sd_configs:
      - host: https://MANAGER:2376
        role: nodes
        port: 9100
        tls_config: {ca_file: ca.pem}
        authorization: {credentials_file: token}
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}

  # Optional: what only the engine can count, with "metrics-addr": "ADDRESS:9323" in its daemon.json.
  - job_name: engines
    dockerswarm_sd_configs:
      - host: https://MANAGER:2376
        role: nodes
        port: 9323
        tls_config: {ca_file: ca.pem}
        authorization: {credentials_file: token}
    relabel_configs:
      - {source_labels: [__meta_dockerswarm_node_hostname], target_label: instance}
    metric_relabel_configs: # the others come from stackd already
      - {source_labels: [__name__], regex: "engine_daemon_(.*_actions_seconds|health_check|events).*", action: keep}
