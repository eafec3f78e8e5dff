#!/bin/sh
# The wget of busybox, for health checks. Debian builds it without timeouts, and it crashes on -T; here they limit the whole run.
set -eu

seconds='' is_value=''
for word; do
    shift
    case $is_value:$word in
    yes:*) seconds=$word is_value='' ;;
    # It has no cipher in common with the registry.
    :https://localhost* | :https://127.0.0.1*) exec flotilla ready ;;
    :--timeout) is_value=yes ;;
    :--timeout=* | :--connect-timeout=* | :--read-timeout=*) seconds=${word#*=} ;;
    :-T* | :-[qS]T* | :-[qS][qS]T*)
        seconds=${word#*T}
        [ -n "$seconds" ] || is_value=yes
        [ "${word%%T*}" = - ] || set -- "$@" "${word%%T*}"
        ;;
    *) set -- "$@" "$word" ;;
    esac
done
[ -z "$seconds" ] || exec timeout "$seconds" busybox wget "$@"
exec busybox wget "$@"
