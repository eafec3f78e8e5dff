#!/usr/bin/env bash
# package.sh OUT [KIND...]: makes what people install, in the folder OUT. The kinds are tar, deb, image and chart;
# by default the first three. The chart needs helm.
# BIN names a folder with the two programs; without it, they are built. The image needs what image/root.sh names.
# These optional variables say where you publish:
#   REPOSITORY_URL     the source repository, for the home page and the runbook links
#   IMAGE_REPOSITORY   the chart's default image, without a tag
#   MAINTAINER         the maintainer of the .deb, as "Name <address>"
set -euo pipefail
[ $# -ge 1 ] || { sed -n '2,8s/^# //p' "$0" >&2 && exit 2; }
mkdir -p "$1"
out=$(realpath "$1") bin=${BIN:+$(realpath "$BIN")}
shift
[ $# -gt 0 ] || set -- tar deb image
cd "$(dirname "$0")"
if [ -z "$bin" ] && [ "$*" != chart ]; then
    cargo build --locked --profile dist -p flotilla-node -p flotilla-client --features flotilla-client/cli --bins
    bin=${CARGO_TARGET_DIR:-../target}/dist
fi
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' ../Cargo.toml)
arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
repository=${REPOSITORY_URL:+${REPOSITORY_URL%/}}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

pack() { tar --sort=name --numeric-owner --owner=0 --group=0 "$@"; }

# link_runbooks FILE: turns the runbook paths in a copy of the alerts into links.
link_runbooks() { sed -i "s|runbook_url: |&$repository/blob/main/|" "$1"; }

# prefix FOLDER ZSH: the files below /usr or /usr/local. ZSH is the folder in which zsh looks for completions there.
prefix() {
    mkdir -p "$1/bin"
    mkdir -p "$1"/share/{bash-completion/completions,zsh/"$2",fish/vendor_completions.d}
    for program in flotilla flotillactl; do
        strip -o "$1/bin/$program" "$bin/$program"
        "$bin/$program" man "$1/share/man/man1"
        "$bin/$program" completions bash >"$1/share/bash-completion/completions/$program"
        "$bin/$program" completions zsh >"$1/share/zsh/$2/_$program"
        "$bin/$program" completions fish >"$1/share/fish/vendor_completions.d/$program.fish"
    done
    gzip -9n "$1"/share/man/man1/*.1
    install -D -m 644 -t "$1/lib/systemd/system" systemd/*.service systemd/*.timer
    install -D -m 644 -t "$1/share/flotilla" systemd/{config.yml,keys.conf} haproxy.cfg nginx.conf prometheus/alerts.yml \
        grafana/flotilla.json ../LICENSE
    mkdir -p "$1/share/doc/flotilla"
    cp -r --dereference --no-preserve=mode ../docs ../CHANGELOG.md "$1/share/doc/flotilla"

    if [ -n "$repository" ]; then
        sed -i "s|^Documentation=.*|& $repository|" "$1"/lib/systemd/system/*.service
        link_runbooks "$1/share/flotilla/alerts.yml"
    fi
}

make_tar() {
    prefix "$work/flotilla-$version" site-functions
    pack -C "$work" -czf "$out/flotilla-$version-linux-$arch.tar.gz" "flotilla-$version"
}

make_deb() {
    local root=$work/deb
    prefix "$root/usr" vendor-completions
    install -D -m 644 systemd/config.yml "$root/etc/flotilla/config.yml"
    install -D -t "$root/DEBIAN" debian/{postinst,prerm}
    echo /etc/flotilla/config.yml >"$root/DEBIAN/conffiles"
    cat >"$root/DEBIAN/control" <<END
Package: flotilla
Version: $version
Architecture: $arch
Maintainer: ${MAINTAINER:-Local build <root@localhost>}
Installed-Size: $(du -sk "$root" | cut -f1)
Depends: libc6 (>= $(objdump -p "$root"/usr/bin/* | sed -n 's/.* GLIBC_\([0-9]\)/\1/p' | sort -V | tail -n 1)), libgcc-s1
Recommends: ca-certificates
Section: admin
Priority: optional
Description: highly available container registry
 Docker clients push to and pull from any node of a cluster. Blobs are in
 S3-compatible storage or in a directory.
END
    [ -z "$repository" ] || echo "Homepage: $repository" >>"$root/DEBIAN/control"
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$out/flotilla_${version}_$arch.deb" >/dev/null
}

# In the format of `docker save`. The settings are those of compose/Dockerfile.
make_image() {
    bash image/root.sh "$bin" "$work/root"
    pack -C "$work/root" -cf "$work/layer.tar" .
    cat >"$work/config.json" <<END
{"os": "linux", "architecture": "$arch", "created": "$(date -u +%FT%TZ)",
 "config": {
  "Env": ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
  "Volumes": {"/var/lib/flotilla": {}, "/var/lib/registry": {}},
  "ExposedPorts": {"5000/tcp": {}},
  "Healthcheck": {"Test": ["CMD", "/healthcheck.sh"], "Interval": 10000000000, "Timeout": 10000000000, "StartPeriod": 60000000000},
  "Entrypoint": ["/entrypoint.sh"],
  "Cmd": ["/etc/docker/registry/config.yml"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <"$work/layer.tar" | cut -c1-64)"]}}
END
    echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"flotilla:$version\"], \"Layers\": [\"layer.tar\"]}]" >"$work/manifest.json"
    pack -C "$work" -cf "$out/flotilla-$version-image-$arch.tar" manifest.json config.json layer.tar
}

make_chart() {
    local chart=$work/chart
    cp -rL helm/flotilla "$chart"

    if [ -n "$repository" ]; then
        echo "home: $repository" >>"$chart/Chart.yaml"
        link_runbooks "$chart/files/alerts.yml"
    fi
    if [ -n "${IMAGE_REPOSITORY:-}" ]; then
        sed -i "s|repository: localhost/flotilla-registry/flotilla$|repository: $IMAGE_REPOSITORY|" "$chart/values.yaml"
    fi

    helm package "$chart" --destination "$out" >/dev/null
}

for kind in "$@"; do
    declare -F "make_$kind" >/dev/null || { echo "package.sh: $kind is none of tar, deb, image and chart" >&2 && exit 2; }
    "make_$kind"
done
ls "$out"/flotilla[-_]"$version"*
