# The image of weir, for every role: docker build --file deploy/Dockerfile --tag weir:0.3.0 .
# (from the root of the checkout). Nothing but the binary, a C library and the system's certificates; no shell.
FROM docker.io/library/rust:1.95-slim-bookworm AS build
# The allocator is built with make; the C compiler is in the base.
RUN apt-get update && apt-get install --yes --no-install-recommends make && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY . .
RUN cargo build --release --locked --bin weir

# `--build-context binary=DIRECTORY` replaces this stage and the build with an unpacked release.
FROM scratch AS binary
COPY --from=build /src/target/release/weir /weir

# Of the same Debian as the build, so that the C library is not older than the one that weir was linked with.
FROM gcr.io/distroless/cc-debian12:nonroot
COPY --from=binary /weir /usr/local/bin/weir
# By number: a kubelet can't tell from a name that it isn't root.
USER 65532:65532
ENTRYPOINT ["/usr/local/bin/weir"]
