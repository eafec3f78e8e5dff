#!/bin/bash
# Writes the programs that name the public Rust items of a release, into node/tests/released and benches/tests/released.
#
# Usage: tests/lib/released-paths.sh COMMIT [FOLDER]
#
# FOLDER has the JSON output of rustdoc for that commit. Without it, the script runs rustdoc.
set -euo pipefail

release=${1:?usage: released-paths.sh COMMIT [FOLDER]}
root=$(cd "$(dirname "$0")/../.." && pwd)
release=$(git -C "$root" rev-parse --verify --short=7 "$release^{commit}")
docs=${2:-}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

if [[ -z $docs ]]; then
    # With the dates of the commit on the files, cargo could keep the output of another release.
    git -C "$root" archive "$release" | tar -x --touch -C "$scratch"
    target=$root/target/released-paths
    docs=$target/doc
    (
        cd "$scratch"
        RUSTC_BOOTSTRAP=1 RUSTDOCFLAGS='-Z unstable-options --output-format json' \
            cargo doc --locked --no-deps --lib --workspace --exclude flotilla-tests --target-dir "$target"
    )
fi

crates=("$docs"/flotilla_{proto,client,node,benches}.json)
# Releases up to 9f36b9c have the metadata inside of the node.
if git -C "$root" cat-file -e "$release:node/metadata" 2>/dev/null; then crates+=("$docs/flotilla_metadata.json"); fi

# write PACKAGE CRATES: adds the program for CRATES to the folder of PACKAGE.
write() {
    local folder=$root/$1/tests/released
    jq --raw-output --slurp --arg release "$release" --arg crates "$2" \
        --rawfile exceptions "$root/node/tests/released/exceptions.txt" \
        --from-file "$root/tests/lib/released-paths.jq" \
        "${crates[@]}" >"$scratch/program.rs"
    cp "$scratch/program.rs" "$folder/release_$release.rs"
    if ! grep -q "^mod release_$release;" "$folder/lib.rs"; then
        printf '#[rustfmt::skip]\nmod release_%s;\n' "$release" >>"$folder/lib.rs"
    fi
}

write node 'flotilla_proto flotilla_client flotilla_node'
write benches flotilla_benches
