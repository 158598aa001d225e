# The Quorate image. Run both commands at the root of the repository.
#
# From source:
#   docker build -f deploy/Dockerfile -t quorate \
#       --build-arg QUORATE_BUILD_COMMIT="$(git rev-parse HEAD)" .
#
# From a binary named `quorate` in DIR, built for a glibc no newer than the base image's:
#   docker build -f deploy/Dockerfile -t quorate --target prebuilt DIR

ARG BUILD_IMAGE=rust:1.100-bookworm
# Needs glibc, libgcc and bash. Tasks run in this image, so it should hold their tools.
ARG BASE_IMAGE=debian:bookworm-slim

FROM ${BASE_IMAGE} AS base
# Debian packages to install. Set it to an empty string for a base image without apt.
ARG PACKAGES=ca-certificates
RUN if [ -n "$PACKAGES" ]; then \
        apt-get update \
        && DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends $PACKAGES \
        && rm -rf /var/lib/apt/lists/*; \
    fi \
    && echo 'quorate:x:10001:10001:Quorate:/tmp:/bin/bash' >> /etc/passwd \
    && echo 'quorate:x:10001:' >> /etc/group \
    && mkdir -p /etc/quorate /var/lib/quorate \
    && chown 10001:10001 /var/lib/quorate \
    && printf '%s\n' \
        'data = "/var/lib/quorate/data"' \
        'listen = "0.0.0.0:8780"' \
        > /etc/quorate/quorate.toml
# Numeric, so that Kubernetes can verify runAsNonRoot.
USER 10001:10001
# Tasks inherit HOME. It must be writable under a read-only root, and outside the hidden data.
ENV HOME=/tmp
WORKDIR /var/lib/quorate
EXPOSE 8780
ENTRYPOINT ["/usr/bin/quorate"]
CMD ["server", "--config", "/etc/quorate/quorate.toml"]

FROM base AS prebuilt
COPY quorate /usr/bin/quorate

FROM ${BUILD_IMAGE} AS build
WORKDIR /src
COPY . .
# The commit that `quorate version` shows. The build context has no git metadata.
ARG QUORATE_BUILD_COMMIT=
RUN CARGO_INCREMENTAL=0 cargo build --locked --release --package quorate --bin quorate

# The last stage is the default target.
FROM base AS source
COPY --from=build /src/target/release/quorate /usr/bin/quorate
