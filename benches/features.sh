# shellcheck shell=bash disable=SC2034,SC2154 # part of compare.sh, and shares its variables
# The rows of `compare.sh --features`: the pull-through cache, a model in chunks, and pulls beside a collection.

# Number of unreferenced blobs. Both sides need longer for them than the measurement takes.
DEAD_BLOBS=60000

# start_cache SIDE COMMAND: starts a cache. Its upstream is a node of ours, 30 ms away, which sends RATE MB/s.
start_cache() {
  local upstream link
  mkdir -p "$work/data"
  targets=()
  tls_section='' auth_section='' scheme=http serve upstream "$ours" "storage: {filesystem: {rootdirectory: $work/data/upstream}}"
  upstream=${targets[1]} # the value of --url

  link=$(free_port)
  "$target/flotilla-load" link --to "${upstream##*:}" --port "$link" --rate "${RATE:-80}" >/dev/null &
  pids+=($!)
  # registry:2 does not start without its upstream.
  curl -fs --noproxy '*' --retry 20 --retry-delay 1 --retry-all-errors "http://127.0.0.1:$link/v2/" >/dev/null

  targets=(--push-url "$upstream")
  serve "$1" "$2" "storage: {filesystem: {rootdirectory: $work/data/cache}}
proxy: {remoteurl: 'http://127.0.0.1:$link'}"
}

# start_collection SIDE COMMAND LOAD-ARGUMENTS...: starts a server, and the collection of its unreferenced blobs.
start_collection() {
  local sections="storage: {filesystem: {rootdirectory: $work/data/store}, cache: {blobdescriptor: inmemory}, delete: {enabled: true}}"
  mkdir -p "$work/data"
  targets=()

  if [ "$1" = theirs ]; then
    "$target/seed" layout --root "$work/data/store" --live 1000 --dead $DEAD_BLOBS >/dev/null
    serve "$1" "$2" "$sections"
    # Its collector could delete a new image. With its fixed seed, the load later pushes only these again.
    run_once "${@:3}"
    sync -f "$work"
    "${2%% *}" garbage-collect "$config" >>"$work/theirs.log" 2>&1 &
    pids+=($!)
    targets+=(--pid $!)
    return
  fi

  # gc.sh has the reasons for these settings.
  sections+="
cluster: {datadir: $work/data/node}
gc: {unsafedelays: true, deletedelay: 1s, breaker: off, rehash: off}
backup: {enabled: false}"
  serve "$1" "$2" "$sections"
  run_once "${@:3}"
  kill "${pids[0]}"
  wait "${pids[0]}"
  pids=()
  targets=()

  "$target/seed" metadata --config "$config" --live 1000 --dead $DEAD_BLOBS >/dev/null
  serve "$1" "$2" "$sections"
  run_once "${@:3}"
  sync -f "$work"
  # `seed` leaves collection paused.
  "$target/flotillactl" gc resume --data "$work/data/node" >/dev/null
}

# run_once LOAD-ARGUMENTS...: waits for the server, and pushes what the load reads.
run_once() { "$target/flotilla-load" run "${targets[@]}" "${client[@]}" --wait 20 --no-warmup --count 1 "$@" >/dev/null; }

feature_rows() {
  local model=(--size 256MiB --chunk 64MiB --objects 1 --concurrency 1)
  local one_layer=(--size 512MiB --concurrency 1 --count 1)
  local seconds=600

  if [ -n "$cluster" ]; then
    warmup='' row 'push a model' --scenario push "${model[@]}" --count 1
    # Our nodes merge the chunks during the warm-up.
    redirects=yes warmup=20 row 'GET a model by redirect' --scenario blob-get "${model[@]}" --count 8
    return
  fi

  warmup='' row 'push a model' --scenario push "${model[@]}" --count 2
  warmup='' row 'push 512 MiB' --scenario push "${one_layer[@]}"
  starter=start_cache warmup='' row '512 MiB through the cache' --scenario image-pull --layers 1 --objects 1 "${one_layer[@]}"
  starter=start_collection warmup=6 seconds=10 row 'manifest GET beside a collection' \
    --scenario manifest-tag --objects 2 --layers 1 --rate 200 --seed 1
}
