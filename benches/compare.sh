#!/usr/bin/env bash
# Compares our registry with Debian's docker-registry, each a single node on its own directory, in alternating runs.
#
#   benches/compare.sh [--cluster | --distant] [--features] [--tls | --http2] [--tokens] [--quick] [--check] [--rows REGEX] [--rounds N] [--out FILE]
#
# Prints a markdown table of medians, ratios (ours to theirs) and every round; writes JSON lines to --out.
# --check  fails if a limit is violated (benches/src/report.rs).    --quick  one short round.
# --cluster  three nodes of each side on MinIO (FLOTILLA_MINIO), without redirects. It has no limits.
# --distant  the same with MinIO 30 ms away, and RATE MB/s (default: 80) for each connection: cold reads and a rollout.
# --features  other rows, without limits: the cache, a model in chunks, and a collection; with --cluster, only the model.
# --tls  clients use TLS.    --http2  TLS and HTTP/2.    --tokens  each request has a token of a token server.
# Environment: BIN, a folder with the built binaries (default: build them with the profile dist);
# OURS and THEIRS, commands that take the path of a configuration file; TMPDIR, parent of the data directories;
# ACCESSLOG=off disables both access logs (default: on, as in production).
# Both get the same configuration file. Only one of the two runs at a time, on an empty directory in each round.
set -euo pipefail
cd "$(dirname "$0")/.."

rounds=5 seconds=4 warmup=0.5 pushes=24 check='' rows='.' out='' cluster='' distant='' features='' tls='' tokens='' client=()
while [ $# -gt 0 ]; do
  case $1 in
    --quick) rounds=1 seconds=1.5 warmup=0.3 pushes=8 ;;
    --cluster) cluster=yes rounds=3 ;;
    --distant) cluster=yes distant=yes rounds=3 ;;
    --features) features=yes ;;
    --tls) tls=yes ;;
    --http2) tls=yes client=(--http2) ;;
    --tokens) tokens=yes ;;
    --check) check=--check ;;
    --rows) rows=$2; shift ;;
    --rounds) rounds=$2; shift ;;
    --out) out=$2; shift ;;
    *) sed -n '2,14s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done

target=${BIN:-${CARGO_TARGET_DIR:-target}/dist}
[ -n "${BIN:-}" ] || cargo build --profile dist --locked --workspace --exclude flotilla-features >&2
ours=${OURS:-$target/flotilla serve}
theirs=${THEIRS:-docker-registry serve}
if ! command -v "${theirs%% *}" >/dev/null; then
  echo "compare.sh: ${theirs%% *} is not installed (Debian: apt-get install docker-registry); nothing compared" >&2
  exit 3
fi
if [ -n "$cluster" ] && [ ! -x "${FLOTILLA_MINIO:-}" ]; then
  echo "compare.sh: --cluster needs MinIO: set FLOTILLA_MINIO to its program; nothing compared" >&2
  exit 3
fi

work=$(mktemp -d "${TMPDIR:-/tmp}/flotilla-compare.XXXXXX")
out=${out:-$work/results.jsonl}
: >"$out"
pids=() store=''
stop() {
  local pid
  # A cluster would take seconds to stop softly, and its data is not needed.
  for pid in "${pids[@]}" $store; do
    kill -9 "$pid" 2>/dev/null || true
    wait "$pid" 2>/dev/null || true
  done
  pids=() store=''
}
cleanup() { stop; rm -rf "$work"; }
trap cleanup EXIT
trap 'exit 130' INT TERM

