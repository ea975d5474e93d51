# Two ways to an image:
#   docker build -t flotilla:0.5.0 .    compiles in a container; needs BuildKit
#   make image                          copies a binary that make has built (the stage `prebuilt`), if the host's C library allows it
# Add `--target prometheus` or IMAGE_TARGET=prometheus for the image that takes the place of Prometheus's; both need BuildKit.
# Both images must be of the same Debian release, because the binary needs the C library that it was linked with, or a newer one.
ARG BASE_IMAGE=debian:12.12-slim
ARG BUILD_IMAGE=rust:1.95-bookworm
# The stage that the target `prometheus` takes its binary from: compiled or prebuilt.
ARG BINARY_STAGE=compiled

FROM ${BASE_IMAGE} AS system
LABEL org.opencontainers.image.title="Flotilla" \
      org.opencontainers.image.description="A Prometheus-compatible metrics service that loses nothing" \
      org.opencontainers.image.licenses="Apache-2.0"
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates && rm -rf /var/lib/apt/lists/*

FROM system AS runtime
# A new volume takes the owner of the folder that it is mounted on.
RUN groupadd --gid 10001 flotilla && useradd --uid 10001 --gid 10001 --no-create-home flotilla && \
    install -d -o flotilla -g flotilla /data /backups
ENV FLOTILLA_NODE__DATA=/data
USER 10001:10001
VOLUME /data
EXPOSE 9480 9481
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s CMD ["flotilla", "health", "http://127.0.0.1:9480/-/ready"]
ENTRYPOINT ["flotilla"]
CMD ["serve", "--bootstrap"]

FROM runtime AS prebuilt
COPY LICENSE NOTICE THIRD_PARTY_LICENSES /usr/share/doc/flotilla/
COPY flotilla /usr/local/bin/flotilla
RUN flotilla version || { echo "The binary does not run on the base image. Use docker build, which compiles it in a container." >&2; exit 1; }

FROM ${BUILD_IMAGE} AS toolchain
RUN apt-get update && apt-get install -y --no-install-recommends clang libclang-dev nodejs npm python3 python3-venv libsnappy-dev zlib1g-dev
ENV CARGO_TARGET_DIR=/target
WORKDIR /src

# This stage runs after every change, but its result changes only with the manifests and the lock file.
FROM toolchain AS skeleton
COPY . .
RUN scripts/cargo-skeleton /skeleton

FROM toolchain AS build
COPY .cargo/config.toml .cargo/
COPY scripts/build-jobs scripts/conda-env scripts/install scripts/nodejs scripts/packages scripts/python-env scripts/rocksdb \
     scripts/rocksdb-cxx scripts/rustc-per-checkout scripts/
# This limits the jobs to the memory. On x86-64, it also points cargo at the prebuilt RocksDB that the tests use,
# unless ROCKSDB_COMPILE is 1.
ARG ROCKSDB_COMPILE
RUN scripts/install --no-fallback
COPY --from=skeleton /skeleton .
RUN cargo build --release --locked --package node --bin flotilla
COPY scripts/npm-ui scripts/
COPY ui/package.json ui/package-lock.json ui/
# The script installs the locked packages before it runs any command.
RUN scripts/npm-ui --version
COPY . .
# Cargo compares modification times. The sources must be newer than the skeleton's build.
RUN find . -path ./ui -prune -o -type f -exec touch {} + && \
    UI_REQUIRED=1 cargo build --release --locked --package node --bin flotilla
RUN scripts/third_party_licenses.py >THIRD_PARTY_LICENSES

FROM runtime AS compiled
COPY --from=build /src/LICENSE /src/NOTICE /src/THIRD_PARTY_LICENSES /usr/share/doc/flotilla/
COPY --from=build /target/release/flotilla /usr/local/bin/flotilla
RUN flotilla version

FROM ${BINARY_STAGE} AS binary

# The paths, the user and the default flags are those of Prometheus's image. Health checks and reloads that were written for it
# call promtool and the commands of BusyBox, so each that Debian lacks is added. The nc of Debian's BusyBox has no -z.
FROM system AS prometheus
RUN apt-get update && apt-get install -y --no-install-recommends busybox netcat-openbsd && rm -rf /var/lib/apt/lists/* && \
    for name in $(busybox --list); do [ -e "/bin/$name" ] || ln -s busybox "/bin/$name"; done
COPY --chmod=755 deploy/image/ /usr/bin/
COPY --from=binary /usr/share/doc/flotilla /usr/share/doc/flotilla
COPY --from=binary /usr/local/bin/flotilla /usr/local/bin/flotilla
RUN install -d -o 65534 -g 65534 /prometheus /etc/prometheus && chmod g+w /prometheus && \
    echo 'scrape_configs: [{job_name: prometheus, static_configs: [{targets: ["localhost:9090"]}]}]' >/etc/prometheus/prometheus.yml && \
    mkdir -p /usr/local/libexec && ln -s ../bin/flotilla /usr/local/libexec/prometheus
USER 65534:65534
WORKDIR /prometheus
VOLUME /prometheus
EXPOSE 9090
ENTRYPOINT ["/bin/prometheus"]
CMD ["--config.file=/etc/prometheus/prometheus.yml", "--storage.tsdb.path=/prometheus"]

FROM compiled
