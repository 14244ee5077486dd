# A secured cluster of one node, on loopback. The first start creates the certificate and the root token.
# For a cluster that can grow, run `registryctl init` instead of starting the service.
id: 1
dir: /var/lib/flux-registry/data

rest: 127.0.0.1:8081
grpc: 127.0.0.1:9091
peer: 127.0.0.1:7091

tlsCa: /etc/flux/ca.pem
tlsCert: /etc/flux/registry/node.pem
tlsKey: /etc/flux/registry/node-key.pem
rootTokenFile: /etc/flux/registry/root.token
