# shellcheck shell=bash
# Part of .ci/run: a copy of the checkout whose time stamps tell the truth.
#
# Cargo compiles a file again if it is newer than the last build. In a fresh clone all files are newer, and a file from an archive
# can be changed and older. So the copy is compared by content, and exactly the files that differ get a new time stamp.
# The caller must have `set -e`.

# source_files CHECKOUT: prints the files that git has or would add, separated by null bytes.
source_files() { git -C "$1" ls-files -z --cached --others --exclude-standard; }

# copy_if_changed FROM TO: a file with the same content keeps its time stamp, and a symbolic link stays a link.
copy_if_changed() {
    if [ ! -L "$1" ] && [ ! -L "$2" ] && cmp --silent "$1" "$2"; then
        chmod --reference "$1" "$2"
    else
        rm -f "$2"
        mkdir -p "$(dirname "$2")"
        cp --no-dereference "$1" "$2"
    fi
}

# mirror CHECKOUT COPY TARGET: makes COPY equal to CHECKOUT, so that cargo's next build in the folder TARGET is right.
mirror() {
    local checkout=$1 copy=$2 target=$3
    local file commit is_stale=no
    local -A is_source=()

    while IFS= read -rd '' file; do
        if [ -f "$checkout/$file" ] || [ -L "$checkout/$file" ]; then is_source[$file]=yes; fi
    done < <(source_files "$checkout")
    [ -n "${is_source[Cargo.toml]:-}" ] || { echo "$checkout is no checkout of git with a Cargo.toml" >&2 && return 1; }

    mkdir -p "$copy" "$target"
    while IFS= read -rd '' file; do
        [ -n "${is_source[$file]:-}" ] || rm "$copy/$file"
    done < <(find "$copy" -path "$copy/.git" -prune -o ! -type d -printf '%P\0')
    find "$copy" -mindepth 1 -depth -type d -empty ! -path "$copy/.git/*" -delete

    # Cargo does not look at the scripts through which it calls the compiler.
    for file in tests/lib/rustc.sh tests/lib/quick.sh; do
        [ ! -e "$copy/$file" ] || cmp --silent "$checkout/$file" "$copy/$file" || is_stale=yes
    done
    # After the clock was set back, an earlier build seems newer than the files that are copied now.
    [ -z "$(find "$target" -name invoked.timestamp -newermt now -print -quit)" ] || is_stale=yes
    if [ $is_stale = yes ]; then rm -rf "${target:?}"/*/.fingerprint/flotilla-*; fi

    for file in "${!is_source[@]}"; do
        copy_if_changed "$checkout/$file" "$copy/$file"
    done

    # The programs print their commit, and some tests read the history. A reset makes cargo link the programs again.
    commit=$(git -C "$checkout" rev-parse HEAD)
    [ -d "$copy/.git" ] || git init --quiet --initial-branch main "$copy"
    if [ "$(git -C "$copy" rev-parse --quiet --verify HEAD)" != "$commit" ]; then
        git -C "$copy" fetch --quiet --update-shallow "$checkout" HEAD
        git -C "$copy" reset --quiet "$commit"
    fi
}
