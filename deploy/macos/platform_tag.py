"""Prints the wheel tag of a macOS binary, after checking that macOS on arm64 would load it.

The release is built on Linux, where the binary cannot be run.
"""

import hashlib
import struct
import sys
from collections.abc import Iterator
from pathlib import Path

ARM64_EXECUTABLE = (0xFEEDFACF, 0x0100000C, 2)
HEADER_BYTES = 32
LOAD_DYLIB, CODE_SIGNATURE, BUILD_VERSION = 0x0C, 0x1D, 0x32
SYSTEM_FOLDERS = ("/usr/lib/", "/System/Library/Frameworks/")


def load_commands(binary: bytes, wanted: int) -> Iterator[bytes]:
    (count,) = struct.unpack_from("<I", binary, 16)
    offset = HEADER_BYTES
    for _ in range(count):
        kind, size = struct.unpack_from("<II", binary, offset)
        if kind == wanted:
            yield binary[offset : offset + size]
        offset += size


def libraries(binary: bytes) -> Iterator[str]:
    for command in load_commands(binary, LOAD_DYLIB):
        (start,) = struct.unpack_from("<I", command, 8)
        yield command[start:].rstrip(b"\0").decode()


def is_signed(binary: bytes) -> bool:
    """Whether the signature has the hash of every page. Otherwise macOS kills the process."""
    command = next(load_commands(binary, CODE_SIGNATURE), None)
    if command is None:
        return False
    (signature,) = struct.unpack_from("<I", command, 8)
    directory = signature + struct.unpack_from(">I", binary, signature + 16)[0]
    hashes, _, _, _, limit = struct.unpack_from(">5I", binary, directory + 16)
    page = 1 << binary[directory + 39]
    pages = (binary[at : min(at + page, limit)] for at in range(0, limit, page))
    expected = b"".join(hashlib.sha256(content).digest() for content in pages)
    return bool(limit == signature) and binary.startswith(expected, directory + hashes)


def main(path: Path) -> None:
    binary = path.read_bytes()
    if struct.unpack_from("<II4xI", binary) != ARM64_EXECUTABLE:
        sys.exit(f"error: {path} is not a macOS executable for arm64")
    if not is_signed(binary):
        sys.exit(f"error: {path} has no valid signature")
    for library in libraries(binary):
        if not library.startswith(SYSTEM_FOLDERS):
            sys.exit(f"error: {path} needs {library}, which is not part of macOS")
    (oldest,) = struct.unpack_from("<I", next(load_commands(binary, BUILD_VERSION)), 12)
    # Since macOS 11, pip knows only tags whose minor version is 0.
    print(f"macosx_{oldest >> 16}_0_arm64")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