free_port() {
  local port
  while :; do
    port=$((30000 + RANDOM % 2700)) # above the ports of the tests, below those of outgoing connections
    # A server that got this port may not listen yet.
    [ ! -e "$work/data/port-$port" ] || continue
    (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null || break
  done
  touch "$work/data/port-$port"
  echo "$port"
}

# The regression threshold for large pushes depends on this.
if grep -qw sha_ni /proc/cpuinfo; then client+=(--label sha_extensions=yes); fi

disabled=false
[ "${ACCESSLOG:-on}" = on ] || disabled=true

# shellcheck source=benches/secure.sh
source benches/secure.sh
scheme=http tls_section='' auth_section=''
[ -z "$tls$tokens" ] || make_certificates "$work" 2>"$work/openssl.log" || { cat "$work/openssl.log" >&2; exit 3; }
if [ -n "$tls" ]; then
  scheme=https tls_section=", tls: {certificate: $work/server.pem, key: $work/server.key}"
  client+=(--ca "$work/ca.pem")
fi
if [ -n "$tokens" ]; then
  auth_section="auth: {token: {realm: 'http://127.0.0.1/unused', service: bench, issuer: bench, rootcertbundle: $work/ca.pem}}"
  client+=(--token "$(make_token "$work")")
fi

# serve SIDE COMMAND SECTIONS: starts a server; adds to pids and targets, and sets config.
serve() {
  local port
  port=$(free_port)
  config=$work/$port.yml
  cat >"$config" <<YAML
version: 0.1
log: {level: info, formatter: text, accesslog: {disabled: $disabled}}
http: {addr: "127.0.0.1:$port", secret: shared$tls_section}
$auth_section
$3
YAML
  # shellcheck disable=SC2086 # the command may include arguments
  AWS_EC2_METADATA_DISABLED=true env -u AWS_CA_BUNDLE $2 "$config" >>"$work/$1.log" 2>&1 &
  pids+=($!) targets+=(--url "$scheme://127.0.0.1:$port" --pid $!)
}

# start SIDE COMMAND: starts one server, or a store and three.
start() {
  local common='cache: {blobdescriptor: inmemory}, delete: {enabled: true}' peers=() peer sections endpoint no_redirects=true
  [ -z "${redirects:-}" ] || no_redirects=false
  targets=()
  mkdir -p "$work/data"
  [ -n "$cluster" ] || { serve "$1" "$2" "storage: {filesystem: {rootdirectory: $work/data}, $common}" && return; }
  store_port=$(free_port)
  MINIO_PROMETHEUS_AUTH_TYPE=public sh tests/lib/store.sh serve minio "$work/data/store" "$store_port" >"$work/store.log" 2>&1 &
  store=$!
  sh tests/lib/store.sh buckets "$store_port" 2>>"$work/store.log"
  endpoint=$store_port
  if [ -n "$distant" ]; then
    endpoint=$(free_port)
    "$target/flotilla-load" link --to "$store_port" --port "$endpoint" --rate "${RATE:-80}" >/dev/null &
    pids+=($!)
  fi
  for _ in 1 2 3; do peers+=("127.0.0.1:$(free_port)"); done
  for peer in "${peers[@]}"; do
    sections="storage: {$common, redirect: {disable: $no_redirects}, s3: {bucket: plain-1, rootdirectory: /registry, region: us-east-1,
  regionendpoint: 'http://127.0.0.1:$endpoint', forcepathstyle: true, accesskey: testkey, secretkey: testsecret123}}"
    [ "$1" = theirs ] || sections+="
cluster: {datadir: '$work/data/$peer', addr: '$peer', peers: '${peers[*]}', bootstrapexpect: 3}"
    serve "$1" "$2" "$sections"
  done
}

# Prints the requests that the store has got, and its CPU time in milliseconds.
store_figures() {
  curl -sf --noproxy '*' "http://127.0.0.1:$store_port/minio/metrics/v3/api/requests" |
    awk '/^minio_api_requests_total/ { sum += $NF } END { printf "%d | ", sum }'
  awk '{ print ($14 + $15) * 10 }' "/proc/$store/stat"
}

# once ROW ROUND SIDE COMMAND LOAD-ARGUMENTS...: measures one side. With `cold`, the first node only takes the pushes.
# `starter` names a function that takes the place of `start`. An empty `warmup` measures from the first operation on.
once() {
  local row=$1 round=$2 side=$3 command=$4
  shift 4
  "${starter:-start}" "$side" "$command" "$@"
  [ -z "${cold:-}" ] || targets[0]=--push-url
  [ -z "$warmup" ] && targets+=(--no-warmup) || targets+=(--warmup "$warmup")
  if ! "$target/flotilla-load" run "${targets[@]}" "${client[@]}" --wait 20 --timeout 600 --seconds "$seconds" \
    --label "row=$row" --label "round=$round" --label "side=$side" "$@" >>"$out"; then
    echo "compare.sh: '$row' failed on $side; end of its log:" >&2
    tail -n 20 "$work/$side.log" >&2
    exit 1
  fi
  [ -z "$cluster" ] || echo "| $row | $round | $side | $(tail -n 1 "$out" | jq .ops) | $(store_figures) |" >>"$work/store.md"
  stop
  # Delete the data before all of it is written back, then flush the rest, so that its writes do not disturb the next run.
  rm -rf "$work/data" "$work/$side.log"
  sync -f "$work"
}

