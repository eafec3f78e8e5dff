#!/usr/bin/env bash
# Compares the first release build of the server at a commit with that of HEAD: its time and the size of the program.
#
#   benches/build.sh COMMIT [FOLDER]
#
# Both builds run at the same time, with one job each, so a change in the speed of the machine concerns both. Neither has debug
# information. The programs stay in FOLDER, if it is given: COMMIT/target/release/flotilla and HEAD/target/release/flotilla.
set -euo pipefail
cd "$(dirname "$0")/.."
[ $# -ge 1 ] || { sed -n '2,7s/^# \{0,1\}//p' "$0" >&2; exit 2; }
work=${2:-$(mktemp -d)}
[ $# -ge 2 ] || trap 'rm -rf "$work"' EXIT

# build COMMIT
build() {
  local TIMEFORMAT="$1: %0R s, of which %0U s in the compilers and %0S s in the kernel"
  mkdir -p "$work/$1"
  git archive "$1" | tar -x -C "$work/$1"
  cd "$work/$1"
  cargo fetch --locked --quiet
  time CARGO_TARGET_DIR=target CARGO_PROFILE_RELEASE_DEBUG=0 cargo build --locked --quiet --release --jobs 1
  echo "$1: $(wc -c <target/release/flotilla) bytes"
}

build "$1" &
old=$!
build HEAD &
wait "$old" && wait $!
