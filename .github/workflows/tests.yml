# The quick job and then the gate for each change, and the long runs each night. See tests/README.md.
name: tests

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"

permissions:
  contents: read

jobs:
  quick:
    uses: ./.github/workflows/quick.yml
    with:
      lint: true

  tests:
    needs: quick
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        # GitHub ends a job after six hours, so tests/runner/steps.py divides `nightly` into groups.
        part: >-
          ${{ fromJSON(github.event_name != 'schedule' && '["gate"]' ||
          '["nightly-kubernetes", "nightly-upgrades", "nightly-aarch64", "nightly-lto", "nightly-long", "nightly-other"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    container:
      # The tests install Debian 12's packages.
      image: rust:1.95-bookworm
      # A plain container refuses io_uring and namespaces. In a private cgroup namespace, new groups get no controllers.
      options: --privileged --init --cgroupns=host --ulimit memlock=-1 --ulimit nofile=1048576
      volumes:
        # A container's own /dev does not show new loop devices.
        - /dev:/dev
        # Volumes are on the host's disk. The container's overlay has no block device that a test can slow down.
        - /tmp
        - /var/tmp
        # GitHub promises only 14 GB of disk space. The first step deletes these toolchains.
        - /usr/local/lib/android:/unused/android
        - /usr/local/.ghcup:/unused/haskell
        - /usr/share/dotnet:/unused/dotnet
    env:
      CACHED: |
        /usr/local/cargo/registry
        target/*/.fingerprint
        target/*/build
        target/*/deps
    steps:
      - if: runner.environment == 'github-hosted'
        name: Free disk space
        run: find /unused -mindepth 2 -delete && df -hT . /tmp
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # Some tests use the last release.
          persist-credentials: false
      - run: |
          git config --system --add safe.directory '*'
          chmod 1777 /tmp /var/tmp
          rustup component add clippy rustfmt
          tests/lib/apache.sh basics
      - run: echo "CACHE_KEY=gate-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/runner/*.toml') }}" >> "$GITHUB_ENV"
      - id: cache
        uses: actions/cache/restore@v4
        with:
          path: ${{ env.CACHED }}
          key: ${{ env.CACHE_KEY }}-success
          restore-keys: ${{ env.CACHE_KEY }}-
      - uses: mamba-org/setup-micromamba@v2
      - if: matrix.part == 'gate'
        run: mkdir -p target && .ci/run
        timeout-minutes: 180
      # tests/run gives each program 75 minutes. These two builds must not count against that.
      - if: matrix.part == 'nightly-kubernetes' || matrix.part == 'nightly-upgrades'
        run: python3 tests/install/released.py
        timeout-minutes: 70
      - if: matrix.part == 'nightly-aarch64'
        run: rustup target add aarch64-unknown-linux-gnu && tests/lib/aarch64.sh
        timeout-minutes: 70
      - if: matrix.part != 'gate'
        run: tests/run ${{ matrix.part }}
        timeout-minutes: 275
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: target/test-logs
      - if: always() && matrix.part == 'gate' && steps.cache.outputs.cache-hit != 'true'
        uses: actions/cache/save@v4
        with:
          path: ${{ env.CACHED }}
          key: ${{ env.CACHE_KEY }}-${{ job.status }}

  # Real ARM cores reorder memory accesses, and the emulator of `nightly` does not.
  arm:
    needs: quick
    uses: ./.github/workflows/quick.yml
    with:
      runner: ubuntu-24.04-arm

  # The newest C library and compiler that Debian has.
  newest-distribution:
    needs: quick
    runs-on: ubuntu-24.04
    timeout-minutes: 90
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
