"""Archives that depend on their contents and on the time of the commit alone."""

import functools
import gzip
import hashlib
import io
import os
import subprocess
import tarfile
import time
from pathlib import Path, PurePosixPath
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]


class Entry(NamedTuple):
    """A file of an archive; without data, a directory."""

    path: str
    data: bytes | None
    mode: int = 0o644
    owner: int = 0


@functools.cache
def commit_seconds():
    """The time of all files, in seconds since 1970."""
    return int(os.environ.get("SOURCE_DATE_EPOCH") or output("git", "log", "-1", "--format=%ct"))


def commit_time():
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(commit_seconds()))


def tar(entries, prefix=""):
    """The entries, and the directories above them."""
    parents = {str(parent) for entry in entries for parent in PurePosixPath(entry.path).parents} - {"."}
    by_path = {path: Entry(path, None, 0o755) for path in parents} | {entry.path: entry for entry in entries}
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path, entry in sorted(by_path.items()):
            header = tarfile.TarInfo(prefix + path)
            header.type = tarfile.DIRTYPE if entry.data is None else tarfile.REGTYPE
            header.size, header.mode, header.mtime = len(entry.data or b""), entry.mode, commit_seconds()
            header.uid = header.gid = entry.owner
            archive.addfile(header, io.BytesIO(entry.data or b""))
    return buffer.getvalue()


def gzipped(data):
    return gzip.compress(data, mtime=0)


def digest(data):
    return hashlib.sha256(data).hexdigest()


def output(*command):
    """What a command prints."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, cwd=ROOT).stdout
