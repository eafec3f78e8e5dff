name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  # deploy/package.sh writes these into the packages and the chart.
  REPOSITORY_URL: ${{ github.server_url }}/${{ github.repository }}
  MAINTAINER: ${{ github.repository_owner }} <${{ github.repository_owner }}@users.noreply.github.com>
jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Its C library is the oldest that the programs run with.
    container: rust:1.95.0-bookworm
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends apache2-utils busybox netcat-openbsd
      - uses: actions/checkout@v4
      - name: the tag names the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: FLOTILLA_COMMIT=$(echo "$GITHUB_SHA" | cut -c1-7) bash deploy/package.sh dist
      - uses: actions/upload-artifact@v4
        with: {name: "${{ matrix.runner }}", path: dist}
  flotillactl:
    strategy:
      matrix:
        include:
          - {runner: macos-15, target: aarch64-apple-darwin, system: macos-arm64}
          - {runner: macos-15, target: x86_64-apple-darwin, system: macos-amd64}
          - {runner: windows-2025, target: x86_64-pc-windows-msvc, system: windows-amd64}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    defaults:
      run: {shell: bash}
    env:
      TARGET: ${{ matrix.target }}
      SYSTEM: ${{ matrix.system }}
      # So that the program needs no Visual C++ runtime.
      CARGO_TARGET_X86_64_PC_WINDOWS_MSVC_RUSTFLAGS: -C target-feature=+crt-static
      CARGO_PROFILE_DIST_STRIP: symbols
    steps:
      - uses: actions/checkout@v4
      - name: the pinned toolchain
        run: |
          rustup toolchain install
          rustup target add "$TARGET"
      - run: FLOTILLA_COMMIT=${GITHUB_SHA:0:7} cargo build --locked --profile dist -p flotilla-client --target "$TARGET"
      - name: the program starts
        # The runner has another architecture.
        if: matrix.system != 'macos-amd64'
        run: ./target/"$TARGET"/dist/flotillactl --help
      - name: the archive
        run: |
          name=flotillactl-${GITHUB_REF_NAME#v}-$SYSTEM
          mkdir dist "$name"
          cp LICENSE "$name"
          if [ "$RUNNER_OS" = Windows ]; then
            cp "target/$TARGET/dist/flotillactl.exe" "$name"
            7z a "dist/$name.zip" "$name"
          else
            cp "target/$TARGET/dist/flotillactl" "$name"
            tar -czf "dist/$name.tar.gz" "$name"
          fi
      - uses: actions/upload-artifact@v4
        with: {name: "${{ matrix.system }}", path: dist}
  publish:
    needs: [package, flotillactl]
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write}
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {path: dist, merge-multiple: true}
      - name: the image name, which must be lowercase
        run: echo "IMAGE_REPOSITORY=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
      - name: the image for both architectures
        run: |
          version=${GITHUB_REF_NAME#v}
          echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          for arch in amd64 arm64; do
            docker load --input "dist/flotilla-$version-image-$arch.tar"
            docker tag "flotilla:$version" "$IMAGE_REPOSITORY:$version-$arch"
            docker push "$IMAGE_REPOSITORY:$version-$arch"
          done
          docker buildx imagetools create --tag "$IMAGE_REPOSITORY:$version" "$IMAGE_REPOSITORY:$version"-{amd64,arm64}
      - run: bash deploy/package.sh dist chart
      - run: cd dist && sha256sum flotilla* >SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." dist/*
