"""What is inside the programs: a list in the format CycloneDX (SBOM), and the licences."""

import json
import re
import tomllib
import uuid
from pathlib import Path

from .files import ROOT, commit_time, digest, output


class Workspace:
    """What cargo knows of all crates."""

    def __init__(self):
        metadata = json.loads(output("cargo", "metadata", "--locked", "--all-features", "--format-version", "1"))
        self.target_dir = Path(metadata["target_directory"])
        self.packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
        self.version = next(version for name, version in self.packages if name == "microclusterd")
        locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
        self.checksums = {(package["name"], package["version"]): package.get("checksum") for package in locked}

    def crates_in(self, target):
        """The crates that are linked into the programs: no tests, no build scripts, no procedural macros."""
        command = ["cargo", "tree", "--locked", "-p", "microclusterd", "--edges", "normal,no-proc-macro"]
        tree = output(*command, "--features", "mimalloc", "--target", target.triple, "--prefix", "none")
        return [self.packages[key] for key in sorted(set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE)))]


def sbom(workspace, target, crates, binaries):
    def library(crate):
        name, version = crate["name"], crate["version"]
        component = {"type": "library", "name": name, "version": version}
        # Older crates write `MIT/Apache-2.0`.
        component["licenses"] = [{"expression": crate["license"].replace("/", " OR ")}]
        if checksum := workspace.checksums[name, version]:
            component |= {"purl": f"pkg:cargo/{name}@{version.replace('+', '%2B')}", "hashes": hashes(checksum)}
        return component

    # The standard library brings the C library of the target.
    rust = output("rustc", "--version").split()[1]
    others = [
        non_crate("sqlite", sqlite_version(crates), "blessing", "sqlite:sqlite"),
        non_crate("rust-std", rust, "MIT OR Apache-2.0", "rust-lang:rust"),
        non_crate("musl", musl_version(target.triple), "MIT", "musl-libc:musl"),
    ]
    files = [{"type": "file", "name": name, "hashes": hashes(digest(data))} for name, data in binaries.items()]
    application = {"type": "application", "name": "microclusterd", "version": workspace.version}
    document = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": commit_time(), "component": application},
        "components": files + [library(crate) for crate in crates] + [{"type": "library"} | other for other in others],
    }
    # Derived from the content, so that the build stays reproducible.
    document["serialNumber"] = uuid.uuid5(uuid.NAMESPACE_OID, json.dumps(document)).urn
    return json.dumps(document, indent=2).encode() + b"\n"


def non_crate(name: str, version: str, licence: str, product: str) -> dict[str, object]:
    """A library that is no crate, with the identifiers by which vulnerability scanners match it."""
    identifiers = {"purl": f"pkg:generic/{name}@{version}", "cpe": f"cpe:2.3:a:{product}:{version}:*:*:*:*:*:*:*"}
    return {"name": name, "version": version, "licenses": [{"expression": licence}]} | identifiers


def musl_version(triple: str) -> str:
    """The version of the C library that Rust ships for a target, from its object `version.lo`."""
    libraries = Path(output("rustc", "--print", "target-libdir", "--target", triple).strip())
    archive = (libraries / "self-contained/libc.a").read_bytes()
    header = re.search(rb"version\.l?o/ [ -~]{30,40}?(\d+) *`\n", archive)
    member = archive[header.end() : header.end() + int(header[1])] if header else b""
    if not (version := re.search(rb"(?<![ .\d])(1\.\d+\.\d+)\0", member)):
        raise SystemExit(f"cannot find the version of musl in {libraries}")
    return version[1].decode()


def licences(crates):
    """The licences that came with the crates of others. Each text is there once, after the crates that have it."""
    crates_by_text = {}
    for crate in crates:
        if crate["source"] is None:
            continue
        paths = sorted(Path(crate["manifest_path"]).parent.iterdir())
        paths = [path for path in paths if path.is_file() and re.match("licen[cs]e|copying|notice", path.name, re.I)]
        texts = [path.read_text(errors="replace").strip() for path in paths]
        for text in texts or [f"Under the licence {crate['license']}."]:
            crates_by_text.setdefault(text, []).append(f"{crate['name']} {crate['version']}")
    rule = "=" * 80
    return "".join(f"{rule}\n{', '.join(names)}\n\n{text}\n\n" for text, names in crates_by_text.items()).encode()


def sqlite_version(crates):
    bindings = next(crate for crate in crates if crate["name"] == "libsqlite3-sys")
    header = (Path(bindings["manifest_path"]).parent / "sqlite3/sqlite3.h").read_text()
    return re.search(r'#define SQLITE_VERSION\s+"(.+)"', header)[1]


def hashes(sha256):
    return [{"alg": "SHA-256", "content": sha256}]
