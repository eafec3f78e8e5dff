# shellcheck shell=bash
# The network of the rollout benchmarks, and its servers. Each host is a network namespace with a shaped link to one switch, and
# nothing leaves them. Host 0 is the registry. Sourcing this file creates the switch and the folder $work; the exit removes both.

readonly REGISTRY=10.99.0.100:5000
export AWS_EC2_METADATA_DISABLED=true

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
    local namespace=$prefix-$1
    ip netns add "$namespace"
    ip -n "$prefix-hub" link add "host$1" type veth peer name eth0 netns "$namespace"
    ip -n "$prefix-hub" link set "host$1" master switch up
    ip -n "$namespace" addr add "$(address_of "$1")/24" dev eth0
    ip -n "$namespace" link set eth0 up
    ip -n "$namespace" link set lo up
    set_rate "$1" "$2"
}

# set_rate HOST RATE: in both directions.
set_rate() {
    local limit=(root tbf rate "$2" burst 64kb latency 50ms)
    tc -n "$prefix-$1" qdisc replace dev eth0 "${limit[@]}"
    tc -n "$prefix-hub" qdisc replace dev "host$1" "${limit[@]}"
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

# start_registry HOST PROGRAM [SECTION]
start_registry() {
    start "$1" "$2" <<YAML
version: 0.1
log: {level: warn, accesslog: {disabled: true}}
http: {addr: "$(address_of "$1"):5000"}
storage: {filesystem: {rootdirectory: $work/data/store-$1}}
${3:-}
YAML
    wait_for "$1" "http://$(address_of "$1"):5000/v2/"
}

digest_of() { echo "sha256:$(sha256sum "$1" | cut -d ' ' -f 1)"; }

# push_blob HOST FILE: to the repository `app` of the registry on that host.
push_blob() {
    local upload
    upload=$(ask "$1" --request POST --output /dev/null --write-out '%header{location}' "http://$(address_of "$1"):5000/v2/app/blobs/uploads/")
    [[ $upload == *\?* ]] || upload+='?'
    ask "$1" --upload-file "$2" --output /dev/null "$upload&digest=$(digest_of "$2")"
}

# start_stateless_nodes PROGRAM COUNT: on the hosts from 1 on.
start_stateless_nodes() {
    local peers host
    peers=$(for host in $(seq "$2"); do printf '%s:5000 ' "$(address_of "$host")"; done)
    for host in $(seq "$2"); do
        start "$host" "$1" <<YAML
log: {level: info, formatter: json}
stateless: {members: "http://$REGISTRY", peers: "$peers", advertise: "$(address_of "$host"):5000", directory: $work/data/$host}
YAML
    done
    for host in $(seq "$2"); do wait_for "$host" http://127.0.0.1:5000/readyz; done
}

bytes_from_registry() { on 0 cat /sys/class/net/eth0/statistics/tx_bytes; }

ip netns add "$prefix-hub"
ip -n "$prefix-hub" link add switch type bridge
ip -n "$prefix-hub" link set switch up
