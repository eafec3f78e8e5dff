# shellcheck shell=bash
# Part of tests/run.sh: the foreign programs of the tests, and their installation.

# The first three are versions that both crates.io and conda-forge have.
GARAGE_VERSION=2.2.0
DENY_VERSION=0.19.0
NEXTEST_VERSION=0.9.132
ORAS_VERSION=0.2.43
AXE_VERSION=4.11.0
OIDC_PROVIDER_VERSION=9.13.3
AZURITE_VERSION=3.37.0
MINIO_VERSION=2025.01.20.14.49.07
SEAWEEDFS_VERSION=4.18
KUBERNETES_VERSION=1.34.3
COSIGN_VERSION=3.0.4
TRIVY_VERSION=0.70.0
CRANE_VERSION=0.21.6
OLLAMA_VERSION=0.24.0
# A suite of Debian whose docker has the image store of containerd. `deep` takes sid, whose versions change.
ENGINE_SUITE=${ENGINE_SUITE:-trixie}
DEBIAN_PACKAGES=(docker.io containerd skopeo podman buildah umoci haproxy debootstrap docker-registry apache2-utils wrk iproute2
    iptables jq openssl curl procps libfaketime libeatmydata1 python3-minimal python3-venv rsyslog chromium chromium-driver nginx
    fonts-liberation bindfs binutils busybox ca-certificates containernetworking-plugins docker-compose netcat-openbsd
    pebble prometheus slapd ldap-utils shellcheck g++ e2fsprogs zstd)
command -v npm >/dev/null || DEBIAN_PACKAGES+=(npm)

export FLOTILLA_CACHE=${FLOTILLA_CACHE:-$HOME/.cache/flotilla}
export FLOTILLA_GARAGE=${FLOTILLA_GARAGE:-$FLOTILLA_CACHE/garage-$GARAGE_VERSION/bin/garage}
export FLOTILLA_MINIO=${FLOTILLA_MINIO:-$FLOTILLA_CACHE/minio-server-$MINIO_VERSION/bin/minio}
export FLOTILLA_SEAWEEDFS=${FLOTILLA_SEAWEEDFS:-$FLOTILLA_CACHE/seaweedfs-$SEAWEEDFS_VERSION/bin/weed}
export FLOTILLA_KUBERNETES=${FLOTILLA_KUBERNETES:-$FLOTILLA_CACHE/kubernetes-$KUBERNETES_VERSION/bin}
export FLOTILLA_COSIGN=${FLOTILLA_COSIGN:-$FLOTILLA_CACHE/cosign-$COSIGN_VERSION/bin/cosign}
export FLOTILLA_TRIVY=${FLOTILLA_TRIVY:-$FLOTILLA_CACHE/trivy-$TRIVY_VERSION/bin/trivy}
export FLOTILLA_CLIENTS=${FLOTILLA_CLIENTS:-$FLOTILLA_CACHE/crane-$CRANE_VERSION/bin}
export FLOTILLA_OLLAMA=${FLOTILLA_OLLAMA:-$FLOTILLA_CACHE/ollama-$OLLAMA_VERSION/bin}
export FLOTILLA_ENGINE=${FLOTILLA_ENGINE:-$FLOTILLA_CACHE/docker.io-$ENGINE_SUITE}
export FLOTILLA_NOTATION=${FLOTILLA_NOTATION:-$FLOTILLA_CACHE/notation-sid/usr/bin}
export FLOTILLA_ORAS=${FLOTILLA_ORAS:-$FLOTILLA_CACHE/oras-$ORAS_VERSION/bin/python}
export FLOTILLA_AXE=${FLOTILLA_AXE:-$FLOTILLA_CACHE/axe-core-$AXE_VERSION/package/axe.min.js}
export FLOTILLA_OIDC_PROVIDER=${FLOTILLA_OIDC_PROVIDER:-$FLOTILLA_CACHE/oidc-provider-$OIDC_PROVIDER_VERSION}
export FLOTILLA_AZURITE=${FLOTILLA_AZURITE:-$FLOTILLA_CACHE/azurite-$AZURITE_VERSION}
cargo_deny=$FLOTILLA_CACHE/cargo-deny-$DENY_VERSION/bin/cargo-deny
PATH=$PATH:$FLOTILLA_CACHE/cargo-nextest-$NEXTEST_VERSION/bin

