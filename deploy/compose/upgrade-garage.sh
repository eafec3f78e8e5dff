#!/bin/sh
# Converts Garage's metadata database from SQLite to LMDB (docs/deploy.md#upgrade-garages-metadata-database).
# Garage is down during the conversion. It is safe to interrupt this script and to run it again.
# It takes no arguments. Select another project with COMPOSE_PROJECT_NAME and COMPOSE_FILE.
set -eu
[ $# = 0 ] || { sed -n '2,4s/^# //p' "$0" >&2 && exit 2; }
cd "$(dirname "$0")"

if docker compose version >/dev/null 2>&1; then
    compose() { docker compose "$@"; }
else
    compose() { docker-compose "$@"; }
fi

# Garage's image has no shell, so the steps around the conversion run in Flotilla's.
setup() { compose run --rm --no-deps -T secrets sh /setup.sh "$@"; }

engine=$(setup engine)
trap 'echo "The upgrade did not finish. Run it again, or start Garage with: docker compose up --detach" >&2' EXIT
trap 'exit 130' INT TERM

if [ "$engine" = sqlite ]; then
    compose stop store
    staging=$(setup begin-upgrade)
    compose run --rm --no-deps -T store \
        /garage convert-db -a sqlite -i "$staging/db.sqlite" -b lmdb -o "$staging/db.lmdb"

    # If somebody has started Garage in the meantime, it must not keep writing to SQLite after the switch.
    compose stop store
    setup finish-upgrade "$staging"
elif [ "$engine" != lmdb ]; then
    echo "upgrade-garage.sh: expected db_engine sqlite or lmdb, found: $engine" >&2
    exit 1
fi

# This also completes a run that was interrupted after the switch. The bucket step waits until Garage is up.
compose up --detach --no-deps store
setup bucket

trap - EXIT
echo "Garage uses LMDB."
