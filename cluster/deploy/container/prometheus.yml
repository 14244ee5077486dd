global:
  scrape_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: registry
    scheme: https
    tls_config: { ca_file: /srv/monitoring/ca.pem }
    authorization: { credentials_file: /srv/monitoring/registry.token }
    static_configs:
      - targets: ["node-1:8081", "node-2:8081", "node-3:8081"]

  - job_name: balancer
    authorization: { credentials_file: /srv/monitoring/admin.token }
    static_configs:
      - targets: ["lb-1:8060", "lb-2:8060"]

  - job_name: backend
    http_sd_configs:
      - url: https://node-1:8081/v1/discovery/prometheus
        refresh_interval: 5s
        tls_config: { ca_file: /srv/monitoring/ca.pem }
        authorization: { type: Bearer, credentials_file: /srv/monitoring/registry.token }
      - url: https://node-2:8081/v1/discovery/prometheus
        refresh_interval: 5s
        tls_config: { ca_file: /srv/monitoring/ca.pem }
        authorization: { type: Bearer, credentials_file: /srv/monitoring/registry.token }
      - url: https://node-3:8081/v1/discovery/prometheus
        refresh_interval: 5s
        tls_config: { ca_file: /srv/monitoring/ca.pem }
        authorization: { type: Bearer, credentials_file: /srv/monitoring/registry.token }
    relabel_configs:
      - { source_labels: [__meta_flux_metadata_metrics_port], regex: .+, action: keep }
