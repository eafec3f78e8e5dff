#!/usr/bin/env bash
# Measures the cost of garbage collection.
#
#   benches/gc.sh [cost|load|theirs] [--quick] [--check] [--s3] [--dead N] [--live "N N ..."] [--pairs N] [--nodes N] [--rate N]
#
# cost    collects DEAD (2,000) unreferenced blobs beside 10,000 and beside 1,000,000 live ones: log entries, requests to the
#         store, CPU time, blobs per second. About nine minutes.
# load    latency of the same load with collection paused and at its default rate, in five pairs. Four minutes.
#         By default, one node gets 400 requests per second.
# theirs  compares with Debian's docker-registry and its `garbage-collect` on the same data. Four minutes.
#
# --check  fails if a limit is violated. cost: log entries and delete requests of the last row within 5 % of the first row, CPU
#          at most 1.6x, at most 0.01 entries and 0.01 delete requests per dead blob; on a directory, 6x the pushes' speed.
#          load: median p50 at most 1.5x, median p99 at most 5x (the goal is 2x) of the values without collection.
# --quick  cost: 2,000 and 20,000 live blobs, fewer rounds; load: three short pairs; looser time limits, for a busy machine.
# --s3     on a Garage started by this script (GARAGE names its binary), else on a directory. Not for load.
# Environment: BIN (target/dist), folder of flotilla and flotillactl; TOOLS (BIN), folder of seed and flotilla-load; TMPDIR.
#
# `seed` writes the live blobs through the state machine, and an object of zeros for each: a new leader looks for lost objects,
# and measurements begin after that. With --s3, a million objects take long; --live sets other sizes. The dead blobs of cost
# and theirs are pushed.
#
# `gc.rehash` is off, because it would find the seeded blobs damaged. The backup is off, because its window follows
# `gc.deletedelay`: with the short delays here, it would write a snapshot of all metadata every few seconds.
set -euo pipefail
cd "$(dirname "$0")/.."

what=cost quick='' check='' s3='' dead=2000 lives='' pairs=5 nodes=1 rate=400
while [ $# -gt 0 ]; do
  case $1 in
    cost | load | theirs) what=$1 ;;
    --quick) quick=1 pairs=3 ;;
    --check) check=1 ;;
    --s3) s3=1 ;;
    --dead) dead=$2; shift ;;
    --live) lives=$2; shift ;;
    --pairs) pairs=$2; shift ;;
    --rate) rate=$2; shift ;;
    --nodes) nodes=$2; shift ;;
    *) sed -n '2,24s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  esac
  shift
done

[ -n "${BIN:-}" ] || cargo build --profile dist --locked --workspace --exclude flotilla-features >&2
bin=${BIN:-${CARGO_TARGET_DIR:-target}/dist}
tools=${TOOLS:-$bin}
for tool in jq curl python3; do
  command -v $tool >/dev/null || { echo "gc.sh: $tool is not installed; nothing measured" >&2; exit 3; }
done

work=$(mktemp -d "${TMPDIR:-/tmp}/flotilla-gc.XXXXXX")
pid='' pusher=''
# The nodes besides the first.
other_pids=() other_ops=() other_urls=()
stop() {
  local other
  for other in "${other_pids[@]}"; do
    kill -9 "$other" 2>/dev/null || true
    wait "$other" 2>/dev/null || true
  done
  other_pids=()

  [ -n "$pid" ] || return 0
  kill "$pid" 2>/dev/null || true
  wait "$pid" 2>/dev/null || true
  pid=''
}
cleanup() {
  [ -z "$pusher" ] || kill "$pusher" 2>/dev/null || true
  stop
  [ -z "$s3" ] || sh tests/lib/garage.sh stop "$work/garage"
  rm -rf "$work"
}
trap cleanup EXIT
trap 'exit 130' INT TERM
[ -z "$s3" ] || eval "$(sh tests/lib/garage.sh start "$work/garage")"

fail() { echo "gc.sh: $*" >&2; exit 1; }
say() { echo "gc.sh: $*" >&2; }
now() { date +%s%N; }

