# This workflow has not run on GitHub yet. `make lint` checks it with actionlint.
#
# Runs every part of the deep run in .config/tiers.toml on the optimized binary, and checks the dependencies for advisories.
name: Deep run

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

env:
  CARGO_TARGET_DIR: /tmp/target

defaults:
  run:
    shell: bash

jobs:
  advisories:
    name: Security advisories
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    container:
      image: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/packages python3-venv
      - run: scripts/lint-release advisories

  build:
    name: Optimized binary
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.95-bookworm
      options: --init
    outputs:
      parts: ${{ steps.parts.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # Without Node.js, make would build a binary that has no web UI.
      - run: scripts/npm-ui --version
      - run: make build
      - id: parts
        run: |
          python3 >>"$GITHUB_OUTPUT" <<'PYTHON'
          import json, pathlib, tomllib
          print("names=" + json.dumps(list(tomllib.loads(pathlib.Path(".config/tiers.toml").read_text())["deep"])))
          PYTHON
      - uses: actions/upload-artifact@v4
        with:
          name: deep-binary
          path: /tmp/target/release/flotilla
          if-no-files-found: error

  part:
    name: ${{ matrix.part }}
    needs: build
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.build.outputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # As in ci.yml. Docker cannot keep its images on the container's overlay file system.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      # The part `upgrade` builds the commit of the last release.
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: deep-binary
          path: /tmp/optimized
      - name: Install tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          scripts/packages iproute2 e2fsprogs
          chmod +x /tmp/optimized/flotilla
      - run: make test-deep PART="$PART" FLOTILLA_BINARY=/tmp/optimized/flotilla TEST_FLAGS=--no-skips
        env:
          PART: ${{ matrix.part }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: deep-logs-${{ matrix.part }}
          path: |
            /tmp/target/test-*.log
            /tmp/target/fuzz
