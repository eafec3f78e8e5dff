#!/bin/sh
# Prepares the first start of compose.yml. Later runs change nothing.
#   setup.sh secrets   makes the certificates of the cluster port, and the keys of the store
#   setup.sh bucket    makes the bucket in the running store
set -eu
cd /secrets

random() { head -c "$1" /dev/urandom | xxd -p | tr -d '\n'; }

secrets() {
    [ ! -e garage.toml ] || return 0
    umask 077
    rm -rf pki
    flotillactl pki init pki
    flotillactl pki issue pki node --host node1 node2 node3
    cp pki/ca.pem pki/node.pem pki/node.key .
    printf '[default]\naws_access_key_id = GK%s\naws_secret_access_key = %s\n' "$(random 12)" "$(random 32)" >credentials
    chown flotilla ca.pem node.pem node.key credentials
    cat >garage.new <<END
metadata_dir = "/var/lib/garage/meta"
data_dir = "/var/lib/garage/data"
db_engine = "sqlite"
metadata_fsync = true
data_fsync = true
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "$(random 32)"
s3_api = {s3_region = "garage", api_bind_addr = "0.0.0.0:3900"}
admin = {api_bind_addr = "0.0.0.0:3903", admin_token = "$(random 32)"}
END
    mv garage.new garage.toml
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
}

case ${1:-} in
secrets) secrets ;;
bucket) bucket ;;
*) sed -n '2,4s/^# //p' "$0" >&2 && exit 2 ;;
esac
