# Written by `registryctl init`. The keys are described in /usr/share/doc/flux/docs/reference/balancer-configuration.md.
name: first
serviceRegistryURL: https://127.0.0.63:8081
registryCaFile: "@ROOT@/etc/flux/ca.pem"
registryTokenFile: "@ROOT@/etc/flux/balancer/registry.token"
stateDir: "@ROOT@/var/lib/flux-balancer"
adminTokenFile: "@ROOT@/etc/flux/balancer/admin.token"
floatingAddress: "192.0.2.1"
admin: 127.0.0.63:8060
metrics: 127.0.0.63:8062

# flux-balancer.socket has the same addresses.
listeners:
  - address: 127.0.0.63:18080
    redirectToHttps: true
  - address: 127.0.0.63:18443
    tls: { auto: true }
  # For calls between services. flux-internal@127.0.0.63:7090.socket has this one.
  - { address: "127.0.0.63:7090", internal: true }
trustedProxies: []

# `registryctl invite` passes this section and its files on to new balancers.
acme:
  agreeToTerms: true
  caFile: "@ROOT@/etc/flux/balancer/acme-ca"
  directory: https://127.0.0.63:14000/dir
  email: ops@example.com
  sealKeyFile: "@ROOT@/etc/flux/balancer/seal.key"

# Avoids instances that are slow, fail or hang.
strategy: adaptive

# Requests wait here while a service is at its --max-requests.
queue: { size: 100, timeout: 1s }

# WebSockets, event streams of a GET and quiet TCP connections end this long after their instance starts to drain.
# All other requests have their service's --deadline.
reconnectAfter: 10s

# If most of a service's leases expire together, its instances are served this long while they pass their health checks.
keepExpired: 1h

# /.well-known/flux/ready tells keepalived and outside load balancers whether to send visitors here.
readinessUrl: true

# Services bring their own routes.
registryRoutes: true
routes:
  # The admin port serves the metrics. They contain the addresses of instances.
  - name: hide-metrics
    match: { path: { exact: /metrics } }
    respond: { status: 404 }

nameServers: ["127.0.0.63:8053"]
