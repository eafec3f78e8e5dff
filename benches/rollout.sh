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

# shellcheck source=benches/rollout/network.sh
source "$(dirname "${BASH_SOURCE[0]}")/rollout/network.sh"

# measure SETUP MACHINES: prints a row of the table.
measure() {
    local server=$REGISTRY host pulls=() began ended sent
    if [[ $1 == registry:2 ]]; then start_registry 0 docker-registry; else start_registry 0 "$flotilla"; fi
    push_blob 0 "$work/layer"
    if [[ $1 == stateless ]]; then
        start_stateless_nodes "$flotilla" "$2"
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
digest=$(digest_of "$work/layer")

add_host 0 "$REGISTRY_RATE"
for host in $(seq "$(printf '%s\n' "${counts[@]}" | sort -n | tail -n 1)"); do add_host "$host" "$MACHINE_RATE"; done

echo "| setup | machines | seconds until the last has the layer | copies that the registry has sent |"
echo "|---|---:|---:|---:|"
for setup in "${setups[@]}"; do
    for count in "${counts[@]}"; do measure "$setup" "$count"; done
done
[[ -z ${PLOT:-} ]] || plot >"$PLOT"
