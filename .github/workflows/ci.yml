# What a change is held to: `.ci/run`, and jobs for what one Linux machine cannot show.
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
  # On real servers of all stores, which scripts/test finds or installs and each test starts for
  # itself, on free ports of the loopback address.
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --component rustfmt,clippy --no-self-update
      - run: rustup default stable
      - uses: Swatinem/rust-cache@v2
      - uses: taiki-e/install-action@nextest
      - run: rustup toolchain install 1.88 --profile minimal --no-self-update
      - run: rustup target add aarch64-apple-darwin x86_64-pc-windows-msvc
      # Some tests need user namespaces.
      - run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run

  # Plain `cargo test` in an archive, with no server installed.
  plain:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - uses: Swatinem/rust-cache@v2
      - run: rm -rf .git && cargo +stable test --locked

  # The two commands of the README. scripts/test leaves out what needs Linux, and says so.
  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --component rustfmt,clippy --no-self-update
      - run: rustup default stable
      - uses: Swatinem/rust-cache@v2
      - run: scripts/demo --real
      - uses: taiki-e/install-action@nextest
      - run: scripts/test

  # The command and the tests need process groups and signals, and are not built for Windows.
  windows:
    runs-on: windows-2025
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --profile minimal --no-self-update
      - uses: Swatinem/rust-cache@v2
      - run: cargo +stable build --locked -p quorumlock --lib --examples --all-features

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

  deny:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check
