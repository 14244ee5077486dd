# Three registry nodes with TLS and tokens, two balancers, two sample backends, Prometheus and Grafana:
#
#   docker compose -f cluster/deploy/container/compose.yaml up --build
#
# Ports are published on loopback only. docs/reference/package.md lists them.
name: flux

x-flux: &flux
  image: flux
  pull_policy: never
  restart: on-failure
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s

# Repeats the image's check, which Podman's default image format drops.
x-healthcheck: &healthcheck
  test: [CMD-SHELL, "curl -fsS -o /dev/null $${HEALTH_CA:+--cacert $$HEALTH_CA} $$HEALTH_URL"]
  interval: 5s
  timeout: 3s
  start_period: 30s

x-node: &node
  <<: *flux
  healthcheck: *healthcheck
  depends_on:
    certificates: { condition: service_completed_successfully }

x-client: &client
  <<: *flux
  depends_on:
    tokens: { condition: service_completed_successfully }

x-balancer: &balancer
  <<: *client
  healthcheck: *healthcheck
  environment:
    HEALTH_URL: http://localhost:8060/readyz
    HEALTH_CA: ""
  volumes: ["./balancer.yaml:/etc/flux/balancer.yaml:ro", "balancer:/srv/balancer:ro", /var/lib/flux]

x-backend: &backend
  <<: *client
  environment:
    REGISTRY_URL: https://node-1:8081,https://node-2:8081,https://node-3:8081
    REGISTRY_CA_FILE: /srv/backend/ca.pem
    REGISTRY_TOKEN_FILE: /srv/backend/registry.token
  healthcheck:
    <<: *healthcheck
    test: [CMD-SHELL, "curl -fsS -o /dev/null http://$$(hostname -i):8082/health"]
  volumes: ["backend:/srv/backend:ro"]

x-setup: &setup
  <<: *flux
  healthcheck: { disable: true }
  volumes:
    - ./setup:/usr/local/bin/setup:ro
    - ca:/srv/ca
    - registry:/srv/registry
    - balancer:/srv/balancer
    - backend:/srv/backend
    - monitoring:/srv/monitoring

services:
  certificates:
    <<: *setup
    build: { context: ../../.., dockerfile: cluster/deploy/container/Dockerfile }
    pull_policy: build
    command: [setup, certificates]

  node-1:
    <<: *node
    environment:
      REGISTRY_ID: "1"
      REGISTRY_ADVERTISE: node-1
      REGISTRY_TLS_CERT: /srv/registry/node-1.pem
      REGISTRY_TLS_KEY: /srv/registry/node-1-key.pem
    volumes: ["./registry-node.yaml:/etc/flux/registry-node.yaml:ro", "registry:/srv/registry:ro", "data-1:/var/lib/flux"]
    ports: ["127.0.0.1:8081:8081"]

  node-2:
    <<: *node
    environment:
      REGISTRY_ID: "2"
      REGISTRY_ADVERTISE: node-2
      REGISTRY_TLS_CERT: /srv/registry/node-2.pem
      REGISTRY_TLS_KEY: /srv/registry/node-2-key.pem
    volumes: ["./registry-node.yaml:/etc/flux/registry-node.yaml:ro", "registry:/srv/registry:ro", "data-2:/var/lib/flux"]
    ports: ["127.0.0.1:8181:8081"]

  node-3:
    <<: *node
    environment:
      REGISTRY_ID: "3"
      REGISTRY_ADVERTISE: node-3
      REGISTRY_TLS_CERT: /srv/registry/node-3.pem
      REGISTRY_TLS_KEY: /srv/registry/node-3-key.pem
    volumes: ["./registry-node.yaml:/etc/flux/registry-node.yaml:ro", "registry:/srv/registry:ro", "data-3:/var/lib/flux"]
    ports: ["127.0.0.1:8281:8081"]

  tokens:
    <<: *setup
    command: [setup, tokens]
    environment:
      REGISTRY_ENDPOINTS: https://node-1:8081,https://node-2:8081,https://node-3:8081
      REGISTRY_CA_FILE: /srv/ca/ca.pem
      REGISTRY_TOKEN_FILE: /srv/ca/root.token
    depends_on:
      node-1: { condition: service_healthy }
      node-2: { condition: service_healthy }
      node-3: { condition: service_healthy }

  lb-1:
    <<: *balancer
    command: [balancer, --config, /etc/flux/balancer.yaml, --name, lb-1]
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:8060:8060"]

  lb-2:
    <<: *balancer
    command: [balancer, --config, /etc/flux/balancer.yaml, --name, lb-2]
    ports: ["127.0.0.1:8070:8080", "127.0.0.1:8061:8060"]

  backend-1:
    <<: *backend
    command: [flux-cluster, backend, --host, backend-1]

  backend-2:
    <<: *backend
    command: [flux-cluster, backend, --host, backend-2]

  prometheus:
    image: prom/prometheus:v2.53.0
    depends_on:
      tokens: { condition: service_completed_successfully }
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - monitoring:/srv/monitoring:ro
    ports: ["127.0.0.1:9090:9090", "127.0.0.1:3000:3000"]

  grafana:
    image: grafana/grafana:11.1.0
    # Shares Prometheus's network, so that the data source of the local cluster works here too.
    network_mode: service:prometheus
    environment:
      FLUX_DASHBOARDS: /flux/dashboards
      GF_PATHS_PROVISIONING: /flux/provisioning
    volumes: ["../grafana:/flux:ro"]

volumes: { ca: {}, registry: {}, balancer: {}, backend: {}, monitoring: {}, data-1: {}, data-2: {}, data-3: {} }
