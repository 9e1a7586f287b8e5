"""The package for Debian and Ubuntu, in the format of deb(5)."""

import hashlib
import lzma
import os

from .files import ROOT, Entry, commit_seconds, gzipped, tar

FILES = {
    "packaging/microclusterd.service": "usr/lib/systemd/system/microclusterd.service",
    "packaging/sysusers.d/microclusterd.conf": "usr/lib/sysusers.d/microclusterd.conf",
    "doc/alerts.yml": "usr/share/microclusterd/alerts.yml",
    "doc/haproxy.cfg": "usr/share/microclusterd/haproxy.cfg",
    "doc/dashboard.json": "usr/share/microclusterd/dashboard.json",
}
# What `programs.help_texts` generates, and where it is installed.
HELP = (
    ("man", "usr/share/man/man1/microctl.1.gz"),
    ("daemon", "usr/share/man/man8/microclusterd.8.gz"),
    ("bash", "usr/share/bash-completion/completions/microctl"),
    ("zsh", "usr/share/zsh/vendor-completions/_microctl"),
    ("fish", "usr/share/fish/vendor_completions.d/microctl.fish"),
)
SCRIPTS = ROOT / "packaging/debian"


def package(version, arch, binaries, texts, generated, *, compressed=True):
    data = [Entry(f"usr/bin/{name}", program, 0o755) for name, program in binaries.items()]
    data += [Entry(path, (ROOT / source).read_bytes()) for source, path in FILES.items()]
    data += [Entry(f"usr/share/doc/microclusterd/{name}", text) for name, text in texts.items()]
    data += [Entry(path, gzipped(generated[name]) if path.endswith(".gz") else generated[name]) for name, path in HELP]
    data.append(Entry("usr/share/doc/microclusterd/copyright", copyright_file()))
    size_kib = sum(len(entry.data) // 1024 + 1 for entry in data)
    values = {"version": upstream_version(version), "arch": arch, "size_kib": size_kib, "maintainer": maintainer()}
    fields = (SCRIPTS / "control").read_text().format(**values)
    sums = "".join(f"{hashlib.md5(entry.data).hexdigest()}  {entry.path}\n" for entry in data)
    control = [Entry("control", fields.encode()), Entry("md5sums", sums.encode())]
    control += [Entry(name, (SCRIPTS / name).read_bytes(), 0o755) for name in ("postinst", "prerm", "postrm")]
    members = {
        "debian-binary": b"2.0\n",
        "control.tar.xz": lzma.compress(tar(control, prefix="./")),
    }
    archive = tar(data, prefix="./")
    members |= {"data.tar.xz": lzma.compress(archive)} if compressed else {"data.tar": archive}
    return b"!<arch>\n" + b"".join(ar_member(name, content) for name, content in members.items())


def upstream_version(version: str) -> str:
    """Converts a semantic version. Only with `~` does a pre-release sort before its release."""
    release, plus, build = version.partition("+")
    return release.replace("-", "~", 1) + plus + build


def maintainer() -> str:
    """The publisher, from the variables that Debian's own tools read."""
    name, address = os.environ.get("DEBFULLNAME", "The microcluster project"), os.environ.get("DEBEMAIL")
    return f"{name} <{address}>" if address else name


def copyright_file() -> bytes:
    """The file that Debian policy requires, in its machine-readable format."""
    _, notice, *terms = (ROOT / "LICENSE-MIT").read_text().strip().split("\n\n")
    mit = "".join(f" {line or '.'}\n" for line in "\n\n".join(terms).splitlines())
    return f"""\
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: microcluster
Comment: The binaries statically link libraries whose licences are in LICENSES-OF-OTHERS.

Files: *
Copyright: {notice.removeprefix("Copyright (c) ")}
License: Expat or Apache-2.0

License: Expat
{mit}
License: Apache-2.0
 The full text is in /usr/share/common-licenses/Apache-2.0.
""".encode()


def ar_member(name, content):
    header = f"{name:<16}{commit_seconds():<12}{0:<6}{0:<6}{100644:<8}{len(content):<10}`\n"
    return header.encode() + content + b"\n" * (len(content) % 2)
