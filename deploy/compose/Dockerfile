# Build from the root of the repository: docker build -f deploy/compose/Dockerfile -t flotilla .
# The same version as in rust-toolchain.toml, which is not part of the context.
FROM rust:1.95.0-bookworm AS build
WORKDIR /src
COPY . .
# The commit that the programs print with their version. The context has no history.
ARG FLOTILLA_COMMIT
# Debugging symbols would make the image three times as large.
RUN CARGO_PROFILE_RELEASE_STRIP=symbols \
    cargo build --locked --release -p flotilla-node -p flotilla-client --features flotilla-client/cli --bins

FROM debian:bookworm-slim
# Guides for registry:2 run htpasswd in the image, and health checks run curl, nc or wget.
# Any user can write to the folders, because a container can run as any user.
RUN apt-get update \
    && apt-get install -y --no-install-recommends apache2-utils ca-certificates curl netcat-openbsd wget \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --shell /usr/sbin/nologin flotilla \
    && mkdir -m 1777 /var/lib/flotilla /var/lib/registry
COPY --from=build /src/target/release/flotilla /src/target/release/flotillactl /usr/local/bin/
COPY deploy/compose/default.yml /etc/docker/registry/config.yml
COPY deploy/compose/entrypoint.sh deploy/compose/healthcheck.sh /
# Names from the images of registry:2 and registry:3. A file that is mounted in /etc/distribution is also used.
RUN ln -s /usr/local/bin/flotilla /bin/registry \
    && ln -s docker/registry /etc/distribution \
    && chmod -R a+rX /etc/docker /entrypoint.sh /healthcheck.sh
VOLUME ["/var/lib/flotilla", "/var/lib/registry"]
# No other ports, because some proxies forward requests to the only exposed port.
EXPOSE 5000
HEALTHCHECK --interval=10s --timeout=10s --start-period=1m CMD ["/healthcheck.sh"]
# Starts as root, and then drops its rights.
ENTRYPOINT ["/entrypoint.sh"]
CMD ["/etc/docker/registry/config.yml"]
