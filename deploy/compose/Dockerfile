# Build from the root of the repository: docker build -f deploy/compose/Dockerfile -t flotilla .
# The same version as in rust-toolchain.toml, which is not part of the context.
FROM rust:1.95.0-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends apache2-utils binutils busybox ca-certificates netcat-openbsd
WORKDIR /src
COPY . .
# The commit that the programs print with their version. The context has no history.
ARG FLOTILLA_COMMIT
RUN cargo build --locked --profile dist -p flotilla-node -p flotilla-client --features flotilla-client/cli --bins \
    && bash deploy/image/root.sh target/dist /image

# deploy/package.sh has the same settings.
FROM scratch
COPY --from=build /image /
VOLUME ["/var/lib/flotilla", "/var/lib/registry"]
# No other ports, because some proxies forward requests to the only exposed port.
EXPOSE 5000
HEALTHCHECK --interval=10s --timeout=10s --start-period=1m CMD ["/healthcheck.sh"]
# Starts as root, and then drops its rights.
ENTRYPOINT ["/entrypoint.sh"]
CMD ["/etc/docker/registry/config.yml"]
