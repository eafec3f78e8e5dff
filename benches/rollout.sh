#!/usr/bin/env bash
# A rollout: all machines pull one new layer at the same moment. Prints the time until the last one has it, and the copies that the
# registry has sent, for registry:2, for a member of Flotilla, and for that member with a stateless node on each machine.
#
# Usage: benches/rollout.sh FLOTILLA [MACHINES...]      (needs root, curl, iproute2 and docker-registry)
# With PLOT=FILE.svg, gnuplot also draws the times.
#
# Machines are network namespaces with 40 Mbit/s in both directions, and the registry has 120 Mbit/s. Nothing leaves them.
set -euo pipefail

flotilla=$(realpath "${1:?name the program flotilla}")
shift
read -r -a counts <<<"${*:-1 4 8 16 24}"
read -r -a setups <<<"${SETUPS:-registry:2 member stateless}"
readonly LAYER_BYTES=32000000 MACHINE_RATE=40mbit REGISTRY_RATE=120mbit
# Host 0 is the registry.
readonly REGISTRY=10.99.0.100:5000

work=$(mktemp -d)
prefix=rollout$$
servers=()

stop_servers() {
    if ((${#servers[@]} > 0)); then
        kill -9 "${servers[@]}" 2>/dev/null || true
        wait "${servers[@]}" 2>/dev/null || true
    fi
    servers=()
}

clean_up() {
    stop_servers
    for namespace in /run/netns/"$prefix"-*; do ip netns delete "${namespace##*/}"; done
    rm -rf "$work"
}
trap clean_up EXIT

address_of() { echo "10.99.0.$((100 + $1))"; }

# on HOST COMMAND...
on() { ip netns exec "$prefix-$1" "${@:2}"; }

# ask HOST CURL_ARGUMENT...
ask() { on "$1" curl --fail --silent --noproxy '*' --max-time 300 "${@:2}"; }

# add_host HOST RATE
add_host() {
    local namespace=$prefix-$1 limit=(root tbf rate "$2" burst 64kb latency 50ms)
    ip netns add "$namespace"
    ip -n "$prefix-hub" link add "host$1" type veth peer name eth0 netns "$namespace"
    ip -n "$prefix-hub" link set "host$1" master switch up
    ip -n "$namespace" addr add "$(address_of "$1")/24" dev eth0
    ip -n "$namespace" link set eth0 up
    ip -n "$namespace" link set lo up
    tc -n "$namespace" qdisc add dev eth0 "${limit[@]}"
    tc -n "$prefix-hub" qdisc add dev "host$1" "${limit[@]}"
}

# start HOST PROGRAM: runs it with the configuration on the standard input.
start() {
    cat >"$work/$1.yml"
    ip netns exec "$prefix-$1" "$2" serve "$work/$1.yml" >"$work/$1.log" 2>&1 &
    servers+=($!)
}

# wait_for HOST URL
wait_for() {
    ask "$1" --retry 60 --retry-delay 1 --retry-all-errors --output /dev/null "$2"
}

start_registry() {
    start 0 "$1" <<YAML
version: 0.1
log: {level: warn, accesslog: {disabled: true}}
http: {addr: "$REGISTRY"}
storage: {filesystem: {rootdirectory: $work/data/store}}
YAML
    wait_for 0 "http://$REGISTRY/v2/"

    local upload
    upload=$(ask 0 --request POST --output /dev/null --write-out '%header{location}' "http://$REGISTRY/v2/app/blobs/uploads/")
    [[ $upload == *\?* ]] || upload+='?'
    ask 0 --upload-file "$work/layer" --output /dev/null "$upload&digest=$digest"
}

start_stateless_nodes() {
    local peers host
    peers=$(for host in $(seq "$1"); do printf '%s:5000 ' "$(address_of "$host")"; done)
    for host in $(seq "$1"); do
        start "$host" "$flotilla" <<YAML
log: {level: warn, accesslog: {disabled: true}}
stateless: {members: "http://$REGISTRY", peers: "$peers", advertise: "$(address_of "$host"):5000", directory: $work/data/$host}
YAML
    done
    for host in $(seq "$1"); do wait_for "$host" http://127.0.0.1:5000/readyz; done
}

bytes_from_registry() { on 0 cat /sys/class/net/eth0/statistics/tx_bytes; }

# measure SETUP MACHINES: prints a row of the table.
measure() {
    local server=$REGISTRY host pulls=() began ended sent
    if [[ $1 == registry:2 ]]; then start_registry docker-registry; else start_registry "$flotilla"; fi
    if [[ $1 == stateless ]]; then
        start_stateless_nodes "$2"
        server=127.0.0.1:5000
    fi

    sent=$(bytes_from_registry)
    began=$EPOCHREALTIME
    for host in $(seq "$2"); do
        ask "$host" --output "$work/data/pulled-$host" "http://$server/v2/app/blobs/$digest" &
        pulls+=($!)
    done
    for pull in "${pulls[@]}"; do wait "$pull"; done
    ended=$EPOCHREALTIME
    sent=$(($(bytes_from_registry) - sent))

    for host in $(seq "$2"); do cmp "$work/layer" "$work/data/pulled-$host"; done
    awk "BEGIN { printf \"| $1 | $2 | %.1f | %.1f |\\n\", $ended - $began, $sent / $LAYER_BYTES }" | tee --append "$work/rows-$1"
    stop_servers
    rm -rf "$work/data"
}

# Prints the rows of all setups as an SVG document.
plot() (
    cd "$work"
    gnuplot <<GNUPLOT
set terminal svg size 640,380 font "sans-serif,14" background "white"
set datafile separator "|"
set colorsequence podo
set key top left reverse Left
set grid
set xlabel "machines"
set ylabel "seconds until the last has the layer"
plot [0:] [0:] for [setup in "${setups[*]}"] "rows-".setup using 3:4 with linespoints linewidth 2 title setup
GNUPLOT
)

if [[ -n ${PLOT:-} ]] && ! command -v gnuplot >/dev/null; then
    echo "rollout.sh: PLOT needs gnuplot" >&2
    exit 3
fi

head --bytes "$LAYER_BYTES" /dev/urandom >"$work/layer"
digest=sha256:$(sha256sum "$work/layer" | cut -d ' ' -f 1)

ip netns add "$prefix-hub"
ip -n "$prefix-hub" link add switch type bridge
ip -n "$prefix-hub" link set switch up
add_host 0 "$REGISTRY_RATE"
for host in $(seq "$(printf '%s\n' "${counts[@]}" | sort -n | tail -n 1)"); do add_host "$host" "$MACHINE_RATE"; done

echo "| setup | machines | seconds until the last has the layer | copies that the registry has sent |"
echo "|---|---:|---:|---:|"
for setup in "${setups[@]}"; do
    for count in "${counts[@]}"; do measure "$setup" "$count"; done
done
[[ -z ${PLOT:-} ]] || plot >"$PLOT"
