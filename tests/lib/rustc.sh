#!/bin/sh
# Compiles this workspace for the tests: test programs without optimisation, which run as fast. Only the simulation is optimised.
case " $* " in
*" --crate-name sim "*) exec "$@" ;;
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off -C overflow-checks=on -C debuginfo=0 -C codegen-units=16 ;;
*) exec "$@" ;;
esac
