#!/bin/sh
# RUSTC_WORKSPACE_WRAPPER that compiles this workspace as a made-up next version of it, which knows one feature level more.
# Without optimisation, its node would apply the log more slowly than the others write it, and never become ready on a busy machine.
exec "$@" --cfg flotilla_next_level -C opt-level=1 -C debug-assertions=off -C debuginfo=0 -C codegen-units=16
