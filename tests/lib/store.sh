#!/bin/sh
# MinIO or SeaweedFS on loopback, with the keys `testkey` and `testsecret123`.
#   store.sh serve minio|seaweedfs DIR PORT...   becomes the server. It needs eight free ports; S3 is on the first
#   store.sh buckets PORT                        waits for it, and creates plain-1, plain-2, versioned-1 and versioned-2
# FLOTILLA_MINIO and FLOTILLA_SEAWEEDFS name the programs.
set -eu

minio() {
  export MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CALLHOME_ENABLE=off MINIO_CI_CD=on
  export MINIO_ROOT_USER=testkey MINIO_ROOT_PASSWORD=testsecret123
  exec "$FLOTILLA_MINIO" server --quiet --address "127.0.0.1:$1" --certs-dir certs data
}

seaweedfs() {
  echo '{"identities": [{"name": "tests", "credentials": [{"accessKey": "testkey", "secretKey": "testsecret123"}],
    "actions": ["Admin", "Read", "Write", "List", "Tagging"]}]}' >s3.json
  exec "$FLOTILLA_SEAWEEDFS" server -dir=data -ip=127.0.0.1 -master.telemetry=false -s3 -s3.config=s3.json \
    -s3.port="$1" -s3.port.grpc="$2" -s3.port.iceberg=0 -master.port="$3" -master.port.grpc="$4" -volume.port="$5" \
    -volume.port.grpc="$6" -filer.port="$7" -filer.port.grpc="$8" -volume.max=100 -master.volumeSizeLimitMB=256 \
    -volume.preStopSeconds=0 -filer.localSocket="$PWD/filer.sock" -s3.localSocket="$PWD/s3.sock"
}

# s3 METHOD PATH [BODY]
s3() {
  curl --silent --show-error --fail --noproxy '*' --max-time 30 --retry 60 --retry-delay 1 --retry-all-errors --output /dev/null \
    --aws-sigv4 aws:amz:us-east-1:s3 --user testkey:testsecret123 --request "$1" --data-binary "${3:-}" \
    --header 'content-type: application/xml' \
    --header "x-amz-content-sha256: $(printf %s "${3:-}" | sha256sum | cut -d' ' -f1)" "http://127.0.0.1:$port/$2"
}

case ${1:-}:${2:-} in
serve:minio | serve:seaweedfs)
  kind=$2
  mkdir -p "$3/data" && cd "$3" && shift 3
  export HOME="$PWD"
  if [ "$kind" = minio ]; then minio "$@"; else seaweedfs "$@"; fi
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
