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
    static_configs:
      - targets: ["backend-1:9092", "backend-2:9092"]
