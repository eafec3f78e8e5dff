#!/bin/sh
# Compiles this workspace for the tests: in parts, so that all cores compile the largest crate, and test programs without
# optimisation, which run as fast. Only the simulation is optimised.
case " $* " in
*" --crate-name sim "*) exec "$@" -C opt-level=2 -C debuginfo=0 -C codegen-units=1 ;;
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off -C overflow-checks=on -C debuginfo=0 -C codegen-units=16 ;;
*) exec "$@" -C codegen-units=16 ;;
esac
