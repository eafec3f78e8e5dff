#!/bin/sh
# MinIO, SeaweedFS or Ceph on loopback, with the keys `testkey` and `testsecret123`.
#   store.sh serve minio|seaweedfs|ceph DIR PORT...   becomes the server. It needs eight free ports; S3 is on the first
#   store.sh buckets PORT                             waits for it, and creates plain-1, plain-2, versioned-1 and versioned-2
# FLOTILLA_MINIO and FLOTILLA_SEAWEEDFS name the programs. Those of Ceph are on PATH.
set -eu

serve_minio() {
  export MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off MINIO_CI_CD=on
  export MINIO_ROOT_USER=testkey MINIO_ROOT_PASSWORD=testsecret123
  exec "$FLOTILLA_MINIO" server --quiet --address "127.0.0.1:$1" --certs-dir certs data
}

serve_seaweedfs() {
  echo '{"identities": [{"name": "tests", "credentials": [{"accessKey": "testkey", "secretKey": "testsecret123"}],
    "actions": ["Admin", "Read", "Write", "List", "Tagging"]}]}' >s3.json
  exec "$FLOTILLA_SEAWEEDFS" server -dir=data -ip=127.0.0.1 -master.telemetry=false -s3 -s3.config=s3.json \
    -s3.port="$1" -s3.port.grpc="$2" -s3.port.iceberg=0 -master.port="$3" -master.port.grpc="$4" -volume.port="$5" \
    -volume.port.grpc="$6" -filer.port="$7" -filer.port.grpc="$8" -volume.max=100 -master.volumeSizeLimitMB=256 \
    -volume.preStopSeconds=0 -filer.localSocket="$PWD/filer.sock" -s3.localSocket="$PWD/s3.sock"
}

# A monitor, one OSD that keeps its objects in memory, and the gateway.
serve_ceph() {
  fsid=$(cat /proc/sys/kernel/random/uuid)
  export CEPH_CONF="$PWD/ceph.conf"
  unset CEPH_ARGS
  cat >"$CEPH_CONF" <<CONF
[global]
fsid = $fsid
mon_host = v2:127.0.0.1:$2
public_addr = 127.0.0.1
cluster_addr = 127.0.0.1
ms_bind_msgr1 = false
# The OSD takes the first free ports of this range, which lies between those of the tests and those of outgoing connections.
ms_bind_port_min = 31000
ms_bind_port_max = 32000
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
# The gateway would insist on encryption, which needs authentication.
ms_mon_client_mode = crc
keyring = $PWD/keyring
admin_socket = ""
run_dir = $PWD
crash_dir = $PWD
log_to_file = false
mon_cluster_log_to_file = false
mon_data = $PWD/data/mon
mon_data_avail_crit = 0
# Each of the gateway's pools takes several rounds of the monitor.
paxos_propose_interval = 0.05
osd_data = $PWD/data/osd
osd_objectstore = memstore
memstore_device_bytes = 4G
osd_pool_default_size = 1
osd_pool_default_pg_num = 1
osd_pool_default_pgp_num = 1
rgw_data = $PWD/data
rgw_frontends = beast endpoint=127.0.0.1:$1
rgw_thread_pool_size = 16
CONF
  touch keyring
  mkdir data/osd

  # This process becomes the gateway, and the kernel kills the other two when it ends.
  monmaptool --create --fsid "$fsid" --addv a "[v2:127.0.0.1:$2]" monmap
  ceph-mon --id a --mkfs --monmap monmap
  setpriv --pdeathsig KILL ceph-mon --id a --foreground &
  ceph-osd --id 0 --mkfs --no-mon-config --osd-uuid "$fsid"
  setpriv --pdeathsig KILL ceph osd new "$fsid"
  setpriv --pdeathsig KILL ceph-osd --id 0 --foreground &
  setpriv --pdeathsig KILL radosgw-admin user create --uid tests --display-name tests --access-key testkey --secret testsecret123
  exec radosgw --foreground
}

# s3 METHOD PATH [BODY]
s3() {
  curl --silent --show-error --fail --noproxy '*' --max-time 30 --retry 100 --retry-delay 1 --retry-all-errors --output /dev/null \
    --aws-sigv4 aws:amz:us-east-1:s3 --user testkey:testsecret123 --request "$1" --data-binary "${3:-}" \
    --header 'content-type: application/xml' \
    --header "x-amz-content-sha256: $(printf %s "${3:-}" | sha256sum | cut -d' ' -f1)" "http://127.0.0.1:$port/$2"
}

case ${1:-}:${2:-} in
serve:minio | serve:seaweedfs | serve:ceph)
  kind=$2
  mkdir -p "$3/data" && cd "$3" && shift 3
  export HOME="$PWD"
  "serve_$kind" "$@"
  ;;
buckets:?*)
  port=$2
  for bucket in plain-1 plain-2 versioned-1 versioned-2; do
    s3 PUT $bucket
    case $bucket in
    versioned-*) s3 PUT "$bucket?versioning=" '<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>' ;;
    esac
    # The first write of SeaweedFS can take many seconds.
    s3 PUT $bucket/first first
  done
  ;;
*) sed -n '2,5s/^# //p' "$0" >&2 && exit 2 ;;
esac
