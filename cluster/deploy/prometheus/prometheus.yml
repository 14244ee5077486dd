# Scrapes a cluster on the default ports of `cargo cluster up`:
#
#   prometheus --config.file cluster/deploy/prometheus/prometheus.yml
#
# A test checks that the targets match those ports.
global:
  scrape_interval: 5s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: registry
    static_configs:
      - targets: ["127.0.0.1:8081", "127.0.0.1:8181", "127.0.0.1:8281"]

  # Metrics on the proxy port, where older configurations scrape them.
  - job_name: balancer
    static_configs:
      - targets: ["127.0.0.1:8080", "127.0.0.1:8070"]

  # The same metrics on the admin port. A query that sums over balancers must select only one of the two jobs.
  - job_name: balancer-admin
    static_configs:
      - targets: ["127.0.0.1:8060", "127.0.0.1:8061"]

  # The registry lists the instances. Every node is asked, so that any may fail. Prometheus merges equal targets.
  # It keeps the last list of a node that is down, so a removed instance stays a target until that node returns.
  - job_name: backend
    http_sd_configs:
      - { url: "http://127.0.0.1:8081/v1/discovery/prometheus", refresh_interval: 5s }
      - { url: "http://127.0.0.1:8181/v1/discovery/prometheus", refresh_interval: 5s }
      - { url: "http://127.0.0.1:8281/v1/discovery/prometheus", refresh_interval: 5s }
    relabel_configs:
      # Only the instances that say where their metrics are.
      - { source_labels: [__meta_flux_metadata_metrics_port], regex: .+, action: keep }