free_port() {
  local port
  while :; do
    port=$((30000 + RANDOM % 2700)) # above the ports of the tests, below those of outgoing connections
    (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null || break
  done
  echo "$port"
}

# More objects than any run has live blobs.
ALL_OBJECTS=1000000000

# found NAME GC-SECTION SEED-ARGUMENTS...: starts a node with its own, seeded data directory; sets url, ops, data and pid.
found() {
  local name=$1 gc=$2 port cluster
  shift 2
  port=$(free_port) cluster=$(free_port)
  url=http://127.0.0.1:$port
  ops=127.0.0.1:$(free_port)
  data=$work/$name
  mkdir -p "$data"
  {
    cat <<YAML
version: 0.1
log: {level: info, formatter: json}
http: {addr: "127.0.0.1:$port", debug: {addr: "$ops"}}
cluster: {name: bench, datadir: $data/node, addr: "127.0.0.1:$cluster", advertise: "127.0.0.1:$cluster", peers: ["127.0.0.1:$cluster"], bootstrapexpect: 1}
gc: {scrub: 1, recount: off, rehash: off, $gc}
backup: {enabled: false}
YAML
    if [ -n "$s3" ]; then
      cat <<YAML
storage:
  s3: {bucket: $FLOTILLA_TEST_S3_BUCKET, region: garage, regionendpoint: "$FLOTILLA_TEST_S3_ENDPOINT", accesskey: $AWS_ACCESS_KEY_ID, secretkey: $AWS_SECRET_ACCESS_KEY, rootdirectory: /$name}
  delete: {enabled: true}
YAML
    else
      printf 'storage:\n  filesystem: {rootdirectory: %s}\n  delete: {enabled: true}\n' "$data/store"
    fi
  } >"$work/node.yml"
  start
  stop
  "$tools/seed" metadata --config "$work/node.yml" --objects "$ALL_OBJECTS" "$@" >&2
  if [ "$nodes" != 1 ]; then
    # The seeded blobs are not in the log. After a recovery, a new node gets a snapshot instead.
    "$bin/flotilla" recover --accept-loss --ignore-archive "$work/node.yml" >/dev/null
  fi
  start
  await_store_comparison
}

# Waits until the leader has looked for lost objects, which lists the whole store.
await_store_comparison() {
  local deadline=$((SECONDS + 1800))
  until [ "$(metric 'flotilla_workers_passes_total.worker="store_comparison",result="ok"')" != 0 ]; do
    [ "$SECONDS" -lt "$deadline" ] || fail 'the leader has not compared the store within 30 minutes'
    sleep 0.2
  done
}

start() {
  "$bin/flotilla" serve "$work/node.yml" >>"$work/node.log" 2>&1 &
  pid=$!
  local tries=0
  until curl -fs "http://$ops/readyz" >/dev/null; do
    tries=$((tries + 1))
    if [ $tries -gt 1200 ] || ! kill -0 "$pid" 2>/dev/null; then tail -n 20 "$work/node.log" >&2; exit 1; fi
    sleep 0.1
  done
}

# add_node NAME: starts one more node, and waits until it has joined the first.
add_node() {
  local public debug cluster
  public=127.0.0.1:$(free_port)
  debug=127.0.0.1:$(free_port)
  cluster=127.0.0.1:$(free_port)

  REGISTRY_HTTP_ADDR=$public REGISTRY_HTTP_DEBUG_ADDR=$debug REGISTRY_CLUSTER_DATADIR=$data/$1 \
    REGISTRY_CLUSTER_ADDR=$cluster REGISTRY_CLUSTER_ADVERTISE=$cluster \
    "$bin/flotilla" serve "$work/node.yml" >>"$work/$1.log" 2>&1 &
  other_pids+=($!)
  other_ops+=("http://$debug/metrics")
  other_urls+=(--url "http://$public")

  curl -fs --retry 60 --retry-delay 1 --retry-connrefused "http://$debug/readyz" >/dev/null ||
    fail "$1 has not joined: $(tail -n 20 "$work/$1.log")"
}

# gone: stops the node and deletes its data; fails if the scrub found missing objects.
gone() {
  [ "$(metric flotilla_gc_objects_missing_total)" = 0 ] || fail 'objects of live blobs are missing'
  stop
  rm -rf "$data" "$work/node.log"
}

flotillactl() { "$bin/flotillactl" "$@" --data "$data/node" >/dev/null; }
voters() { "$bin/flotillactl" status --json --data "$data/node" | jq '[.members[] | select(.voter)] | length'; }
due() { "$bin/flotillactl" gc status --json --data "$data/node" | jq '.queues[] | select(.name == "links") | .due'; }

# metric REGEX: prints the sum of the matching series of all nodes.
metric() { curl -fs "http://$ops/metrics" "${other_ops[@]}" | awk -v re="^$1" '$1 ~ re {sum += $NF} END {printf "%.0f", sum}'; }
deleted() { metric flotilla_gc_objects_deleted_total; }

# figures: prints ENTRIES DELETES LISTS OTHERS CPU-MS since the node started. ENTRIES leaves out clock ticks and swept hours.
figures() {
  curl -fs "http://$ops/metrics" | awk -v cpu="$(cpu_ms)" '
    /^flotilla_raft_batch_operations_count/ {entries += $NF}
    /^flotilla_gc_hours_swept_total/ {entries -= $NF}
    /^flotilla_blobstore_(operation_seconds_count|retries_total)/ {
      if (/operation="delete"/) deletes += $NF; else if (/operation="list"/) lists += $NF; else others += $NF }
    END {printf "%d %d %d %d %.1f\n", entries, deletes, lists, others, cpu}'
}
# CPU clock of the process with a resolution of nanoseconds; /proc counts in ticks of 10 ms.
cpu_ms() { python3 -c 'import sys, time; print(time.clock_gettime((~int(sys.argv[1]) << 3) | 2) * 1000)' "$pid"; }

# less A B: prints B - A, field by field.
less() { paste <(tr ' ' '\n' <<<"$1") <(tr ' ' '\n' <<<"$2") | awk '{printf "%s%.7g", sep, $2 - $1; sep = " "}'; }
median() { sort -n | awk '{row[NR] = $1} END {print (row[int((NR + 1) / 2)] + row[int(NR / 2) + 1]) / 2}'; }

# Delays short enough for a benchmark; the clock ticks every half second.
short='unsafedelays: true, grace: 12s, promise: 10s, deletedelay: 100ms, sweepdelay: 30s, rate: 100000, breaker: off'

# backlog LOOK: pauses collection, pushes DEAD unreferenced blobs and waits until all of them are due. Sets idle to the cost of
# the paused node in idle_ms, polled every LOOK seconds.
backlog() {
  local before began
  flotillactl gc pause 'a bench'
  # Each of the 8 loops pushes one more blob to warm up.
  "$tools/flotilla-load" run --scenario push --url "$url" --size 4096 --concurrency 8 --count $((dead - 8)) --seconds 300 --warmup 0 \
    >"$work/push.json"
  before=$(figures) began=$(now)
  while [ $(($(now) - began)) -lt 15000000000 ]; do deleted >/dev/null; sleep "$1"; done
  idle_ms=$((($(now) - began) / 1000000))
  idle=$(less "$before" "$(figures)")
  until [ "$(due)" -ge "$dead" ]; do sleep 0.2; done
  [ "$(due)" = "$dead" ] || fail "$(due) blobs are due, not $dead"
}

# collect LOOK: resumes collection, polls every LOOK seconds and returns when the last object is deleted. Sets took, the time
# since the resume, and deleting, the time since the first delete request began, both in ms. Both may be too long by one poll, but
# never too short.
collect() {
  local began count before=0 first='' looked at
  count=$(deleted)
  began=$(now)
  looked=$began
  flotillactl gc resume
  while :; do
    before=$looked looked=$(now)
    at=$(($(deleted) - count))
    if [ -z "$first" ] && [ "$at" -gt 0 ]; then
      first=$((before - $(delete_ns)))
    fi
    [ "$at" -lt "$dead" ] || break
    [ $((looked - began)) -lt 120000000000 ] || fail "only $at of $dead objects were deleted within two minutes"
    sleep "$1"
  done
  looked=$(now)
  took=$(((looked - began) / 1000000)) deleting=$(((looked - first) / 1000000))
}
# Total duration of the delete requests since delete_base was set.
delete_ns() {
  local sum
  sum=$(curl -fs "http://$ops/metrics" | awk '/^flotilla_blobstore_operation_seconds_sum\{operation="delete"/ {sum += $NF} END {printf "%.0f", sum * 1e9}')
  echo $((sum - delete_base))
}

source benches/gc/"$what".sh
