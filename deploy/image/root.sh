#!/usr/bin/env bash
# root.sh BIN ROOT: fills the new folder ROOT with the files of the image. BIN has the two programs.
# Needs Debian or Ubuntu with the packages apache2-utils, binutils, busybox, ca-certificates and netcat-openbsd.
set -euo pipefail
[ $# = 2 ] || { sed -n '2,3s/^# //p' "$0" >&2 && exit 2; }
bin=$1 root=$2 here=$(dirname "$0")
for program in busybox htpasswd nc.openbsd strip; do
    command -v $program >/dev/null || { echo "root.sh: $program is not installed" >&2 && exit 3; }
done

umask 022
mkdir "$root"
mkdir -p "$root"/{bin,etc/docker/registry,etc/ssl/certs,root,run,usr/bin,usr/local/bin,usr/share/doc,var/lib}
# A container can run as any user.
mkdir -m 1777 "$root"/{tmp,var/lib/flotilla,var/lib/registry}

for program in flotilla flotillactl; do strip -o "$root/usr/local/bin/$program" "$bin/$program"; done
# Guides for registry:2 run htpasswd and a shell in the image, and their health checks run wget or nc.
install "$(command -v busybox)" "$root/bin"
install "$(command -v htpasswd)" "$root/usr/bin"
install "$(command -v nc.openbsd)" "$root/bin/nc" # that of busybox lacks -z
busybox --list | grep -vxE 'busybox|nc|wget' | while read -r name; do ln -s busybox "$root/bin/$name"; done
ln -s /bin/busybox "$root/usr/bin/env"
# Fails for busybox-static, whose shell would prefer its own wget and nc.
ldd "$root"/usr/local/bin/* "$root/usr/bin/htpasswd" "$root"/bin/{busybox,nc} |
    sed -nE 's|^\s(.* => )?(/[^ ]+) \(0x.*|\2|p' | sort -u | while read -r library; do install -D "$library" "$root$library"; done
install "$here"/{entrypoint,healthcheck}.sh "$root"
for program in curl wget; do install "$here/$program.sh" "$root/usr/bin/$program"; done
install -m 644 "$here/config.yml" "$root/etc/docker/registry"

# Names from the images of registry:2 and registry:3. A file that is mounted in /etc/distribution is also used.
ln -s /usr/local/bin/flotilla "$root/bin/registry"
ln -s docker/registry "$root/etc/distribution"
printf '%s\n' root:x:0:0::/root:/bin/sh flotilla:x:10001:10001::/var/lib/flotilla:/bin/false >"$root/etc/passwd"
printf '%s\n' root:x:0: flotilla:x:10001: >"$root/etc/group"
# The public CAs, without those that were added to this machine.
cat /usr/share/ca-certificates/mozilla/*.crt >"$root/etc/ssl/certs/ca-certificates.crt"
install -m 644 "$here/../../LICENSE" "$root/usr/share/doc/flotilla"
for package in apache2-utils busybox ca-certificates libc6 netcat-openbsd; do
    [ ! -e /usr/share/doc/$package/copyright ] || install -m 644 /usr/share/doc/$package/copyright "$root/usr/share/doc/$package"
done
