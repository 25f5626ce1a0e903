# SPDX-License-Identifier: MIT
"""image-sbom names the packages of an image's files, and notices each difference."""
import json
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
LIBRARY = Path("/lib/x86_64-linux-gnu/libc.so.6")
PROGRAM = "usr/bin/layer4-lb"


def sbom(*words):
    return subprocess.run([ROOT / "scripts/packaging/image-sbom", *map(str, words)],
                          capture_output=True, text=True, check=False)


@pytest.fixture
def image(tmp_path):
    """(root, SBOM) of a small image: a program of ours, a library and a generated file."""
    if not (LIBRARY.exists() and shutil.which("dpkg")):
        pytest.skip("no Debian on x86-64")
    root = tmp_path / "root"
    for path in (LIBRARY, Path("/etc/ssl/certs/ca-certificates.crt")):
        (root / path.parent.relative_to("/")).mkdir(parents=True)
        shutil.copy(path, root / path.relative_to("/"))
    (root / PROGRAM).parent.mkdir(parents=True)
    (root / PROGRAM).write_text("program")
    written = sbom("1.2.3", root)
    assert not written.returncode, written.stderr
    (tmp_path / "sbom").write_text(written.stdout)
    return root, tmp_path / "sbom"


def test_each_file_belongs_to_the_package_that_it_comes_from(image):
    _, path = image
    told = json.loads(path.read_text())
    version = subprocess.run(["dpkg-query", "-W", "-f", "${Version}", "libc6"], check=True,
                             capture_output=True, text=True).stdout
    packages = {p["name"]: p["versionInfo"] for p in told["packages"]}
    assert packages["layer4-lb"] == "1.2.3" and packages["libc6"] == version
    names = {p["SPDXID"]: p["name"] for p in told["packages"]}
    files = {f["SPDXID"]: f["fileName"] for f in told["files"]}
    assert {(names[r["spdxElementId"]], files[r["relatedSpdxElement"]])
            for r in told["relationships"] if r["relationshipType"] == "CONTAINS"} == {
        ("layer4-lb", f"./{PROGRAM}"), ("libc6", f".{LIBRARY}"),
        ("ca-certificates", "./etc/ssl/certs/ca-certificates.crt")}


def test_differences_between_sbom_and_image_are_found(image):
    root, path = image
    assert not sbom("--check", path, root).returncode
    (root / PROGRAM).write_text("another program")
    (root / LIBRARY.relative_to("/")).unlink()
    (root / "extra").touch()
    checked = sbom("--check", path, root)
    assert checked.returncode == 1
    assert [line.split(": ")[0] for line in checked.stdout.splitlines()] == [
        "extra", str(LIBRARY.relative_to("/")), PROGRAM]
