# This workflow has never run. It has only been checked with actionlint, so expect to mend it on its first run.
# Nothing in this repository has run on real Windows or on macOS either: see docs/spec/platforms.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # New advisories appear without a change here.
  schedule:
    - cron: "17 4 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

env:
  # The `rust-version` of Cargo.toml.
  RUSTUP_TOOLCHAIN: "1.100"

jobs:
  linux:
    name: Linux, every check
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
      - uses: actions/setup-dotnet@v6
        with:
          dotnet-version: 10.0.x
      - run: .ci/run

  other:
    name: ${{ matrix.os }}, the Rust crates
    strategy:
      fail-fast: false
      matrix:
        os: [windows-latest, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      # Tests compare texts with files of the repository, byte for byte.
      - run: git config --global core.autocrlf false
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # One after the other, because Microsoft's linker writes `rsl.pdb` for both `rsl.dll` and `rsl.exe`.
      - run: cargo build --locked --package rsl-ffi
      - run: cargo build --locked --package rsl-cli
      - run: cargo run --locked --bin rsl -- demo
      - if: runner.os == 'Windows'
        run: cargo test --locked --no-fail-fast --lib --test formats
      # The tests that open sockets use addresses all over 127.0.0.0/8, and macOS has only 127.0.0.1.
      - if: runner.os == 'macOS'
        run: |
          cargo test --locked --no-fail-fast --lib -p rsl-core-protocol -p rsl-core-storage -p rsl-core-node -p rsl-sim
          cargo test --locked -p rsl-core --test formats

  advisories:
    name: Advisories, licences and sources
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo install --locked cargo-deny@0.22.3
      - run: cargo deny --all-features check advisories
      - run: cargo deny check licenses bans sources
