"""Prints, as JSON, the settings with which pip would install into the environment `argv[1]`."""

import glob
import importlib
import importlib.util
import json
import os
import sys
import sysconfig


def folder_of(package: str) -> str:
    spec = importlib.util.find_spec(package)
    return os.path.dirname(spec.origin) if spec and spec.origin else os.devnull


def find_pip() -> str:
    """Return a script that runs pip in an environment that does not have it."""
    runner = folder_of("pip") + "/__pip-runner__.py"
    if os.path.isfile(runner):
        return runner
    for folder in (folder_of("ensurepip") + "/_bundled", sysconfig.get_config_var("WHEEL_PKG_DIR")):
        for wheel in glob.glob(glob.escape(folder or os.devnull) + "/pip-*.whl"):
            sys.path.insert(0, wheel)
            return wheel + "/pip"
    sys.exit(sys.executable + " has neither pip 22.2 nor ensurepip")


program = find_pip()
# `pip config list` prints nothing if `quiet` is set, and leaves the precedence to its reader.
parser = importlib.import_module("pip._internal.commands").create_command("install").parser
default = parser.defaults["index_url"]
sys.prefix = sys.argv[1]
options = parser.parse_args([])[0]
rules = {
    "UV_CONSTRAINT": " ".join(options.constraints),
    "UV_REQUIRE_HASHES": "1" if options.require_hashes else "",
    "SSL_CERT_FILE": options.cert,
    "UV_INSECURE_HOST": " ".join(options.trusted_hosts),
}
more = options.extra_index_urls + options.find_links + (["no-index"] if options.no_index else [])
answer = {
    "program": program,
    "index": None if options.index_url.rstrip("/") == default else options.index_url,
    "more_sources": [it.rstrip("/") for it in more],
    "links": [it.rstrip("/") for it in options.find_links],
    "rules": {name: value for name, value in rules.items() if value},
}
print(json.dumps(answer))
