"""The readers of backup files: standard tools, `microctl`, and jobs that copy a file while it is replaced."""

import contextlib
import gzip
import io
import json
import sqlite3
import tarfile
import zlib
from pathlib import Path
from typing import BinaryIO

from harness import wait_for
from observed_cluster import ObservedCluster

# Incompressible, and more than the step in which the daemon frees a large file of its own.
FILL = "CREATE TABLE blobs (data); INSERT INTO blobs SELECT randomblob(1 << 20) FROM (VALUES (1), (2), (3))"


def standard_tools(cluster: ObservedCluster) -> None:
    c1, file, unpacked = cluster.members[0], cluster.root / "small.tar.gz", cluster.root / "unpacked"
    c1.microctl("backup", str(file))
    cluster.record("backup mode", oct(file.stat().st_mode))
    cluster.record("backup is whole", is_whole(file.read_bytes()))
    streamed = cluster.run(str(cluster.binaries / "microctl"), "--state-dir", str(c1.state), "backup", "-")
    cluster.record("backup on stdout is whole", is_whole(streamed.stdout))
    with tarfile.open(file, "r|gz") as archive:
        cluster.record("backup entries", [(entry.name, entry.type.decode(), oct(entry.mode)) for entry in archive])
    unpacked.mkdir()
    done = cluster.run("sh", "-c", f"cd unpacked && tar xzf ../{file.name} && sha256sum -c SHA256SUMS")
    cluster.record("backup checksums", {"exit": done.returncode, "output": (done.stdout + done.stderr).decode()})
    manifest = json.loads((unpacked / "backup.json").read_text())
    cluster.record("backup manifest", {field: type(value).__name__ for field, value in manifest.items()})
    cluster.record("backup format", manifest["format"])
    with contextlib.closing(sqlite3.connect(f"file:{unpacked}/state.db?mode=ro", uri=True)) as database:
        for query in ("PRAGMA integrity_check", "PRAGMA journal_mode", "SELECT * FROM hosts"):
            cluster.record(f"backup {query}", database.execute(query).fetchall())


def repacked_and_corrupt_files(cluster: ObservedCluster) -> None:
    original = (cluster.root / "small.tar.gz").read_bytes()
    plain = gzip.decompress(original)
    with tarfile.open(fileobj=io.BytesIO(plain)) as archive:
        entries = {entry.name: plain[entry.offset_data :][: entry.size] for entry in archive}
    for label, content in {
        "original": original,
        "recompressed": gzip.compress(plain, 1),
        "uncompressed": plain,
        "in two gzip members": gzip.compress(plain[:4096]) + gzip.compress(plain[4096:]),
        "padded": original + bytes(512),
        "repacked": pack(entries),
        "in reverse order": pack(dict(reversed(entries.items()))),
        "with another file": pack({**entries, "README": b"text"}),
        "without checksums": pack({name: data for name, data in entries.items() if name != "SHA256SUMS"}),
        "with a changed row": pack({**entries, "state.db": entries["state.db"].replace(b"e+f", b"e+g")}),
        "with a changed manifest": pack({**entries, "backup.json": entries["backup.json"] + b" "}),
        "cut in half": original[: len(original) // 2],
        "without the gzip trailer": original[:-8],
    }.items():
        (cluster.root / "variant").write_bytes(content)
        cluster.microctl(cluster.members[0], f"backup check, {label}", "backup", "check", "variant")


def readers_of_replaced_files(cluster: ObservedCluster) -> None:
    c1, storage = cluster.members[0], cluster.root / "storage"
    c1.sql(FILL)
    overlay, file = overlay_wrapper(cluster), storage / "nightly.tar.gz"
    backup = (str(cluster.binaries / "microctl"), "--state-dir", str(c1.state), "backup")
    c1.microctl("backup", str(file))
    commands = {"directly": (*backup, str(file)), "through a mount": (*overlay, *backup, f"share/{file.name}")}
    for way, command in commands.items():
        with file.open("rb") as reader:
            cluster.record(f"backup replaced {way} exit", cluster.run(*command).returncode)
            cluster.record(f"backup replaced {way} is whole for its reader", is_whole(reader.read()))
    file.unlink()


def readers_of_expired_files(cluster: ObservedCluster) -> None:
    c3, storage = cluster.members[2], cluster.root / "storage"
    c3.stop()
    schedule = ("--backup-every", "3s", "--backup-keep", "1", "--backup-dir", str(cluster.root / "share"))
    c3.start(*schedule, wrapper=overlay_wrapper(cluster))
    with contextlib.ExitStack() as stack:
        readers: list[BinaryIO] = []

        def open_backup() -> bool:
            readers.extend(stack.enter_context(file.open("rb")) for file in sorted(storage.glob("[!.]*.tar.gz"))[:1])
            return bool(readers)

        wait_for("a scheduled backup", open_backup)
        wait_for("the expiry of a backup", lambda: not Path(readers[0].name).exists())
        # The daemon has finished with the expired file by the time of its next backup.
        present = set(storage.glob("[!.]*.tar.gz"))
        wait_for("another backup", lambda: set(storage.glob("[!.]*.tar.gz")) - present)
        cluster.record("backup expired through a mount is whole for its reader", is_whole(readers[0].read()))
    c3.restart()
    cluster.members[0].sql("DROP TABLE blobs")


def overlay_wrapper(cluster: ObservedCluster) -> tuple[str, ...]:
    """The prefix of a command that sees the directory `storage` as `share`. Like a file server, this hides readers."""
    lower, storage, work, share = directories = [cluster.root / name for name in ("lower", "storage", "work", "share")]
    for directory in directories:
        directory.mkdir(exist_ok=True)
    options = f"lowerdir={lower},upperdir={storage},workdir={work},userxattr"
    script = 'mount -t overlay overlay -o "$1" "$2" && shift 2 && exec "$@"'
    wrapper = ("unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh", options, str(share))
    if (trial := cluster.run(*wrapper, "true")).returncode:
        raise RuntimeError(f"this scenario needs overlayfs in a user namespace: {trial.stderr.decode()}")
    return wrapper


def is_whole(content: bytes) -> bool:
    """Whether this is exactly one complete gzip member. Released versions read only the first one."""
    decoder = zlib.decompressobj(zlib.MAX_WBITS | 16)
    decoder.decompress(content)
    return decoder.eof and not decoder.unused_data


def pack(entries: dict[str, bytes]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz", compresslevel=1) as archive:
        for name, data in entries.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


BACKUP_SCENARIOS = (standard_tools, repacked_and_corrupt_files, readers_of_replaced_files, readers_of_expired_files)
