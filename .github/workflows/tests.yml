# The same commands as .ci/run, and as a contributor's.
name: tests

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        command: [tests/run quick, tests/run, tests/run system]
    name: ${{ matrix.command }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      # The tests install Debian 12's packages. A plain container refuses io_uring and namespaces.
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD" && rustup component add clippy rustfmt
      - run: ${{ matrix.command }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ strategy.job-index }}
          path: target/test-logs