# row NAME LOAD-ARGUMENTS...: runs all rounds; the order of the sides alternates.
row() {
  local name=$1 round
  shift
  [[ $name =~ $rows ]] || return 0
  for round in $(seq "$rounds"); do
    echo "compare.sh: $name, round $round of $rounds" >&2
    if [ $((round % 2)) = 1 ]; then
      once "$name" "$round" ours "$ours" "$@"
      once "$name" "$round" theirs "$theirs" "$@"
    else
      once "$name" "$round" theirs "$theirs" "$@"
      once "$name" "$round" ours "$ours" "$@"
    fi
  done
}

KiB=1024 MiB=$((1024 * 1024))
if [ -n "$features" ]; then
  # shellcheck source=benches/features.sh
  source benches/features.sh
  feature_rows
elif [ -n "$distant" ]; then
  seconds=600 warmup=''
  cold=yes row 'cold layer of 1 GiB' --scenario blob-get --size 1GiB --objects 1 --concurrency 1 --count 1
  # Few ranges in a large blob, so that they rarely meet in a part that a node has kept.
  cold=yes row 'cold range of 64 KiB' --scenario blob-range --size 1GiB --objects 1 --concurrency 1 --count 16
  row 'rollout' --scenario image-pull --layers 4 --size 8MiB --objects 1 --concurrency 200 --count 200
elif [ -n "$cluster" ]; then
  row 'manifest GET by tag' --scenario manifest-tag --concurrency 16
  row 'blob GET 4 KiB' --scenario blob-get --size $((4 * KiB)) --concurrency 16
  row 'blob GET 1 MiB' --scenario blob-get --size $MiB --concurrency 8
  warmup=2 row 'blob GET 64 MiB' --scenario blob-get --size $((64 * MiB)) --objects 2 --concurrency 2
  row 'image pull' --scenario image-pull --layers 6 --size $((256 * KiB)) --objects 8 --concurrency 8
  row 'push 1 KiB' --scenario push --size $KiB --concurrency 8
  seconds=60 row 'push 64 MiB' --scenario push --size $((64 * MiB)) --concurrency 2 --count $((pushes / 2))
  row 'image push' --scenario image-push --layers 6 --size $((256 * KiB)) --concurrency 4
fi
if [ -n "$cluster$features" ]; then
  "$target/flotilla-load" report "$out"
  [ -n "$cluster" ] || exit 0
  printf '\nThe store, including its start, the setup and the warm-up:\n\n'
  printf '| row | round | side | measured operations | requests | CPU (ms) |\n|---|---:|---|---:|---:|---:|\n'
  cat "$work/store.md"
  exit
fi
row 'manifest GET by tag' --scenario manifest-tag --concurrency 8
row 'manifest GET by digest' --scenario manifest-digest --concurrency 8
row 'blob GET 4 KiB' --scenario blob-get --size $((4 * KiB)) --concurrency 8
row 'blob GET 64 MiB' --scenario blob-get --size $((64 * MiB)) --objects 2 --concurrency 2
row 'push 4 KiB' --scenario push --size $((4 * KiB)) --concurrency 4
row 'push 1 MiB' --scenario push --size $MiB --concurrency 4 --count $((pushes * 40))
seconds=60 row 'push 64 MiB' --scenario push --size $((64 * MiB)) --concurrency 2 --count "$pushes"
row 'image push and pull' --scenario image --layers 10 --size $MiB --concurrency 2 --count $((pushes * 4))

"$target/flotilla-load" report $check "$out"
