# The keys are described in /usr/share/doc/flux/docs/reference/balancer-configuration.md,
# and the tokens in /usr/share/doc/flux/docs/reference/manual-operation.md.
serviceRegistryURL: https://127.0.0.1:8081
registryCaFile: /etc/flux/ca.pem
registryTokenFile: /etc/flux/balancer/registry.token
stateDir: /var/lib/flux-balancer

admin: 127.0.0.1:8060
adminTokenFile: /etc/flux/balancer/admin.token

# flux-balancer.socket has the same address.
listeners:
  - address: 0.0.0.0:80

routes:
  # Hides the metrics of the services.
  - name: hide-metrics
    match: { path: /metrics }
    respond: { status: 404 }
  - name: web
    service: web
