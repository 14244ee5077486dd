# One image with registry-node, balancer, registryctl and flux-cluster. Build it with BuildKit or Podman, from the root of the
# repository. The second command copies the result of `cargo build --release -p cluster` instead of compiling it.
#
#   docker build -f cluster/deploy/container/Dockerfile --build-arg FLUX_COMMIT="$(git rev-parse --short HEAD)" -t flux .
#   docker build -f cluster/deploy/container/Dockerfile --target prebuilt -t flux target/release
ARG BUILD_IMAGE=rust:1.100-bookworm
# Debian or one of its derivatives, with a C library at least as new as that of the build.
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
ARG FLUX_COMMIT="unknown commit"
RUN CARGO_PROFILE_RELEASE_DEBUG=false CARGO_PROFILE_RELEASE_STRIP=true \
    cargo build --release --locked -p cluster

FROM ${BASE_IMAGE} AS base
# A base that has both packages needs no network.
RUN { command -v curl && test -s /etc/ssl/certs/ca-certificates.crt; } \
    || { apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*; }
RUN useradd --uid 10001 --no-create-home --shell /usr/sbin/nologin flux \
    && install -d -o flux -g flux /var/lib/flux /srv/ca /srv/registry /srv/balancer /srv/backend /srv/monitoring
RUN for name in registry-node balancer registryctl; do ln -s flux-cluster "/usr/local/bin/$name"; done

USER 10001
WORKDIR /var/lib/flux
# The defaults suit a registry node. For a balancer, set HEALTH_URL to /readyz on its admin port.
ENV HEALTH_URL=https://localhost:8081/readyz HEALTH_CA=/srv/registry/ca.pem
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s \
    CMD ["sh", "-c", "curl -fsS -o /dev/null ${HEALTH_CA:+--cacert $HEALTH_CA} $HEALTH_URL"]
CMD ["registry-node", "--config", "/etc/flux/registry-node.yaml"]

FROM base AS prebuilt
COPY cluster /usr/local/bin/flux-cluster

FROM base
COPY --from=build /src/target/release/cluster /usr/local/bin/flux-cluster
