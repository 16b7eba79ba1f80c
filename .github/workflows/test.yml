# .ci/run is in daily use, but this workflow has not run on GitHub yet.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The tests need root on Debian, with mounts and namespaces of their own.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: rustup component add clippy rustfmt
      - run: .ci/run
      - run: cargo xtask test rustdoc

  nightly:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-latest
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v4
      - run: cargo xtask test book deny
      - run: target/lab/cache/cargo/bin/cargo-deny --workspace check advisories
