# What a change is held to. `.ci/run` is the whole suite, the same as for people: format, lints,
# tests on real servers, documentation, the build without features. The jobs beside it tell the
# common mistakes sooner, and look at what one Linux machine with one toolchain cannot show.
#
# Actions are pinned to a major version; toolchains come from rustup, which the runners have.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_TERM_COLOR: always
  CARGO_INCREMENTAL: "0"

jobs:
  format:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --component rustfmt --no-self-update
      - run: cargo +stable fmt --check

  lints:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --component clippy --no-self-update
      - uses: Swatinem/rust-cache@v2
      - run: cargo +stable clippy --locked --all-targets --all-features -- -D warnings

  # On real servers of all stores, which scripts/test finds or installs and each test starts for
  # itself, on free ports of the loopback address.
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --component rustfmt,clippy --no-self-update
      - run: rustup default stable
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run

  # The library alone. Not expected to run here, and not tried:
  # - the integration tests: they end servers by signals, tie children to their parent by prctl,
  #   read /proc, and set clocks by a preloaded library;
  # - the command (`crates/cli`): it needs process groups, terminals and signals, and on Linux
  #   takes in orphans as their reaper. It is not built for Windows;
  # - on Windows the unit tests: one of them talks over a Unix socket.
  # What differs in the library: without CLOCK_BOOTTIME and timerfd the clock is
  # `std::time::Instant`, which on macOS does not count a suspend; no unix:// nodes on Windows.
  library:
    strategy:
      fail-fast: false
      matrix:
        include:
          - os: macos-15
            command: cargo +stable test --locked -p quorumlock --lib --features serde,tls,fence-redis,postgres,etcd,zookeeper,test-util
          - os: windows-2025
            command: cargo +stable check --locked -p quorumlock --lib --features serde,tls,fence-redis,postgres,etcd,zookeeper,test-util
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - uses: Swatinem/rust-cache@v2
      - run: ${{ matrix.command }}

  # The oldest Rust that the manifest names builds the crates and their tests.
  msrv:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install 1.88 --profile minimal --no-self-update
      - uses: Swatinem/rust-cache@v2
      - run: cargo +1.88 check --locked --all-targets --all-features
      - run: cargo +1.88 check --locked -p quorumlock --no-default-features

  # Each feature alone, none, and all together, without a warning.
  features:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - run: rustup default stable
      - uses: Swatinem/rust-cache@v2
      - run: scripts/features

  # The lowest versions of the dependencies that the manifest names.
  lowest:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - run: rustup default stable
      - run: scripts/lowest

  docs:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    env:
      RUSTDOCFLAGS: -D warnings
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - uses: Swatinem/rust-cache@v2
      - run: cargo +stable doc --locked --no-deps --all-features

  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check
