name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    # A build on Debian 12 needs glibc 2.34, which `make dist` checks. One on the runner itself would need 2.39.
    # The compiler is the rust-version of Cargo.toml.
    container: rust:1.100-bookworm
    timeout-minutes: 90
    steps:
      # weir's image takes this container's C libraries and CA bundle.
      - run: apt-get update && apt-get upgrade --yes
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # `make dist` lets Cargo fetch from this clone.
          fetch-depth: 0
      - uses: actions/setup-go@v6
        with:
          go-version-file: tests/tools/go.mod
          cache: false
      # Git and Cargo refuse a clone that belongs to another user, which the runner is.
      - run: chown -R "$(id -u)" .
      - run: make dist
      - uses: actions/upload-artifact@v4
        with:
          name: build-${{ runner.arch }}
          path: target/dist/weir-*-linux-*
      - if: runner.arch == 'X64'
        uses: actions/upload-artifact@v4
        with:
          name: chart
          path: target/dist/weir-*.tgz

  attach:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: target/dist
          merge-multiple: true
      - run: make attach
        env:
          TAG: ${{ github.ref_name }}
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}

  # After `attach`, which refuses a tag that is not the version.
  publish:
    needs: attach
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          path: target/dist
          merge-multiple: true
      - uses: docker/login-action@v3
        with:
          registry: ${{ vars.REGISTRY_HOST }}
          username: ${{ secrets.REGISTRY_USER }}
          password: ${{ secrets.REGISTRY_PASSWORD }}
      - run: make publish DIST=target/dist
        env:
          REGISTRY: ${{ vars.REGISTRY_HOST }}/${{ vars.REGISTRY_PATH }}
