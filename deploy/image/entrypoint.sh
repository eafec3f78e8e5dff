#!/bin/sh
exec flotilla entrypoint "$@"
