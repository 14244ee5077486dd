# One image with registry-node, balancer, registryctl and flux-cluster. Build it from the root of the repository:
#
#   docker build -f cluster/deploy/container/Dockerfile --build-arg FLUX_COMMIT="$(git rev-parse --short HEAD)" -t flux .
FROM rust:1.95-bookworm AS build
WORKDIR /src
COPY . .
ARG FLUX_COMMIT="unknown commit"
RUN CARGO_PROFILE_RELEASE_DEBUG=false CARGO_PROFILE_RELEASE_STRIP=true \
    cargo build --release --locked --bins -p registry-node -p balancer -p cluster -p flux --features flux/cli

FROM debian:bookworm-slim
RUN apt-get update \
    && apt-get install -y --no-install-recommends ca-certificates curl \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --no-create-home --shell /usr/sbin/nologin flux \
    && install -d -o flux -g flux /var/lib/flux /srv/ca /srv/registry /srv/balancer /srv/backend /srv/monitoring
COPY --from=build /src/target/release/registry-node /src/target/release/balancer /src/target/release/registryctl /usr/local/bin/
COPY --from=build /src/target/release/cluster /usr/local/bin/flux-cluster

USER 10001
WORKDIR /var/lib/flux
# The defaults suit a registry node. For a balancer, set HEALTH_URL to /readyz on its admin port.
ENV HEALTH_URL=https://localhost:8081/readyz HEALTH_CA=/srv/registry/ca.pem
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s \
    CMD ["sh", "-c", "curl -fsS -o /dev/null ${HEALTH_CA:+--cacert $HEALTH_CA} $HEALTH_URL"]
CMD ["registry-node", "--config", "/etc/flux/registry-node.yaml"]
