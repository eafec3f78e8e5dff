#!/bin/sh
# The RUSTC_WRAPPER of tests/run.sh. It compiles test targets without optimisation, because they mostly wait. A cargo profile
# cannot do that: it applies to a whole package. Libraries and binaries are untouched, so plain cargo commands share them.
#
# Cargo does not notice changes to this script: run `cargo clean --release --workspace` after one.
case " $* " in
*" --out-dir "*"/release/deps "*) ;;
*) exec "$@" ;;
esac

case " $* " in
# The simulation and the model checks compute for minutes.
*" --crate-name sim "*) exec "$@" ;;
*" --crate-name flotilla_metadata "*" --test "*) exec "$@" -C overflow-checks=on ;;
*" --test "*) exec "$@" -C opt-level=0 -C debug-assertions=off -C overflow-checks=on -C debuginfo=0 -C codegen-units=16 ;;
*) exec "$@" ;;
esac
