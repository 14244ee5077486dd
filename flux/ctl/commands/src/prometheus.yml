# Written by `registryctl prometheus`. You may edit it. Repeat the command when the hosts change.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
alerting:
  alertmanagers:
    - static_configs:
        - targets: ['localhost:9093']
rule_files: [flux/alerts.yml]
scrape_configs:
  - job_name: registry
    scheme: https
    tls_config: { ca_file: flux/ca.pem }
    authorization: { credentials_file: flux/registry.token }
    file_sd_configs:
      - files: [flux/registry.json]
  - job_name: balancer
    authorization: { credentials_file: flux/balancer.token }
    file_sd_configs:
      - files: [flux/balancer.json]
