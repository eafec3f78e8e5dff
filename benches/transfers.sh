#!/usr/bin/env bash
# Times the transfers of one large layer, and of many small images, over links that limit each connection.
#
#   benches/transfers.sh [MIB...]        the sizes of the layer; by default 128 1024 10240
#
# Prints a Markdown table with the seconds of Flotilla and of its peer, which is registry:2 or crane. The last column has the seconds
# that the link needs over eight connections.
# It needs curl, openssl, jq, MinIO, docker-registry and crane (`tests/run.sh real install`), and four times the layer in TMPDIR.
# Environment: BIN, a folder with the built binaries (default: build them with the profile dist); ROWS, a regular expression for
# the rows to measure; SIDES (flotilla peer).
set -euo pipefail
cd "$(dirname "$0")/.."

[ -n "${BIN:-}" ] || cargo build --profile dist --locked --workspace --exclude flotilla-features >&2
bin=${BIN:-${CARGO_TARGET_DIR:-target}/dist}
read -r -a sizes <<<"${*:-128 1024 10240}"
read -r -a sides <<<"${SIDES:-flotilla peer}"
# shellcheck source=/dev/null # only for the paths at which the tests install their programs
eval "$(source tests/lib/install.sh && declare -p FLOTILLA_MINIO FLOTILLA_CLIENTS)"
export FLOTILLA_MINIO AWS_EC2_METADATA_DISABLED=true no_proxy='*'
unset AWS_CA_BUNDLE

readonly MANIFEST=application/vnd.oci.image.manifest.v1+json
work=$(mktemp -d "${TMPDIR:-/tmp}/flotilla-transfers.XXXXXX")
data=$work/data
export DOCKER_CONFIG=$work
pids=()
next_port=$RANDOM

# Stops all servers, and deletes their data.
reset() {
    local pid
    for pid in "${pids[@]}"; do
        kill -9 "$pid" 2>/dev/null || true
        wait "$pid" 2>/dev/null || true
    done
    pids=()
    rm -rf "$data"
    mkdir "$data"
}
trap 'reset; rm -rf "$work"' EXIT
trap 'exit 130' INT TERM

