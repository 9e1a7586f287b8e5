"""An OCI image for all architectures, as an archive of its layout. It has the programs and CA certificates."""

import json
from pathlib import Path

from .files import Entry, commit_time, digest, gzipped, tar

# The usual number of a user without rights in an image.
USER = 65532
STATE_DIR = "/state"
MEDIA_TYPE = "application/vnd.oci.image"
# Mozilla's list, and not the bundle in /etc, which also has the private CAs of the build machine.
CA_DIRECTORY = Path("/usr/share/ca-certificates/mozilla")
CA_NOTICE = b"The CA certificates come from Mozilla NSS, under the licence at https://mozilla.org/MPL/2.0/.\n"


def missing_tools() -> list[str]:
    return [] if any(CA_DIRECTORY.glob("*.crt")) else ["apt install ca-certificates"]


def ca_certificates() -> list[Entry]:
    """Without these, TLS connections to S3 and to OIDC issuers fail."""
    bundle = b"".join(path.read_bytes().rstrip() + b"\n" for path in sorted(CA_DIRECTORY.glob("*.crt")))
    notice = Entry("usr/share/doc/ca-certificates/copyright", CA_NOTICE)
    return [Entry("etc/ssl/certs/ca-certificates.crt", bundle), notice]


def layout(version, binaries_by_arch):
    blobs = []

    def blob(kind, data):
        """Adds a blob, and returns its descriptor."""
        blobs.append(Entry(f"blobs/sha256/{digest(data)}", data))
        return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": f"sha256:{digest(data)}", "size": len(data)}

    manifests = []
    for arch, binaries in binaries_by_arch.items():
        platform = {"architecture": arch, "os": "linux"}
        layer = file_system(binaries)
        root = {"type": "layers", "diff_ids": [f"sha256:{digest(layer)}"]}
        config = platform | {"created": commit_time(), "config": process(version), "rootfs": root}
        parts = {
            "config": blob("config.v1+json", json.dumps(config).encode()),
            "layers": [blob("layer.v1.tar+gzip", gzipped(layer))],
        }
        manifests.append(blob("manifest.v1+json", document("manifest", parts)) | {"platform": platform})
    names = {
        "org.opencontainers.image.ref.name": version,
        "io.containerd.image.name": f"localhost/microclusterd:{version}",
    }
    image = blob("index.v1+json", document("index", {"manifests": manifests})) | {"annotations": names}
    index = Entry("index.json", document("index", {"manifests": [image]}))
    return tar([Entry("oci-layout", b'{"imageLayoutVersion":"1.0.0"}'), index, *blobs])


def file_system(binaries):
    programs = [Entry(f"usr/bin/{name}", data, 0o755) for name, data in binaries.items()]
    # SQLite sorts large results in /tmp.
    directories = [Entry(STATE_DIR.lstrip("/"), None, 0o700, USER), Entry("tmp", None, 0o1777)]
    return tar([*programs, *ca_certificates(), *directories])


def process(version):
    return {
        "User": f"{USER}:{USER}",
        "Cmd": ["microclusterd"],
        "Env": ["PATH=/usr/bin", f"MICROCLUSTERD_STATE_DIR={STATE_DIR}", f"MICROCLUSTER_STATE_DIR={STATE_DIR}"],
        "Volumes": {STATE_DIR: {}},
        "Labels": {"org.opencontainers.image.version": version},
    }


def document(kind, fields):
    return json.dumps({"schemaVersion": 2, "mediaType": f"{MEDIA_TYPE}.{kind}.v1+json"} | fields).encode()
