#!/bin/sh
# Prepares the first start of compose.yml. Later runs change nothing.
#   setup.sh secrets   makes the certificates of the cluster port, and the keys of the store
#   setup.sh bucket    makes the bucket in the running store
# The other commands are steps of upgrade-garage.sh.
set -eu
cd /secrets
meta=/var/lib/garage/meta

fail() { echo "setup.sh: $*" >&2 && exit 1; }

random() { head -c "$1" /dev/urandom | xxd -p | tr -d '\n'; }

engine() { sed -n 's/^db_engine *= *"\(.*\)".*/\1/p' garage.toml; }

has_only_sqlite() { [ -e $meta/db.sqlite ] && [ ! -e $meta/db.lmdb ]; }

# Replaces garage.toml with garage.new, atomically even in a power cut.
commit_config() {
    sync -f .
    mv garage.new garage.toml
    sync .
}

# Garage silently creates an empty database if it finds none for the configured engine.
check_engine() {
    if [ "$(engine)" != sqlite ] && has_only_sqlite; then
        fail "Garage's metadata is in SQLite. Set db_engine = \"sqlite\" in garage.toml, then run ./upgrade-garage.sh"
    fi
}

secrets() {
    [ -e garage.toml ] || create_secrets
    check_engine

    if [ "$(engine)" = sqlite ]; then
        echo "WARNING: Garage uses SQLite, so a power cut can lose pushed layers. Run ./upgrade-garage.sh" \
            "(see docs/deploy.md#upgrade-garages-metadata-database)." >&2
    fi
}

create_secrets() {
    umask 077
    rm -rf pki
    flotillactl pki init pki
    flotillactl pki issue pki node --host node1 node2 node3
    cp pki/ca.pem pki/node.pem pki/node.key .
    printf '[default]\naws_access_key_id = GK%s\naws_secret_access_key = %s\n' "$(random 12)" "$(random 32)" >credentials
    chown flotilla ca.pem node.pem node.key credentials

    # With metadata_fsync, LMDB syncs on every commit. SQLite syncs only at checkpoints.
    cat >garage.new <<END
metadata_dir = "/var/lib/garage/meta"
data_dir = "/var/lib/garage/data"
db_engine = "lmdb"
metadata_fsync = true
data_fsync = true
metadata_auto_snapshot_interval = "6h"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "$(random 32)"
s3_api = {s3_region = "garage", api_bind_addr = "0.0.0.0:3900"}
admin = {api_bind_addr = "0.0.0.0:3903", admin_token = "$(random 32)"}
END

    # Garage's volume can be older than this one.
    if has_only_sqlite; then
        sed -i 's/^db_engine.*/db_engine = "sqlite"/' garage.new
    fi
    commit_config
}

# garage OPERATION [JSON]
garage() {
    wget -q -Y off -T 10 -O - --header "Authorization: Bearer $(sed -n 's/.*admin_token = "\(.*\)".*/\1/p' garage.toml)" \
        ${2:+--post-data "$2"} "http://store:3903/v2/$1"
}

# The first id in an answer.
first_id() { grep -m 1 -oE '[0-9a-f]{64}'; }

bucket() {
    for _ in $(seq 60); do
        if garage GetClusterStatus >/dev/null 2>&1; then break; fi
        sleep 1
    done
    if garage GetClusterLayout | grep -q '"version": 0'; then
        node=$(garage GetClusterStatus | first_id)
        garage UpdateClusterLayout "{\"roles\": [{\"id\": \"$node\", \"zone\": \"here\", \"capacity\": 1000000000000, \"tags\": []}]}"
        garage ApplyClusterLayout '{"version": 1}'
    fi >/dev/null
    key=$(sed -n 's/^aws_access_key_id = //p' credentials) secret=$(sed -n 's/^aws_secret_access_key = //p' credentials)
    garage ListKeys | grep -q "$key" ||
        garage ImportKey "{\"accessKeyId\": \"$key\", \"secretAccessKey\": \"$secret\", \"name\": \"flotilla\"}" >/dev/null
    garage ListBuckets | grep -q '"registry"' || garage CreateBucket '{"globalAlias": "registry"}' >/dev/null
    id=$(garage 'GetBucketInfo?globalAlias=registry' | first_id)
    garage AllowBucketKey "{\"bucketId\": \"$id\", \"accessKeyId\": \"$key\",
        \"permissions\": {\"read\": true, \"write\": true, \"owner\": true}}" >/dev/null

    # Garage never syncs the files with its node key and cluster layout.
    sync -f $meta
}

sqlite_checksums() { sha256sum $meta/db.sqlite*; }

# Copies the SQLite database and its write-ahead log to a new directory, and prints that directory.
begin_upgrade() {
    [ -s $meta/db.sqlite ] || fail "$meta/db.sqlite is missing or empty, so there is nothing to convert"

    # The name is unique because the converter of an interrupted attempt may still be running.
    rm -rf $meta/upgrade.*
    staging=$(mktemp -d $meta/upgrade.XXXXXX)

    sqlite_checksums >"$staging/checksums"
    cp $meta/db.sqlite* "$staging"
    echo "$staging"
}

# finish_upgrade DIRECTORY: switches to the converted database. SQLite stays in use until the configuration is replaced.
finish_upgrade() {
    staging=$1

    # The converter does not sync its output.
    sync "$staging/db.lmdb/data.mdb"
    [ "$(sqlite_checksums)" = "$(cat "$staging/checksums")" ] ||
        fail "Garage was started during the conversion. Run ./upgrade-garage.sh again"

    # An earlier attempt may have left a database here. Keep it, in case Garage has written to it.
    if [ -e $meta/db.lmdb ]; then
        mv $meta/db.lmdb "$(mktemp -d $meta/replaced.XXXXXX)"
    fi
    mv "$staging/db.lmdb" $meta
    rm -r "$staging"
    sync -f $meta

    umask 077
    sed 's/^db_engine.*/db_engine = "lmdb"/' garage.toml >garage.new
    grep -q '^metadata_auto_snapshot_interval' garage.new ||
        sed -i '/^db_engine/a metadata_auto_snapshot_interval = "6h"' garage.new
    commit_config
}

case ${1:-} in
secrets) secrets ;;
bucket) bucket ;;
engine) check_engine && engine ;;
begin-upgrade) begin_upgrade ;;
finish-upgrade) finish_upgrade "$2" ;;
*) sed -n '2,4s/^# //p' "$0" >&2 && exit 2 ;;
esac
