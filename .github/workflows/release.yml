# This workflow has not run on GitHub yet. `make lint` checks it with actionlint.
#
# A tag vVERSION publishes a tarball, a Debian package and an image for x86-64 and arm64, the Helm chart, and their checksums.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  chart:
    name: Chart and release notes
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      version: ${{ steps.names.outputs.version }}
      image: ${{ steps.names.outputs.image }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - id: names
        run: |
          echo "version=${GITHUB_REF_NAME#v}" >>"$GITHUB_OUTPUT"
          echo "image=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_OUTPUT"
      - name: Check the version and package the chart
        env:
          VERSION: ${{ steps.names.outputs.version }}
          IMAGE: ${{ steps.names.outputs.image }}
        run: |
          scripts/release-notes "$VERSION" "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" >notes.md
          scripts/chart "$IMAGE" dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist-chart
          path: dist
          if-no-files-found: error
      - uses: actions/upload-artifact@v4
        with:
          name: notes
          path: notes.md

  check:
    needs: chart
    uses: ./.github/workflows/ci.yml

  deep:
    needs: chart
    uses: ./.github/workflows/deep.yml

  packages:
    needs: chart
    strategy:
      matrix: &architectures
        include:
          - { architecture: amd64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    # The binary must not need a newer C library than the image's Debian has.
    container:
      image: rust:1.95-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The checkout belongs to another user than the container's. Git would refuse it, and the binary would report no commit.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # jemalloc refuses to start if the kernel's pages are larger than those it was built for. Some arm64 kernels use 64 KiB.
      - if: matrix.architecture == 'arm64'
        run: echo JEMALLOC_SYS_WITH_LG_PAGE=16 >>"$GITHUB_ENV"
      # Without Node.js, make would build a binary that has no web UI.
      - run: scripts/npm-ui --version
      - run: make dist
      # CI runs on x86-64 with the prebuilt RocksDB, so only this step tests the one that is compiled for arm64.
      - name: Test the optimized binary
        run: make test FLOTILLA_BINARY="$HOME/.cache/flotilla/target/release/flotilla" TEST_FLAGS=--ignore-default-filter
      - uses: actions/upload-artifact@v4
        with:
          name: dist-packages-${{ matrix.architecture }}
          path: dist
          if-no-files-found: error

  image:
    needs: [chart, packages]
    strategy:
      matrix: *architectures
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    env:
      NAME: flotilla-${{ needs.chart.outputs.version }}-linux-${{ matrix.architecture }}
      TAG: ${{ needs.chart.outputs.image }}:${{ needs.chart.outputs.version }}-${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: dist-packages-${{ matrix.architecture }}
      - name: Build the image from the tarball
        run: |
          tar -xzf "$NAME.tar.gz"
          scripts/image "$NAME/flotilla" "$TAG" "$NAME/THIRD_PARTY_LICENSES"
          docker save "$TAG" | gzip >"$NAME.image.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: dist-image-${{ matrix.architecture }}
          path: ${{ env.NAME }}.image.tar.gz
          if-no-files-found: error

  publish:
    needs: [chart, check, deep, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
      TAG: ${{ needs.chart.outputs.image }}:${{ needs.chart.outputs.version }}
    steps:
      - uses: actions/download-artifact@v5
        with:
          pattern: dist-*
          path: dist
          merge-multiple: true
      - uses: actions/download-artifact@v5
        with:
          name: notes
      - name: Write the checksums
        working-directory: dist
        run: sha256sum flotilla* >SHA256SUMS
      - name: Push the image
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for archive in dist/*.image.tar.gz; do docker load --input "$archive"; done
          docker push "$TAG-amd64"
          docker push "$TAG-arm64"
          docker buildx imagetools create --tag "$TAG" "$TAG-amd64" "$TAG-arm64"
      - name: Create the release
        run: gh release create "$GITHUB_REF_NAME" dist/* --repo "$GITHUB_REPOSITORY" --verify-tag --notes-file notes.md
