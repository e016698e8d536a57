# The image of weir, for machines on which `make image` cannot run. In the root of the checkout:
#   docker build --file deploy/Dockerfile --platform linux/amd64 --tag NAME:TAG .
FROM docker.io/library/rust:1.100-slim-trixie AS build
# The allocator is built with make; the C compiler is in the base.
RUN apt-get update && apt-get install --yes --no-install-recommends make && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
# For `weir --version`, since the context has no .git.
ARG WEIR_COMMIT
# The caches keep the downloaded and the compiled crates. Cargo compares modification times, so it would take another
# checkout's newer build of weir for this one's.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/src/target,sharing=locked \
    rm -rf target/release/.fingerprint/weir-* && \
    cargo build --release --locked --package weir-cli && \
    release/licenses.sh /release/licenses && \
    cp LICENSE /release && \
    strip -o /release/weir target/release/weir

# `--build-context binary=DIRECTORY` replaces this stage and the build with an unpacked release.
FROM scratch AS binary
COPY --from=build /release /

# Of the same Debian as the build, so that the C library is not older than the one that weir was linked with.
FROM gcr.io/distroless/cc-debian13:nonroot
LABEL org.opencontainers.image.title="weir" \
      org.opencontainers.image.description="A cache that takes read load off the Kubernetes API server" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=binary /weir /usr/local/bin/weir
COPY --from=binary /LICENSE /usr/share/doc/weir/LICENSE
COPY --from=binary /licenses /usr/share/doc/weir/licenses
# Hides arm64's random instruction from aws-lc, which aborts on hosts where it fails. Other architectures ignore this.
ENV OPENSSL_armcap="~0x20000"
# By number: a kubelet can't tell from a name that it isn't root.
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/weir"]
