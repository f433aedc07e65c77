# The gate for each change, and the long runs each night.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ github.event_name == 'schedule' && 300 || 90 }}
    container:
      # The tests install Debian 12's packages. A plain container refuses io_uring and namespaces.
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The rehearsal builds the last release.
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/ringkeeper
            target
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/lib/apache.sh') }}
      - uses: mamba-org/setup-micromamba@v2
      - if: github.event_name != 'schedule'
        run: .ci/run
      - if: github.event_name == 'schedule'
        run: rustup target add aarch64-unknown-linux-gnu
      - if: github.event_name == 'schedule'
        run: tests/run nightly
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs
          path: target/test-logs

  # Real ARM cores reorder memory accesses, and the emulator of `nightly` does not.
  arm:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: cargo test --locked --no-fail-fast

  # The newest C library and compiler that Debian has.
  newest-distribution:
    if: github.ref_type != 'tag' # A bad day of Debian testing holds up no release.
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container:
      image: debian:testing
      options: --privileged --init
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates git rustup
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # cargo clones this repository.
          persist-credentials: false
      - run: git config --global --add safe.directory '*' && rustup default stable
      - run: tests/install/newcomer.sh git
