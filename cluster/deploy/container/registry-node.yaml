# The settings that the nodes of compose.yaml share. Each node's id, host name and certificate are in its environment.
dir: /var/lib/flux/data
rest: 0.0.0.0:8081
grpc: 0.0.0.0:9091
peer: 0.0.0.0:7091
members: { 1: "node-1:7091", 2: "node-2:7091", 3: "node-3:7091" }
tlsCa: /srv/registry/ca.pem
rootTokenFile: /srv/registry/root.token
logFormat: json
