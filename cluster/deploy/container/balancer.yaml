serviceRegistryURL: [https://node-1:8081, https://node-2:8081, https://node-3:8081]
registryCaFile: /srv/balancer/ca.pem
registryTokenFile: /srv/balancer/registry.token
stateDir: /var/lib/flux
logFormat: json

admin: 0.0.0.0:8060
adminTokenFile: /srv/balancer/admin.token

listeners:
  - address: 0.0.0.0:8080

routes:
  - name: hide-metrics
    match: { path: { exact: /metrics } }
    respond: { status: 404 }
  - name: hello
    service: hello
