"""Generates both clients from a running daemon, and runs their calls. Usage: run.py BINARIES TOOLS"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from harness import Member

binaries, tools = (Path(argument).resolve() for argument in sys.argv[1:])
with (
    tempfile.TemporaryDirectory() as directory,
    Member(Path(directory, "c1"), binaries, program="openapi-daemon", host="127.0.0.1") as member,
):
    root = Path(directory)
    member.initialise(member)
    shutil.copytree(Path(__file__).parent, root, dirs_exist_ok=True)
    (root / "node_modules").symlink_to(tools / "node_modules")
    (root / "openapi.json").write_text(member.microctl("query", "/core/1.0/openapi.json"))
    # Skips formatting the generated code.
    (root / "config.yml").write_text("post_hooks: []")
    environment = {
        "PATH": f"{tools}/bin:{tools}/node_modules/.bin:{os.environ['PATH']}",
        "URL": f"https://{member.address}",
        "TOKEN": member.microctl("users", "token", "tester", "--group", "admins"),
        "SSL_CERT_FILE": str(member.state / "trust.pem"),
        "NODE_EXTRA_CA_CERTS": str(member.state / "trust.pem"),
    }
    for command in (
        "openapi-python-client generate --path openapi.json --meta none --output-path myapp --config config.yml "
        + "--fail-on-warning",
        "python calls.py",
        "openapi-typescript openapi.json --default-non-nullable=false --output myapp.mts",
        "tsc --strict --skipLibCheck --noEmit --module nodenext calls.mts",
        "node calls.mts",
    ):
        print(command, flush=True)
        subprocess.run(command.split(), cwd=root, env=environment, timeout=300, check=True)
