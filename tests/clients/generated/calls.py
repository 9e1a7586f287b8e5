"""Calls core routes and an application's resources with the output of openapi-python-client."""

import gzip
import importlib
import io
import json
import os
from pathlib import Path

from myapp import AuthenticatedClient, models
from myapp.types import File

client = AuthenticatedClient(os.environ["URL"], token=os.environ["TOKEN"], raise_on_unexpected_status=True)
paths = json.loads(Path("openapi.json").read_text())["paths"]


def module(operation):
    return importlib.import_module(f"myapp.api.{operation['tags'][0].replace(' ', '_')}.{operation['operationId']}")


modules = {f"{method} {path}": module(operation) for path in paths for method, operation in paths[path].items()}


def call(route, status=200, client=client, **arguments):
    response = modules[route].sync_detailed(client=client, **arguments)
    assert response.status_code == status, (route, response)
    if status >= 400:
        assert isinstance(response.parsed, models.ErrorEnvelope), (route, response)
        assert response.parsed.error_code == status and response.parsed.error, (route, response)
    return response.parsed


# Every enveloped result that needs no argument must parse.
parsed = 0
for path, methods in paths.items():
    if "{" not in path and '/Envelope"' in json.dumps(methods.get("get")):
        response = modules[f"get {path}"].sync_detailed(client=client)
        assert response.parsed.type_ == ("sync" if response.status_code == 200 else "error"), response
        parsed += response.status_code == 200
assert parsed >= 20, parsed

assert [(member.name, member.role) for member in call("get /core/1.0/cluster").metadata] == [("c1", "voter")]
call("get /core/1.0/cluster/{name}", 404, name="nobody")
call("get /core/1.0/cluster", 403, AuthenticatedClient(os.environ["URL"], token="wrong"))
results = call("post /core/internal/sql", body=models.SqlRequest(query="SELECT ?1, NULL", parameters=[7]))
assert results.metadata.results[0].rows == [[7, None]]
call("post /core/internal/sql", 400, body=models.SqlRequest(query="SELEC"))
assert gzip.decompress(call("get /core/1.0/backup").payload.read())

for name in "abc":
    assert call("post /1.0/disks", 201, body=models.DiskInput(name=name, bytes_=5)).metadata.name == name
call("post /1.0/disks", 409, body=models.DiskInput(name="a", bytes_=5))
call("post /1.0/disks", 400, body=models.DiskInput(name="a_b", bytes_=5))
page = call("get /1.0/disks", after="a", limit=1).metadata
assert isinstance(page, models.DiskPage) and page.items == [models.Disk(name="b", bytes_=5, zone=None)]
page = call("get /1.0/disks", others=models.DisksListOthers.from_dict({"name": "c"})).metadata
assert [disk.name for disk in page.items] == ["c"]
assert call("delete /1.0/disks/{name}", name="a") is None
call("get /1.0/disks/{name}", 404, name="a")
assert call("get /1.0/checks", name=["a", "b"], target="c1").metadata == ["a", "b"]
assert call("get /1.0/checks", 422, name=["a", "b", "c"]).metadata == ["a", "b", "c"]
settings = {"quota": {"bytes": 1}, "policies": {"a": "Mirror", "b": {"Copies": 3}}, "notes": [1, "x"]}
assert call("put /1.0/settings", body=models.SettingsInput.from_dict(settings)).metadata.to_dict() == settings
assert call("put /1.0/image", body=File(io.BytesIO(b"\0\xff"))).payload.read() == b"\0\xff"
assert call("put /1.0/text", body=File(io.BytesIO(b"text"))) == "text"
