#!/usr/bin/env bash
# Rollouts in networks of several shapes. Each machine has a containerd of its own, and all fetch a new image of three layers at the
# same moment: first directly from a member, and then with a stateless node on each machine as their mirror.
#
# Usage: benches/rollout-shapes.sh FLOTILLA [SHAPE...]      (needs root, containerd, curl, iproute2, iptables and jq)
set -euo pipefail

flotilla=$(realpath "${1:?name the program flotilla}")
shift
read -r -a shapes <<<"${*:-one equal office upstream slow-peer firewall lone}"
readonly HOSTS=24 UPSTREAM=99 LAYERS=3
# Time for the nodes to take their first sample of the peers, as they have long before a real rollout.
readonly SETTLE_SECONDS=6

# shellcheck source=benches/rollout/network.sh
source "$(dirname "${BASH_SOURCE[0]}")/rollout/network.sh"

# describe SHAPE: sets the variables below. The first `pullers` of the `machines` pull.
describe() {
    machines=8 pullers=8 machine_rate=200mbit registry_rate=800mbit layer_bytes=32000000
    case $1 in
    one) machines=1 pullers=1 machine_rate=40mbit registry_rate=120mbit layer_bytes=16000000 ;;
    equal) machines=24 pullers=24 machine_rate=40mbit registry_rate=120mbit layer_bytes=16000000 ;;
    office) machines=4 pullers=4 registry_rate=20mbit layer_bytes=16000000 ;;
    upstream) registry_rate=200mbit ;;
    slow-peer) pullers=7 ;;
    firewall) ;;
    lone) machines=24 pullers=1 ;;
    *)
        echo "rollout-shapes.sh: $1 is no shape" >&2
        exit 2
        ;;
    esac
}

# shape_network SHAPE
shape_network() {
    local host
    set_rate 0 "$registry_rate"
    for host in $(seq "$HOSTS"); do
        set_rate "$host" "$machine_rate"
        on "$host" iptables --flush
        [[ $1 != firewall ]] || on "$host" iptables --append INPUT --in-interface eth0 --protocol tcp --dport 5000 --jump DROP
    done
    [[ $1 != slow-peer ]] || set_rate "$machines" 20mbit
}

# descriptor TYPE FILE
descriptor() { echo "{\"mediaType\": \"application/vnd.oci.image.$1\", \"digest\": \"$(digest_of "$2")\", \"size\": $(stat --format %s "$2")}"; }

# push_image HOST: a new one, as app:v1.
push_image() {
    local file=$work/data/blob config layers=()
    echo '{"os": "linux", "architecture": "amd64"}' >"$file"
    push_blob "$1" "$file"
    config=$(descriptor config.v1+json "$file")

    for _ in $(seq "$LAYERS"); do
        head --bytes "$layer_bytes" /dev/urandom >"$file"
        push_blob "$1" "$file"
        layers+=("$(descriptor layer.v1.tar "$file")")
    done

    jq --null-input --argjson config "$config" '{schemaVersion: 2, config: $config, layers: $ARGS.positional}' --jsonargs "${layers[@]}" >"$file"
    ask "$1" --upload-file "$file" --header 'content-type: application/vnd.oci.image.manifest.v1+json' \
        "http://$(address_of "$1"):5000/v2/app/manifests/v1"
}

# start_containerd HOST
start_containerd() {
    local folder=$work/data/containerd-$1
    mkdir -p "$folder"
    cat >"$folder/config.toml" <<TOML
version = 2
root = "$folder/root"
state = "$folder/state"
disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
grpc.address = "$folder/socket"
TOML
    ip netns exec "$prefix-$1" containerd --config "$folder/config.toml" >"$folder/log" 2>&1 &
    servers+=($!)
    on "$1" ctr --address "$folder/socket" version >/dev/null
}

# roll_out SHAPE SERVER: sets `seconds` until the last machine has the image, and the `copies` that the registry has sent.
roll_out() {
    local host pull pulls=() began sent
    mkdir -p "$work/data/hosts/$REGISTRY"
    printf '[host."http://%s"]\n' "$2" >"$work/data/hosts/$REGISTRY/hosts.toml"

    if [[ $1 == upstream ]]; then
        start_registry "$UPSTREAM" "$flotilla"
        push_image "$UPSTREAM"
        start_registry 0 "$flotilla" "proxy: {remoteurl: 'http://$(address_of "$UPSTREAM"):5000', aliases: ['$REGISTRY']}"
    else
        start_registry 0 "$flotilla"
        push_image 0
    fi
    for host in $(seq "$pullers"); do start_containerd "$host"; done
    if [[ $2 != "$REGISTRY" ]]; then
        start_stateless_nodes "$flotilla" "$machines"
        sleep "$SETTLE_SECONDS"
    fi

    sent=$(bytes_from_registry)
    began=$EPOCHREALTIME
    for host in $(seq "$pullers"); do
        on "$host" ctr --address "$work/data/containerd-$host/socket" --timeout 600s content fetch --all-platforms \
            --hosts-dir "$work/data/hosts" "$REGISTRY/app:v1" >/dev/null &
        pulls+=($!)
    done
    for pull in "${pulls[@]}"; do wait "$pull"; done
    seconds=$(awk "BEGIN { print $EPOCHREALTIME - $began }")
    copies=$(awk "BEGIN { print ($(bytes_from_registry) - $sent) / $LAYERS / $layer_bytes }")

    stop_servers
    rm -rf "$work/data"
}

# The longest time until a node has sent the head of a response to a client, by the nodes' logs.
slowest_head() {
    local host
    for host in $(seq "$pullers"); do cat "$work/$host.log"; done |
        jq --slurp 'map(select(."http.path" // "" | startswith("/v2/app/")).micros) | max / 1e6'
}

for shape in "${shapes[@]}"; do describe "$shape"; done
for host in 0 $(seq "$HOSTS") "$UPSTREAM"; do add_host "$host" 100mbit; done

echo "| shape | direct (s) | copies | with nodes (s) | copies | slowest head (s) |"
echo "|---|---:|---:|---:|---:|---:|"
for shape in "${shapes[@]}"; do
    describe "$shape"
    shape_network "$shape"
    roll_out "$shape" "$REGISTRY"
    direct=("$seconds" "$copies")
    roll_out "$shape" 127.0.0.1:5000
    printf '| %s | %.1f | %.1f | %.1f | %.1f | %.1f |\n' "$shape" "${direct[@]}" "$seconds" "$copies" "$(slowest_head)"
done
