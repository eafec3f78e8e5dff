#!/bin/sh
# Compiles this workspace for daily work: in many small parts, lightly optimised, and most test programs not at all. Cargo keeps the
# results apart from those of other wrappers, and shares the dependencies with them.
case " $* " in
*" --crate-name sim "* | *" --crate-name flotilla_metadata "*" --test "*) exec "$@" -C opt-level=2 -C codegen-units=256 ;;
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off -C overflow-checks=on -C codegen-units=256 ;;
*) exec "$@" -C opt-level=1 -C codegen-units=256 ;;
esac
