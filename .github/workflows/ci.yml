# Runs the gate and checks the Rust dependencies. The jobs have no secrets and no write permission.
name: CI

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # A later clippy has new lints, which would fail unrelated changes.
      - name: Install the Rust version that builds the image
        run: |
          toolchain=$(sed -n 's/^ARG BUILDER=rust:\([0-9.]*\).*/\1/p' Dockerfile)
          rustup toolchain install "$toolchain" --profile minimal --component clippy,rustfmt --no-self-update
          rustup default "$toolchain"
      # scripts/setup installs packages only as root. The runner has the other prerequisites, and Go to build Helm 4 and actionlint.
      - name: Install the missing packages
        run: |
          sudo apt-get update -q
          sudo apt-get install -q -y --no-install-recommends prometheus python3-venv
          # Later versions of the package leave promtool to one of its own.
          command -v promtool || sudo apt-get install -q -y promtool
          # The tests start their own Prometheus.
          sudo systemctl stop prometheus
      - run: make test
        env:
          CARGO_INCREMENTAL: "0"
          REDRIVE_CHROMIUM: google-chrome

  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: cargo install --locked --debug cargo-deny@0.19.0
      - run: cargo deny --locked check
