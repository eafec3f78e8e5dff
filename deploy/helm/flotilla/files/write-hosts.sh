#!/bin/sh
# write-hosts.sh DIRECTORY PORT REGISTRY...: makes the stateless node at this port containerd's mirror for each registry.
set -eu
directory=$1
port=$2
shift 2
marker='# Written by Flotilla, which replaces this file while it has this line.'

for registry in "$@"; do
    folder=$directory/$registry
    mkdir -p "$folder"

    # Even a folder without hosts.toml is left alone: with that file, containerd would ignore the certificates in it.
    if [ -n "$(ls "$folder")" ] && ! grep -qsFx "$marker" "$folder/hosts.toml"; then
        echo "$registry has its own settings, which stay: add the mirror http://127.0.0.1:$port to its hosts.toml"
        continue
    fi

    # The rename keeps containerd from reading half a file.
    printf '%s\n[host."http://127.0.0.1:%s"]\n  capabilities = ["pull", "resolve"]\n' "$marker" "$port" >"$folder/.new"
    mv "$folder/.new" "$folder/hosts.toml"
    echo "$registry is now pulled through this node"
done
