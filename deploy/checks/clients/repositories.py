"""Rows of conda, dnf and Maven. Their repositories are files, made here and served by nginx."""

import hashlib
import io
import json
import tarfile

from bench import digest, originals, run
from packages import PACKAGE_BYTES, preset, public, put, zipped

RPM_SPEC = """Name: sample
Version: 1.0
Release: 1
Summary: sample
License: MIT
BuildArch: noarch
%description
sample
%install
install -D {data} %{{buildroot}}/usr/share/sample/data.bin
%files
/usr/share/sample/data.bin
"""
POM = ("<project><modelVersion>4.0.0</modelVersion><groupId>{}</groupId><artifactId>{}</artifactId>"
       "<version>{}</version>{}</project>")
# Maven downloads an extension without a plugin.
EXTENSION = ("<packaging>pom</packaging><build><extensions><extension><groupId>example</groupId>"
             "<artifactId>sample</artifactId><version>1.0</version></extension></extensions></build>")
MIRROR = ("<settings><localRepository>{}</localRepository><mirrors><mirror><id>shoal</id><mirrorOf>*</mirrorOf>"
          "<url>{}/maven2</url></mirror></mirrors></settings>")


def conda(bench):
    """A channel with only `repodata.json`, so the client's first requests get 404."""
    data = bench.content(PACKAGE_BYTES)
    facts = {"name": "sample", "version": "1.0", "build": "0", "build_number": 0, "depends": [],
             "noarch": "generic", "subdir": "noarch"}
    files = {"info/index.json": json.dumps(facts).encode(), "info/files": b"share/data.bin\n",
             "share/data.bin": data}
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:bz2") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    package, name, folder = packed.getvalue(), "sample-1.0-0.tar.bz2", bench.new_folder("channel")
    put(folder, f"main/noarch/{name}", package)
    listed = {name: {**facts, "sha256": digest(package), "size": len(package)}}
    for subdir, packages in (("noarch", listed), ("linux-64", {})):
        put(folder, f"main/{subdir}/repodata.json", json.dumps({"info": {"subdir": subdir}, "packages": packages}))

    def client(edge, home):
        run(home, "micromamba", "create", "--yes", "--no-rc", "--root-prefix", home / "root", "--prefix",
            home / "env", "--platform", "linux-64", "--override-channels", "--channel", f"{edge}/main", "sample")
    return public(bench.files(folder), client, originals(data), preset("conda"))


def dnf(bench):
    made, folder = bench.new_home(), bench.new_folder("repository")
    put(made, "data.bin", bench.content(PACKAGE_BYTES))
    put(made, "sample.spec", RPM_SPEC.format(data=made / "data.bin"))
    run(made, "rpmbuild", "-bb", "--define", f"_rpmdir {folder}", "sample.spec")
    run(made, "createrepo_c", folder)

    def client(edge, home):
        run(home, "dnf", "install", "--assumeyes", "--downloadonly", "--destdir", home / "got", "--installroot",
            home / "root", "--releasever", "1", "--nogpgcheck", "--repofrompath", f"shoal,{edge}/", "--repo",
            "shoal", "sample")
    return public(bench.files(folder), client, originals(*folder.glob("noarch/*.rpm")), preset("dnf"))


def maven(bench):
    """Maven fetches `.pom`, `.jar` and `.sha1`. curl adds the files that Gradle fetches."""
    folder, sample = bench.new_folder("repository"), "maven2/example/sample/1.0/sample-1.0"
    # Maven before 3.9 adds this library to every extension.
    utilities = "maven2/org/codehaus/plexus/plexus-utils/1.1/plexus-utils-1.1"
    wanted = {f"{sample}.jar": zipped({"data.bin": bench.content(PACKAGE_BYTES)}),
              f"{sample}.aar": zipped({"data.bin": bench.content(1000)}), f"{sample}.module": b"{}",
              f"{sample}.pom": POM.format("example", "sample", "1.0", "").encode()}
    for path, data in {**wanted, f"{utilities}.jar": zipped({"empty": b""})}.items():
        put(folder, path, data)
        put(folder, f"{path}.sha1", hashlib.sha1(data).hexdigest())

    def client(edge, home):
        put(home, "pom.xml", POM.format("example", "app", "1", EXTENSION))
        put(home, "settings.xml", MIRROR.format(home / "repository", edge))
        run(home, "mvn", "--batch-mode", "--strict-checksums", "--settings", "settings.xml", "--global-settings",
            "settings.xml", "validate")
        run(home, "curl", "--silent", "--show-error", "--fail", "--remote-name-all", f"{edge}/{sample}.aar",
            f"{edge}/{sample}.module")
    return public(bench.files(folder), client, originals(*wanted.values()), preset("maven"))


ROWS = {"conda": ("micromamba create", conda), "dnf": ("dnf install", dnf), "maven": ("mvn", maven)}
