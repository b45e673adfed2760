# Builds the release files of a version tag on both architectures, and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # The programs need the C library that they were built with, or a newer one. That of Ubuntu 22.04 (glibc 2.35) is
    # older than that of Debian 12 and of the image. The runner mounts its Docker socket into the container.
    container: ubuntu:22.04
    steps:
      - name: Install the build tools
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends build-essential ca-certificates cmake curl docker-buildx \
            docker.io git jq libsasl2-dev maven openjdk-17-jdk-headless pkg-config unzip
          curl --proto '=https' --tlsv1.2 --silent --show-error --fail --output /tmp/rustup.sh https://sh.rustup.rs
          sh /tmp/rustup.sh -y --profile minimal --default-toolchain 1.100
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: actions/checkout@v5
      - name: Build
        run: deploy/release release
        env:
          TOWPATH_COMMIT: ${{ github.sha }}
      - name: Run the demo from the archive
        run: |
          tar --extract --file release/towpath-*-linux-*.tar.gz --strip-components=1 --directory "$RUNNER_TEMP"
          # Red Hat's distributions have another version of Cyrus SASL.
          if ldd "$RUNNER_TEMP"/bin/* | grep libsasl2; then exit 1; fi
          "$RUNNER_TEMP"/bin/towpath dev --demo --rows 1000 --exit-when-done
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: release

  publish:
    if: github.ref_type == 'tag'
    needs: build
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          merge-multiple: true
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS-*
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag ./*
