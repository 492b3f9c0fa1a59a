"""Compares COPY and ADD with BuildKit.

Usage: copies.py DOCKER_SOCKET SWARMD_SOCKET [STEP]

Each case combines a form of source with a form of destination, and with the type of file that the
image already has there. Both engines must fail, or build images with the same files. With STEP,
only every STEPth combination runs.
"""

import http.client
import io
import itertools
import json
import socket
import sys
import tarfile
from concurrent.futures import ThreadPoolExecutor

# Files that the runtime adds to a container.
RUNTIME_FILES = (".dockerenv", "dev", "etc", "proc", "sys")
# Every source produces an entry named `f`.
SOURCES = [
    "COPY f {}",
    "COPY [f] {}",
    "COPY f g {}",
    "COPY links/f {}",
    "COPY links/* {}",
    "COPY files {}",
    "COPY dirs {}",
    "COPY links {}",
    "COPY f dirs {}",
    "COPY --link f {}",
    "COPY --link dirs {}",
    "COPY <<f {}\nheredoc\nf",
    "ADD files.tar {}",
    "ADD dirs.tar {}",
]
DESTINATIONS = ["/d", "/d/", "/to-d/.", "/d/f", "/d/f/"]
# What `/d/f` is in the image.
EXISTING = {
    "nothing": {},
    "file": {"d/f": "old"},
    "directory": {"d/f/": "", "d/f/old": "old"},
    "link to a file": {"d/f": "->/real"},
    "link to a directory": {"d/f": "->../real-dir"},
    "dangling link": {"d/f": "->/missing"},
}
# Instructions whose result does not depend on an existing file.
OTHERS = [
    "COPY f g /new",
    "COPY [fg] /new",
    "COPY files dirs /new",
    "COPY files f /new",
    "COPY links /new/\nCOPY links/f /new/",
    "COPY dangling/* /new/",
    "COPY dangling/f /new/",
    "COPY none* /new/",
    "COPY **/x /new/",
    "COPY f /new/.",
    "COPY f /new/sub/..",
    "COPY f /real/",
    "COPY dirs /real",
    "COPY --chown=5:6 dirs /new/sub",
    "COPY --chown=5:6 f /new/sub/",
    "COPY --chmod=700 dirs /new",
    "COPY --chmod=+x f /new/",
    "COPY --chmod=u=rwX,go=rX dirs /new/sub",
    "COPY --chmod=go-rwx,u+s dirs /new",
    "COPY --chmod=g=u,o-r,+t f /",
    "COPY --chmod=a=X,u+rw links /d",
    "COPY --chmod=u+z f /",
    "COPY --chmod=+x <<f /\nheredoc\nf",
    "COPY --exclude=f [fg] /new/",
    "COPY --exclude=f --exclude=!f/x dirs /new/",
    "ADD --exclude=f dirs.tar /new/",
    "COPY --link --chmod=755 f /to-d/",
    "ADD --chown=5:6 dirs.tar /new/sub",
    "ADD --chmod=700 dirs.tar /new",
    "ADD files.tar f /new",
    "COPY --chown=5: f /",
    "COPY f <<E\nheredoc\nE",
    "WORKDIR /real",
    "FROM scratch AS context\nONBUILD COPY <<f /\nheredoc\nf\nFROM context",
]


class Connection(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("engine", timeout=120)
        self.path = path

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


def call(engine, method, path, body=None, content_type="application/json"):
    connection = Connection(engine)
    connection.request(method, path, body, {"Content-Type": content_type})
    data = connection.getresponse().read()
    connection.close()
    return data


def archive(files, dir_mode=0o750):
    """Returns a tar archive. A name with a slash is a directory, and `->TARGET` a symlink."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as tar:
        for name, content in files.items():
            data = content.encode() if isinstance(content, str) else content
            info = tarfile.TarInfo(name)
            if name.endswith("/"):
                info.type, info.mode = tarfile.DIRTYPE, dir_mode
            elif data.startswith(b"->"):
                info.type, info.linkname = tarfile.SYMTYPE, data[2:].decode()
            else:
                info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
    return output.getvalue()


def context(instruction, existing):
    base = {"d/": "", "to-d": "->d", "real": "real", "real-dir/": "", **EXISTING[existing]}
    return archive({
        "Dockerfile": f"FROM scratch\nADD base.tar /\n{instruction}\n",
        "base.tar": archive(base, dir_mode=0o711),
        "f": "new f",
        "g": "new g",
        "files/": "",
        "files/f": "files f",
        "dirs/": "",
        "dirs/f/": "",
        "dirs/f/x": "dirs x",
        "links/": "",
        "links/f": "->../g",
        "dangling/": "",
        "dangling/f": "->none",
        "files.tar": archive({"f": "archived f"}),
        "dirs.tar": archive({"f/": "", "f/x": "archived x"}),
        "implied.tar": archive({"d/f/x": "archived x"}),
    })


def describe(tar, entry):
    attributes = f"{entry.mode & 0o7777:o} {entry.uid}:{entry.gid}"
    if entry.issym():
        return f"{entry.name} -> {entry.linkname}"
    if entry.isdir():
        return f"{entry.name}/ {attributes}"
    return f"{entry.name} {attributes} {tar.extractfile(entry).read()}"


def build(engine, case):
    """Returns the files of the image, or None, and the error."""
    output = call(engine, "POST", "/build?version=2", context(*case), "application/x-tar")
    messages = [json.loads(line) for line in output.splitlines() if line.strip()]
    ids = [message["aux"]["ID"] for message in messages if message.get("id") == "moby.image.id"]
    if not ids:
        return None, messages[-1].get("error", messages[-1])

    config = json.dumps({"Image": ids[0], "Cmd": ["none"]})
    container = json.loads(call(engine, "POST", "/containers/create", config))["Id"]
    exported = call(engine, "GET", f"/containers/{container}/export")
    call(engine, "DELETE", f"/containers/{container}")

    with tarfile.open(fileobj=io.BytesIO(exported)) as tar:
        entries = [entry for entry in tar if entry.name.split("/")[0] not in RUNTIME_FILES]
        return {describe(tar, entry) for entry in entries}, None


def compare(engines, case):
    """Prints the difference, if there is one, and returns whether the engines agree."""
    (expected, expected_error), (actual, error) = (build(engine, case) for engine in engines)
    if expected != actual:
        common = expected & actual if expected and actual else set()
        docker = expected_error or sorted(expected - common)
        here = error or sorted(actual - common)
        print(f"{case}\n  Docker: {docker}\n  here:   {here}", flush=True)
    return expected == actual


def main():
    engines = sys.argv[1:3]
    step = int(sys.argv[3]) if len(sys.argv) > 3 else 1
    for engine in engines:
        files, error = build(engine, ("", "nothing"))
        assert files, error

    forms = [source.format(path) for source, path in itertools.product(SOURCES, DESTINATIONS)]
    cases = [(instruction, "nothing") for instruction in OTHERS]
    cases += [("ADD implied.tar /", existing) for existing in EXISTING]
    cases += list(itertools.product(forms, EXISTING))[::step]
    with ThreadPoolExecutor(4) as pool:
        results = list(pool.map(lambda case: compare(engines, case), cases))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