# Sets `port` to a free one, above those of the tests and below those of outgoing connections.
choose_port() {
    while port=$((30000 + next_port++ % 2700)) && (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do :; done
}

request() { curl --fail --silent --show-error "$@"; }

# await SECONDS COMMAND...: repeats the command until it succeeds.
await() {
    local deadline=$((SECONDS + $1))
    until "${@:2}" &>/dev/null; do
        if ((SECONDS > deadline)); then
            echo "transfers.sh: gave up on: ${*:2}" >&2
            tail --lines 5 "$data"/*.log >&2
            exit 1
        fi
        sleep 0.05
    done
}

# serve SIDE SECTIONS: starts a registry, and sets `port`, and `node` to the data directory of a Flotilla.
serve() {
    local program=docker-registry sections=$2
    if [[ $1 == flotilla ]]; then
        choose_port
        program=$bin/flotilla node=$data/node-$port
        sections+=$'\n'"cluster: {datadir: $node, addr: '127.0.0.1:$port'}"
    fi
    choose_port
    printf 'version: 0.1\nhttp: {addr: "127.0.0.1:%s"}\n%s\n' "$port" "$sections" >"$data/$port.yml"
    "$program" serve "$data/$port.yml" &>"$data/$port.log" &
    pids+=($!)
    await 20 request "127.0.0.1:$port/v2/"
}

directory() { echo "storage: {filesystem: {rootdirectory: $(mktemp -d -p "$data")}}"; }

# link MILLISECONDS MB/S: puts a link in front of `port`, and sets `port` to its near end.
link() {
    local far=$port
    choose_port
    "$bin/flotilla-load" link --to "$far" --port "$port" --rtt "$1" --rate "$2" >/dev/null &
    pids+=($!)
    await 20 curl "127.0.0.1:$port"
}

# serve_on_far_bucket SIDE [SECTIONS]
serve_on_far_bucket() {
    choose_port
    sh tests/lib/store.sh serve minio "$data/bucket" "$port" &>"$data/bucket.log" &
    pids+=($!)
    sh tests/lib/store.sh buckets "$port" 2>>"$data/bucket.log"
    link 25 80
    serve "$1" "storage: {s3: {bucket: plain-1, rootdirectory: /registry, region: us-east-1, forcepathstyle: true,
  regionendpoint: 'http://127.0.0.1:$port', accesskey: testkey, secretkey: testsecret123}}
${2:-}"
}

ctl() { "$bin/flotillactl" "$@" --data "$node"; }
digest_of() { openssl dgst -sha256 -r "$1" | sed 's/^/sha256:/; s/ .*//'; }
noise() { head --bytes "$1" <(openssl enc -aes-128-ctr -K 00 -iv 00 </dev/zero 2>/dev/null); }

# push_file PORT FILE DIGEST
push_file() {
    local location
    location=$(request --request POST --output /dev/null --write-out '%header{location}' "127.0.0.1:$1/v2/app/blobs/uploads/")
    request --upload-file "$2" --header Expect: "127.0.0.1:$1/v2/${location#*/v2/}&digest=$3"
}

# push_model PORT: pushes the layer as the image app:v1.
push_model() {
    push_file "$1" "$work/layer" "$digest"
    push_file "$1" "$work/config" "$config"
    jq --null-input --arg kind $MANIFEST --arg config "$config" --arg layer "$digest" --argjson size $((size << 20)) '{
        schemaVersion: 2, mediaType: $kind,
        config: {mediaType: "application/vnd.oci.image.config.v1+json", digest: $config, size: 2},
        layers: [{mediaType: "application/vnd.oci.image.layer.v1.tar", digest: $layer, size: $size}]}' |
        request --upload-file - --header "Content-Type: $MANIFEST" "127.0.0.1:$1/v2/app/manifests/v1"
}

# push_images PORT IMAGES REPOSITORIES: pushes images of four blobs of 2 kB to a Flotilla, in the repositories app0, app1 and so on.
push_images() {
    local folder=$data/images step
    mkdir "$folder"
    noise $(($2 * 8000)) | split --bytes 2000 --suffix-length 4 - "$folder/blob-"
    sha256sum "$folder"/blob-* | awk -v base="127.0.0.1:$1/v2/app" -v repositories="$3" -v folder="$folder" -v kind=$MANIFEST '
        function add(list, method, url, file) {
            if (entries[list]++) print "next" > (folder "/" list)
            printf "fail\nrequest %s\nheader Content-Type:%s\nurl %s\ndata-binary @%s\n", method, kind, url, file > (folder "/" list)
        }
        {
            image = int((NR - 1) / 4)
            repository = base (image % repositories)
            add("blobs", "POST", repository "/blobs/uploads/?digest=sha256:" $1, $2)
            parts[NR % 4] = "{\"mediaType\":\"application/octet-stream\",\"size\":2000,\"digest\":\"sha256:" $1 "\"}"
        }
        NR % 4 == 0 {
            file = folder "/manifest-" image
            printf "{\"schemaVersion\":2,\"mediaType\":\"%s\",\"config\":%s,\"layers\":[%s,%s,%s]}", kind, parts[0], parts[1], parts[2], parts[3] > file
            close(file)
            add("manifests", "PUT", repository "/manifests/v" image, file)
        }'
    for step in blobs manifests; do curl --no-progress-meter --fail-early --parallel --config "$folder/$step"; done
}

# Runs a command, and sets `seconds` to its time. Earlier writes do not count.
timed() {
    sync -f "$work"
    local began=$EPOCHREALTIME
    "$@" >/dev/null
    seconds=$(awk "BEGIN { printf \"%.1f\", $EPOCHREALTIME - $began }")
}

pull_layer() { [[ $(request --location --output /dev/null --write-out '%{size_download}' "127.0.0.1:$1/v2/app/blobs/$digest") == $((size << 20)) ]]; }
has_tags() { [[ $(request "127.0.0.1:$1/v2/{$2}/tags/list" | jq --slurp '[.[].tags[]] | length') == "$3" ]]; }
is_idle() { ctl replication status | grep --quiet 'up to date'; }

# serve_with_paused_rule to|from: starts a Flotilla with a rule for one that is 100 ms away. Sets `near` and `far` to their ports.
serve_with_paused_rule() {
    serve flotilla "$(directory)"
    far=$port
    link 100 20
    serve flotilla "$(directory)
replication: {rules: [{name: far, $1: 'http://127.0.0.1:$port', repositories: ['app*']}]}"
    near=$port
    await 20 is_idle
    ctl replication pause far >/dev/null
    sleep 1 # the rule follows the order at its next step, and shows no sign of that
}

# replicate PORT REPOSITORIES TAGS: lets the rule run until that registry has so many tags.
replicate() {
    ctl replication resume far
    ctl replication run far
    await 900 has_tags "$@"
}

# Each of these functions measures one row. It gets the side, and leaves `seconds` alone if that side cannot do the job.

push_to_bucket() {
    serve_on_far_bucket "$1"
    timed push_file "$port" "$work/layer" "$digest"
}

cold_pull() {
    serve_on_far_bucket "$1"
    push_model "$port"
    timed pull_layer "$port"
}

cold_cache() {
    serve flotilla "$(directory)"
    push_model "$port"
    link 50 40
    serve "$1" "$(directory)
proxy: {remoteurl: 'http://127.0.0.1:$port'}"
    timed pull_layer "$port"
}

second_store() {
    [[ $1 == flotilla ]] || return 0
    serve_on_far_bucket flotilla "backup: {store: {filesystem: {rootdirectory: $(mktemp -d -p "$data")}}}"
    ctl store status --wait >/dev/null
    push_model "$port"
    timed ctl store status --wait
}

replication_to() {
    [[ $1 == flotilla ]] || return 0
    serve_with_paused_rule to
    push_model "$near"
    timed replicate "$far" app 1
}

# The peer is crane, which copies over the same link.
replication_from() {
    serve_with_paused_rule from
    push_model "$far"
    if [[ $1 == flotilla ]]; then
        timed replicate "$near" app 1
    else
        port=$far && link 100 20
        timed "$FLOTILLA_CLIENTS/crane" copy "127.0.0.1:$port/app:v1" "127.0.0.1:$near/app:v1" 2>/dev/null
    fi
}

replication_of_images() {
    [[ $1 == flotilla ]] || return 0
    serve_with_paused_rule to
    push_images "$near" 1000 50
    timed replicate "$far" "$(seq --separator , --format app%.0f 0 49)" 1000
}

# Starts two registries, of which `far` is 50 ms away. `near` and `source` are the ports without a link; `source` has 30 images.
serve_thirty_images() {
    serve flotilla "$(directory)"
    near=$port
    serve flotilla "$(directory)"
    source=$port
    push_images "$source" 30 1
    link 50 80
    far=$port
}

copy_of_images() {
    serve_thirty_images
    if [[ $1 == flotilla ]]; then
        timed "$bin/flotillactl" copy --all-tags "http://127.0.0.1:$far/app0" "http://127.0.0.1:$near/app0"
    else
        timed "$FLOTILLA_CLIENTS/crane" copy --all-tags "127.0.0.1:$far/app0" "127.0.0.1:$near/app0" 2>/dev/null
    fi
}

export_of_images() {
    [[ $1 == flotilla ]] || return 0
    serve_thirty_images
    timed "$bin/flotillactl" export --all-tags "http://127.0.0.1:$far/app0" -o "$data/all.tar"
}

import_of_images() {
    [[ $1 == flotilla ]] || return 0
    serve_thirty_images
    "$bin/flotillactl" export --all-tags "http://127.0.0.1:$source/app0" -o "$data/all.tar" >/dev/null
    port=$near && link 50 80
    timed "$bin/flotillactl" import "$data/all.tar" "http://127.0.0.1:$port"
}

verification() {
    [[ $1 == flotilla ]] || return 0
    serve_on_far_bucket flotilla
    push_images "$port" 2500 1
    timed ctl verify
}

# row NAME FUNCTION [MB/S]: measures both sides, and prints their row.
row() {
    [[ $1 =~ ${ROWS:-.} ]] || return 0
    local side limit=''
    local -A times=()
    for side in "${sides[@]}"; do
        reset
        seconds=''
        "$2" "$side"
        times[$side]=$seconds
    done
    [[ -z ${3:-} ]] || limit=$(awk "BEGIN { printf \"%.1f\", $size * 1.048576 / $3 / 8 }")
    echo "| $1 | ${times[flotilla]:-} | ${times[peer]:-} | $limit |"
}

printf '{}' >"$work/config"
config=$(digest_of "$work/config")
echo '| Transfer | Flotilla (s) | Peer (s) | Link (s) |'
echo '|---|---:|---:|---:|'
for size in "${sizes[@]}"; do
    noise $((size << 20)) >"$work/layer"
    digest=$(digest_of "$work/layer")
    row "push to a far bucket, $size MiB" push_to_bucket 80
    row "cold pull, $size MiB" cold_pull 80
    row "cold pull-through cache, $size MiB" cold_cache 40
    row "replication to a far site, $size MiB" replication_to 20
    row "replication from a far site, $size MiB" replication_from 20
    row "copy to the second store, $size MiB" second_store 80
done
row 'replication of 1,000 small images' replication_of_images
row 'copy of 30 images' copy_of_images
row 'export of 30 images' export_of_images
row 'import of 30 images' import_of_images
row 'verify of 10,000 blobs' verification
