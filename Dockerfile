# `make image` builds and tests this image. It needs BuildKit (the default since Docker 23) or Buildah, for `RUN --mount`.
# To pin the base images by digest, pass --build-arg.
# The release workflow builds the archives with the Rust version of BUILDER.
ARG BUILDER=rust:1.95-bookworm
ARG BASE=debian:bookworm-slim

FROM ${BUILDER} AS build
# librdkafka supports OIDC only when CMake builds it. Python collects the licences.
# hadolint ignore=DL3008
RUN apt-get update && apt-get install -y --no-install-recommends cmake python3 && rm -rf /var/lib/apt/lists/*
WORKDIR /redrive
COPY . .
# Only downloads are cached. Cargo compares modification times, so a shared `target` could supply another checkout's binary.
RUN --mount=type=cache,id=redrive-crates,target=/usr/local/cargo/registry,sharing=locked \
    cargo build --locked --profile production --features release --bin redrive \
    && strip -o /usr/local/bin/redrive target/production/redrive \
    && python3 scripts/release/licenses.py --without-zig "$(rustc --print host-tuple)" >THIRD-PARTY-LICENSES \
    && rm -rf target

FROM ${BASE}
ARG VERSION
ARG REVISION
ARG CREATED
LABEL org.opencontainers.image.title="redrive" \
      org.opencontainers.image.description="A Kafka-native retry-topic stream processor: every record gets exactly one durable outcome." \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}" \
      org.opencontainers.image.created="${CREATED}"
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /redrive/LICENSE /redrive/THIRD-PARTY-LICENSES /usr/share/doc/redrive/
COPY --from=build /usr/local/bin/redrive /usr/local/bin/
# librdkafka needs SSL_CERT_FILE to verify the certificate of an OIDC token endpoint.
ENV REDRIVE_TOPOLOGY=/etc/redrive/topology/topology.toml SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
# Kubernetes can verify `runAsNonRoot` only for a numeric user. `redrive run` writes no files.
USER 65532:65532
EXPOSE 9400
ENTRYPOINT ["redrive"]
CMD ["run"]
