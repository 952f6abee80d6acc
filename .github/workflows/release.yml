# Publishes a release when a version tag is pushed. docs/internals/releasing.md lists the variable and the secrets that it needs.
# The jobs that compile code have no secrets and no write permission. Nothing is published until all of them succeed.
name: Release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+", "v[0-9]+.[0-9]+.[0-9]+-*"]

permissions: {}

concurrency:
  group: release-${{ github.ref }}

defaults:
  run:
    shell: bash

jobs:
  version:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      contents: read
    outputs:
      version: ${{ steps.version.outputs.version }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Check that the tag, the crate and the chart have the same version
        id: version
        run: |
          version=${GITHUB_REF_NAME#v}
          expect() { grep -qxF "$2" "$1" || { echo "::error file=$1::the tag requires the line: $2"; exit 1; }; }
          expect Cargo.toml "version = \"$version\""
          expect helm/Chart.yaml "version: $version"
          expect helm/Chart.yaml "appVersion: $version"
          echo "version=$version" >>"$GITHUB_OUTPUT"
      - name: Check that a registry is configured
        if: vars.REGISTRY == ''
        run: |
          echo "::error::set the repository variable REGISTRY to HOST/NAMESPACE"
          exit 1

  archive:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the Rust version that builds the image
        run: |
          toolchain=$(sed -n 's/^ARG BUILDER=rust:\([0-9.]*\).*/\1/p' Dockerfile)
          rustup toolchain install "$toolchain" --profile minimal --no-self-update
          rustup default "$toolchain"
      - run: make dist
      - uses: actions/upload-artifact@v7
        with:
          name: asset-${{ matrix.runner }}
          path: target/dist/*.tar.gz
          if-no-files-found: error

  image:
    needs: version
    strategy:
      matrix:
        include:
          - { arch: amd64, runner: ubuntu-24.04 }
          - { arch: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    permissions:
      contents: read
    env:
      ARCH: ${{ matrix.arch }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make image "IMAGE=redrive:$ARCH"
      - run: docker save --output "$ARCH.tar" "redrive:$ARCH"
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.arch }}
          path: ${{ matrix.arch }}.tar
          if-no-files-found: error

  chart:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: make chart
      - uses: actions/upload-artifact@v7
        with:
          name: asset-chart
          path: target/chart/*.tgz
          if-no-files-found: error

  registry:
    needs: [version, archive, image, chart]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      REGISTRY: ${{ vars.REGISTRY }}
      VERSION: ${{ needs.version.outputs.version }}
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: image-*
          merge-multiple: true
      - uses: actions/download-artifact@v8
        with:
          name: asset-chart
      - name: Log in
        env:
          REGISTRY_USERNAME: ${{ secrets.REGISTRY_USERNAME }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          docker login "${REGISTRY%%/*}" --username "$REGISTRY_USERNAME" --password-stdin <<<"$REGISTRY_PASSWORD"
          helm registry login "${REGISTRY%%/*}" --username "$REGISTRY_USERNAME" --password-stdin <<<"$REGISTRY_PASSWORD"
      - name: Push the multi-architecture image
        run: |
          image=$REGISTRY/redrive:$VERSION
          for arch in amd64 arm64; do
            docker load --input "$arch.tar"
            docker tag "redrive:$arch" "$image-$arch"
            docker push "$image-$arch"
          done
          docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
      - name: Push the chart
        run: helm push "redrive-$VERSION.tgz" "oci://$REGISTRY/charts"

  release:
    needs: [version, registry]
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          pattern: asset-*
          merge-multiple: true
      - run: sha256sum redrive-* >SHA256SUMS
      - name: Create the GitHub release
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
          REGISTRY: ${{ vars.REGISTRY }}
          VERSION: ${{ needs.version.outputs.version }}
        run: |
          cat >notes.md <<EOF
          - [Changelog]($GITHUB_SERVER_URL/$GH_REPO/blob/$GITHUB_REF_NAME/CHANGELOG.md)
          - Image: \`$REGISTRY/redrive:$VERSION\`
          - Chart: \`oci://$REGISTRY/charts/redrive\`
          EOF
          gh release create "$GITHUB_REF_NAME" redrive-* SHA256SUMS --verify-tag --title "redrive $VERSION" --notes-file notes.md \
            --prerelease=${{ contains(github.ref_name, '-') }}