# may_skip NEED: true if FLOTILLA_MAY_SKIP names it.
may_skip() { [[ " ${FLOTILLA_MAY_SKIP:-} " = *[\ ,]"$1"[\ ,]* ]]; }

# conda_install PACKAGE VERSION [PACKAGE==VERSION...]: conda-forge's build of a program, in the cache.
conda_install() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -d "$root/bin" ] && return 0
    command -v micromamba >/dev/null || { echo "micromamba is not installed, so $1 cannot come from conda-forge"; return 1; }
    # It writes to its home folder, so it gets one in the cache, with the user's settings.
    local settings home=$FLOTILLA_CACHE/mamba
    mkdir -p "$home"
    for settings in "$HOME"/.{condarc,mambarc}; do [ ! -e "$settings" ] || ln -sf "$settings" "$home"; done
    HOME=$home MAMBA_ROOT_PREFIX=$home XDG_CACHE_HOME=$home \
        micromamba create --quiet --yes --prefix "$root" --override-channels --channel conda-forge "$1==$2" "${@:3}" && return 0
    rm -rf "$root"
    return 1
}

# install_tool CRATE VERSION: puts a tool into the cache. With micromamba, conda-forge's build saves minutes of compiling.
install_tool() {
    local root=$FLOTILLA_CACHE/$1-$2 toolchain
    conda_install "$1" "$2" && return 0
    toolchain=$(rustup show active-toolchain 2>/dev/null | cut -d' ' -f1)
    echo "building $1 $2 into $root"
    # From a folder outside the workspace, and with a build that favours compile time: these are tools, not products.
    (cd "$scratch" && CARGO_TARGET_DIR=$scratch/target CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_DEBUG=0 \
        CARGO_PROFILE_RELEASE_CODEGEN_UNITS=16 CARGO_PROFILE_RELEASE_OPT_LEVEL=2 \
        cargo ${toolchain:+"+$toolchain"} install --quiet --locked --root "$root" --version "=$2" "$1")
    local status=$?
    rm -rf "$scratch/target"
    return $status
}

# pip_install PACKAGE VERSION: a Python package in an environment of its own, in the cache.
pip_install() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -e "$root/installed" ] && return 0
    echo "installing $1 $2 into $root"
    rm -rf "$root"
    python3 -m venv "$root" && "$root/bin/pip" install --quiet --disable-pip-version-check "$1==$2" && touch "$root/installed"
}

# npm_unpack PACKAGE VERSION: the files of a package, in the cache.
npm_unpack() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -d "$root/package" ] || (mkdir -p "$root" && cd "$root" && tar xzf "$(npm pack --silent "$1@$2")")
}

# npm_install PACKAGE VERSION: a package with its dependencies, in the cache.
npm_install() {
    local root=$FLOTILLA_CACHE/$1-$2
    [ -d "$root/node_modules/$1" ] || npm install --silent --ignore-scripts --no-audit --no-fund --prefix "$root" "$1@$2"
}

# debian_unpack SUITE PACKAGE...: the files of packages from another suite of Debian, in the cache. The machine keeps its own.
debian_unpack() (
    root=$FLOTILLA_CACHE/$2-$1 work=$scratch/debian-$1
    [ -d "$root" ] && return 0
    echo "unpacking ${*:2} of Debian $1 into $root"
    mkdir -p "$work/lists/partial" "$work/$2" && cd "$work/$2" || return 1
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $1 main" >"$work/sources"
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources" -o Dir::Etc::SourceParts=- -o "Dir::State::Lists=$work/lists"
        -o "Dir::Cache=$work" -o Dir::State::status=/dev/null -o Acquire::Languages=none -o APT::Sandbox::User=root)
    "${apt[@]}" update && "${apt[@]}" download "${@:2}" || return 1
    for package in *.deb; do dpkg -x "$package" "$root.part" || return 1; done
    mv "$root.part" "$root"
)

