#!/usr/bin/env bash
# Builds a Debian package and an archive for other distributions: build.sh OUT_FOLDER. PROFILE and
# BINARIES select the programs, as in ../profile.sh; VERSION is the package's version [default: the
# one in Cargo.toml]. TARGET=aarch64-unknown-linux-gnu builds for arm64, as in ci/env.sh. If RocksDB was linked
# as a library, the packages contain it.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
mkdir -p "$1"
out=$(cd "$1" && pwd)
cd "$here/../.."
. deploy/target.sh
. deploy/profile.sh
version=${VERSION:-}
[ -z "$version" ] || export SHOAL_VERSION=$version
[ -n "$version" ] || version=$(print_workspace_version)

provide_binaries shoal shoal-loadtest

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022
root=$work/root
share=$root/usr/share
mkdir -p "$root"/usr/{bin,lib/shoal,lib/systemd/system} "$root"/etc/{shoal,logrotate.d} "$share"/{doc/shoal,man/man1}
for program in shoal shoal-loadtest; do
    "${tools}strip" -o "$root/usr/bin/$program" "$binaries/$program"
    chmod 755 "$root/usr/bin/$program"
    run_program "$binaries/$program" man "$share/man/man1" >/dev/null
    install -d "$share"/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
    run_program "$binaries/$program" completion bash >"$share/bash-completion/completions/$program"
    run_program "$binaries/$program" completion zsh >"$share/zsh/vendor-completions/_$program"
    run_program "$binaries/$program" completion fish >"$share/fish/vendor_completions.d/$program.fish"
done
gzip -9n "$share"/man/man1/*
library=$(list_libraries "$binaries/shoal" | grep /librocksdb || true)
[ -z "$library" ] || install -m 644 "$library" "$root/usr/lib/shoal/librocksdb.so"
install -m 644 "$here/shoal.service" "$root/usr/lib/systemd/system/shoal.service"
install -m 644 "$here/shoal.logrotate" "$root/etc/logrotate.d/shoal"
install -m 640 "$here/shoal.toml" "$root/etc/shoal/shoal.toml"
install -m 644 LICENSE "$share/doc/shoal/copyright"
# The manual, with the files that it links to.
cp -RL --parents --no-preserve=mode README.md ARCHITECTURE.md CHANGELOG.md CONTRIBUTING.md SECURITY.md LICENSE docs \
    deploy/examples deploy/helm/shoal/values.yaml "$share/doc/shoal"
# Not under doc, which minimal systems leave out.
install -D -m 644 -t "$share/shoal" deploy/alerts.yaml
install -D -m 644 -t "$share/shoal/dashboards" deploy/dashboards/*.json
install -m 755 "$here/setup.sh" "$root/usr/lib/shoal/setup"

# The newest version of glibc's symbols that a program or library uses.
needed=$(find "$root/usr/bin" "$root/usr/lib/shoal" -type f ! -name setup -exec "${tools}objdump" -T {} + |
    sed -n 's/.*GLIBC_\([0-9.]*\)[^0-9.].*/\1/p' | sort -V | tail -n 1)

name=shoal-$version-linux-$machine
mkdir "$work/$name"
cp -a "$root/." "$work/$name"
install -m 755 "$here/install.sh" "$work/$name/install.sh"
tar -C "$work" --owner=0 --group=0 --sort=name -czf "$out/$name.tar.gz" "$name"
printf '%s\n' "$out/$name.tar.gz"

command -v dpkg-deb >/dev/null || exit 0
mkdir "$root/DEBIAN"
# dpkg sorts 0.2.0~dev before 0.2.0, but 0.2.0-dev after it.
debian_version=$(sed -E 's/-([a-z])/~\1/' <<<"$version")
cat >"$root/DEBIAN/control" <<EOF
Package: shoal
Version: $debian_version
Architecture: $architecture
Maintainer: Shoal
Section: web
Priority: optional
Depends: libc6 (>= $needed), libgcc-s1, libstdc++6, passwd
Recommends: logrotate, ca-certificates
Installed-Size: $(du -sk "$root" | cut -f1)
Description: peer-to-peer HTTP cache
 Shoal stands between clients and a web server, object store or registry.
 Nodes share what they have fetched, so each object leaves the origin once.
EOF
printf '/etc/shoal/shoal.toml\n/etc/logrotate.d/shoal\n' >"$root/DEBIAN/conffiles"
printf '#!/bin/sh\nset -e\n[ "$1" != configure ] || /usr/lib/shoal/setup\n' >"$root/DEBIAN/postinst"
install -m 755 "$here/prerm" "$here/postrm" "$root/DEBIAN"
chmod 755 "$root/DEBIAN/postinst"
# Packages built only for tests need not be small.
level=$([[ $profile =~ ^(dev|quick)$ ]] && echo 1 || echo 6)
dpkg-deb --root-owner-group -Zxz "-z$level" --build "$root" "$out/shoal_${version}_$architecture.deb" >/dev/null
printf '%s\n' "$out/shoal_${version}_$architecture.deb"
