# Written by `registryctl init`. The keys are described in /usr/share/doc/flux/docs/reference/node-configuration.md.
id: 1
name: first
dir: "@ROOT@/var/lib/flux-registry/data"
rest: 127.0.0.63:8081
grpc: 127.0.0.63:9091
peer: 127.0.0.63:7091
consul: 127.0.0.63:8500
runChecks: true

tlsCa: "@ROOT@/etc/flux/ca.pem"
tlsCaKey: "@ROOT@/etc/flux/registry/ca-key.pem"
tlsCert: "@ROOT@/var/lib/flux-registry/node.pem"
tlsKey: "@ROOT@/etc/flux/registry/node-key.pem"
rootTokenFile: "@ROOT@/etc/flux/registry/root.token"
seedFile: "@ROOT@/etc/flux/registry/seed.json"
