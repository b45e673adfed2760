# Runs the linters, the tests, the changed suites and the image test on each push, and every suite and new seeds each night.
name: test

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 240 || 120 }}
    # tests/run installs Debian's packages as root. The fault runs create network namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged --shm-size 2g
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility checks read the previous release, and the upgrade suite builds it.
          fetch-depth: 0
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cache/towpath
            /var/cache/towpath
          key: servers-${{ github.event_name }}-${{ hashFiles('tests/servers/**', 'tests/suites/versions/**') }}
      # The entry above is saved only once, perhaps by a run that does not build the previous release.
      - uses: actions/cache@v4
        with:
          path: ~/.cache/towpath/releases
          key: releases-${{ hashFiles('tests/previous-release') }}
      - name: Prepare
        run: |
          rustup component add clippy rustfmt
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Keeps the compiled dependencies, but not the workspace's own crates.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ hashFiles('.ci/run', 'tests/runner/build.sh') }}
          cache-on-failure: true
      - name: Run the linters, the tests and the changed suites
        if: github.event_name != 'schedule'
        run: .ci/run
        env:
          TOWPATH_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
      - name: Test the image
        if: github.event_name != 'schedule'
        # The layers are too large for the cache.
        run: .ci/run image && rm -rf ~/.cache/towpath/images
      - name: Run every suite
        if: github.event_name == 'schedule'
        run: .ci/run full
      - name: Try new seeds
        if: github.event_name == 'schedule' && !cancelled()
        run: .ci/run explore --minutes 60
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: results
          path: |
            target/nextest/default/junit*.xml
            target/server-logs
            target/image/*/*.log
            target/upgrade/*/*/*.log
            target/fuzz/found-*
