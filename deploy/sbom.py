"""Writes the CycloneDX bill of materials of a release to stdout. `scripts/release` calls it.

Usage: sbom.py VERSION COMMIT < CRATES

Each line of CRATES is a name, a version and a licence, as `cargo tree` prints them. Run it at the
root of the repository.
"""

import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

from cyclonedx.model import HashAlgorithm, HashType, Property
from cyclonedx.model.bom import Bom
from cyclonedx.model.component import Component, ComponentType
from cyclonedx.model.license import LicenseExpression
from cyclonedx.output.json import JsonV1Dot5
from packageurl import PackageURL


def component(kind: str, name: str, version: str, licence: str) -> Component:
    scope, _, base = name.rpartition("/")
    purl = PackageURL(kind, scope or None, base, version)
    # Older crates separate alternatives with a slash.
    licences = [LicenseExpression(re.sub(r" */ *", " OR ", licence))]
    return Component(name=name, version=version, purl=purl, bom_ref=str(purl), licenses=licences)


def crates() -> Iterator[Component]:
    locked = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    checksums = {(crate["name"], crate["version"]): crate.get("checksum") for crate in locked}
    for line in sys.stdin:
        name, version, licence = line.strip().split(" ", 2)
        version = version.removeprefix("v")
        crate = component("cargo", name, version, licence)
        crate.hashes.add(HashType(alg=HashAlgorithm.SHA_256, content=checksums[name, version]))
        yield crate


def scripts() -> Iterator[Component]:
    """Lists the JavaScript libraries that are bundled with the console."""
    notices = Path("api/ui/editor/vendor-licenses.txt").read_text()
    for name, version, licence in re.findall(r"^={8} (\S+) (\S+): (.+)$", notices, re.MULTILINE):
        yield component("npm", name, version, licence)


def main(version: str, commit: str) -> None:
    product = component("cargo", "quorate", version, "Apache-2.0")
    product.type = ComponentType.APPLICATION
    product.properties.add(Property(name="quorate:commit", value=commit))
    bom = Bom(components=[*crates(), *scripts()])
    bom.metadata.component = product
    bom.register_dependency(product, bom.components)
    print(JsonV1Dot5(bom).output_as_string(indent=2))


if __name__ == "__main__":
    main(*sys.argv[1:])
