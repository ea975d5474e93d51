# This workflow has not run on GitHub yet. `make lint` checks it with actionlint.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    name: Lint and test
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian's builds of Prometheus and other peers. They also create namespaces and mount loop devices.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev
    env:
      CARGO_TARGET_DIR: /tmp/target
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
          scripts/packages iproute2 e2fsprogs
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            /tmp/target
          key: check-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'ui/package-lock.json') }}
      # The conformance data is not in the repository, so this skips the tests that need it, and says so.
      - run: .ci/run
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: test-logs
          path: /tmp/target/test-*.log
