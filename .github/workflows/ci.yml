name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-latest
    container:
      image: debian:bookworm
      # the suite starts a docker engine of its own
      options: --privileged
    timeout-minutes: 90
    env:
      CI: "true"
      HOME: /root
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends ca-certificates curl git gcc g++ make pkg-config
      - uses: actions/checkout@v4
      - name: the pinned toolchain
        run: |
          curl -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain none
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      - uses: mamba-org/setup-micromamba@v2
        with: {micromamba-binary-path: /usr/local/bin/micromamba, init-shell: none}
      - uses: actions/setup-node@v4
        with: {node-version: 20}
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cache/flotilla
          key: ${{ runner.os }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml', 'Cargo.toml', 'tests/lib/install.sh') }}
          restore-keys: ${{ runner.os }}-
      - name: tests/run.sh all
        run: bash .ci/run
  flotillactl:
    strategy:
      matrix:
        include:
          - {runner: macos-15, target: aarch64-apple-darwin}
          - {runner: macos-15, target: x86_64-apple-darwin}
          - {runner: windows-2025, target: x86_64-pc-windows-msvc}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    defaults:
      run: {shell: bash}
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
      - name: the pinned toolchain
        run: |
          rustup toolchain install
          rustup target add "$TARGET"
      - run: cargo clippy --locked -p flotilla-client --target "$TARGET" -- -D warnings