install_debian_packages() (
    missing=()
    for package in "${DEBIAN_PACKAGES[@]}"; do
        may_skip "$package" && continue
        dpkg-query -W -f '${db:Status-Abbrev}' "$package" 2>/dev/null | grep -q '^ii' || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    echo "installing ${missing[*]}"
    # Services of these packages must not start here: a policy that says no, for this installation only.
    policy=/usr/sbin/policy-rc.d
    if [ ! -e $policy ]; then
        trap 'rm -f $policy' EXIT
        printf '#!/bin/sh\nexit 101\n' >$policy && chmod +x $policy
    fi
    apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
)

may_install() { [ "${FLOTILLA_NO_INSTALL:-}" != 1 ]; }

# provide NEED PATH INSTALLER...: runs the installer, and adds the need to `lacking` if PATH does not exist afterwards.
provide() {
    may_skip "$1" && return
    # A path outside of the cache is the caller's own copy.
    if may_install && [[ $2 = "$FLOTILLA_CACHE"/* ]] && ! "${@:3}" || [ ! -e "$2" ]; then
        echo "$1 is missing: $2"
        lacking+=("$1")
    fi
}

stage_nextest() {
    if may_install && ! command -v cargo-nextest >/dev/null; then install_tool cargo-nextest "$NEXTEST_VERSION"; fi
    cargo nextest --version | sed -n 1p
}

stage_install() {
    local lacking=()
    if [[ $FLOTILLA_STORES = *ceph* ]] && ! may_skip ceph; then DEBIAN_PACKAGES+=(ceph-mon ceph-osd radosgw); fi
    if [ "$(id -u)" != 0 ]; then
        may_skip root || { echo "These tests need root. FLOTILLA_MAY_SKIP=root runs only those that do not."; return 1; }
    elif may_install && command -v apt-get >/dev/null; then
        install_debian_packages || return 1
    fi
    provide garage "$FLOTILLA_GARAGE" install_tool garage "$GARAGE_VERSION"
    provide minio "$FLOTILLA_MINIO" conda_install minio-server "$MINIO_VERSION"
    provide kubernetes "$FLOTILLA_KUBERNETES" conda_install kubernetes "$KUBERNETES_VERSION" \
        etcd==3.4.16 coredns==1.8.4 kubernetes-helm==4.2.0
    if [[ $FLOTILLA_STORES = *seaweedfs* ]]; then
        provide seaweedfs "$FLOTILLA_SEAWEEDFS" conda_install seaweedfs "$SEAWEEDFS_VERSION"
    fi
    provide cosign "$FLOTILLA_COSIGN" conda_install cosign "$COSIGN_VERSION"
    provide trivy "$FLOTILLA_TRIVY" conda_install trivy "$TRIVY_VERSION"
    provide clients "$FLOTILLA_CLIENTS" conda_install crane "$CRANE_VERSION" oras==1.2.3 docker-cli==29.5.2 docker-buildx==0.34.1
    provide ollama "$FLOTILLA_OLLAMA" conda_install ollama "$OLLAMA_VERSION" 'ollama=*=cpu*'
    provide engine "$FLOTILLA_ENGINE" debian_unpack "$ENGINE_SUITE" docker.io containerd
    if [ "$ENGINE_SUITE" = sid ]; then provide notation "$FLOTILLA_NOTATION" debian_unpack sid notation; fi
    provide oras "$FLOTILLA_ORAS" pip_install oras "$ORAS_VERSION"
    provide axe-core "$FLOTILLA_AXE" npm_unpack axe-core "$AXE_VERSION"
    provide oidc-provider "$FLOTILLA_OIDC_PROVIDER" npm_install oidc-provider "$OIDC_PROVIDER_VERSION"
    provide azurite "$FLOTILLA_AZURITE" npm_install azurite "$AZURITE_VERSION"
    provide cargo-deny "$cargo_deny" install_tool cargo-deny "$DENY_VERSION"
    if [ ${#lacking[@]} -gt 0 ]; then
        echo "Install what is missing, or leave its tests out with FLOTILLA_MAY_SKIP=\"${lacking[*]}\"."
        return 1
    fi
    stage_nextest
}
