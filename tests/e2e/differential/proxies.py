"""Sends generated exchanges through nginx, Traefik and a route, and compares what arrives.

Usage: proxies.py NGINX TRAEFIK SWARMD_SOCKET TASK_PID COUNT FIRST_SEED

It must run as root, in a private network namespace. The route must lead from http://app.test to
port 8080 of the task, where this script listens.

An exchange depends only on its seed, and has at most a few unusual features. If nginx or Traefik
forwards it, so must the route, and each aspect of it must arrive as it does through one of them.
The exceptions in `DELIBERATE` are listed in docs/reference/http-protocols.md.
"""

import collections
import contextlib
import dataclasses
import hashlib
import os
import pathlib
import random
import re
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse

from daemons import Engine, network_of

TASK_PORT, TRAEFIK_PORT, NGINX_PORT, NGINX_HTTP2_PORT = 8080, 8081, 8082, 8083
TIMEOUT = 20
# The seed of the exchange without unusual features.
READINESS_SEED = -1

METHODS = ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "HEAD", "PROPFIND", "PURGE", "M-SEARCH"]
AMBIGUOUS_PATHS = ["/100%", "/%00", "/a/..%2Fb", "/a/..;/b"]
PATHS = [
    *(f"/a{character}b" for character in "!\"$&'()*+,:;<=>@[\\]^`{|}~"),
    *["/%41", "/%7e", "/a%2Fb", "/a%2fb", "/a%20b", "/a%25b", "/%C3%A9", "/%E9", "/é", "/a%3Fb"],
    *["/a/", "/a//b", "/a/./b", "/a/../b", "/...", "/.hidden", "/a;b=c/d", "/" + "a" * 4000],
    *[*AMBIGUOUS_PATHS, "/\udce9"],
]
QUERIES = [
    *(f"?a={character}b" for character in "!\"$&'()*+,/:;<=>?@[\\]^`{|}~"),
    *["?", "?&&", "?a", "?a=%", "?a=%zz", "?a=%00", "?a=é", "?a=%E9", "?a=/../b", "?b=1&a=2&b=3"],
    *['?q={"a":["<b>",1]}', "?q=" + '"a",' * 500, "?a=\udce9"],
]
HEADERS = [
    *(["App: " + value] for value in ["", "a  b", "a\tb", "é", "\udce9", '"a", b', "a" * 3000]),
    *[["APP-upper: a"], ["App_Underscore: a"], ["App.Dot: a"], ["App:tight"], ["App: \tpadded "]],
    *[["App: 1", "App-Other: 2", "App: 3"], [f"App-{n}: a" for n in range(150)]],
    *[["App: a", " folded"], ["App Space: a"], ["App : a"], ["App: a\x01b"], ["App: a\x7fb"]],
    ["Connection: App-Hop", "App-Hop: a"],
]
REQUEST_HEADERS = [
    *[["Cookie: a=1; b=2"], ["Cookie: a=1", "Cookie: b=2"], ["Authorization: Bearer a"]],
    *[["Range: bytes=0-1"], ['If-None-Match: W/"a"'], ["Accept-Encoding: gzip"], ["TE: trailers"]],
]
RESPONSE_HEADERS = [
    *[["Set-Cookie: a=1", "Set-Cookie: b=2"], ["Location: /a b"], ["Content-Encoding: br"]],
    *[['ETag: "a"'], ["WWW-Authenticate: Basic", "WWW-Authenticate: Bearer"], ["Vary: *"]],
]
STATUSES = ["201 Created", "204 No Content", "206 Partial", "301 Moved", "304 Not Modified"]
STATUSES += ["401 Denied", "404 Not Found", "418 Teapot", "200", "200 ", "200 Très bien", "299 A"]
STATUSES += ["500 Failed", "503 Busy", "599 A", "999 A"]
INTERIM = [["103 Early Hints\r\nLink: </a>"], ["102 Processing"] * 2, ["100 Continue"]]
BODY_SIZES = [0, 1, 5000, 200_000]
# Headers that belong to the application. Each proxy adds and removes others.
COMPARED = re.compile(
    rb"app.*|(set-)?cookie|authorization|range|if-none-match|location|content-encoding|etag|vary"
    rb"|www-authenticate"
)


@dataclasses.dataclass
class Exchange:
    """A request and its response. The defaults are the ordinary choices."""

    seed: int
    version: str = "1.1"
    method: str = "GET"
    path: str = "/a"
    query: str = ""
    request_headers: tuple = ()
    # "none", "length", "chunks" or "expect", and a size.
    request_body: tuple = ("none", 0)
    interim: tuple = ()
    status: str = "200 OK"
    response_headers: tuple = ()
    # "length", "two lengths", "chunks", "trailers", "close" or "1.0", and a size.
    response_body: tuple = ("length", 2)

    def __str__(self):
        usual = dataclasses.asdict(Exchange(None))
        fields = dataclasses.asdict(self).items()
        return ", ".join(f"{key}={value!a:.70}" for key, value in fields if value != usual[key])

    def content(self, size):
        return random.Random(self.seed).randbytes(size)


def generate(seed):
    if seed == READINESS_SEED:
        return Exchange(seed)

    rng = random.Random(seed)
    framings = ["length", "two lengths", "chunks", "trailers", "close", "1.0"]
    choices = {
        "method": METHODS,
        "path": PATHS,
        "query": QUERIES,
        "request_headers": HEADERS + REQUEST_HEADERS,
        "request_body": [(kind, n) for kind in ["length", "chunks", "expect"] for n in BODY_SIZES],
        "interim": INTERIM,
        "status": STATUSES,
        "response_headers": HEADERS + RESPONSE_HEADERS,
        "response_body": [(kind, n) for kind in framings for n in BODY_SIZES],
    }
    unusual = rng.sample(list(choices), rng.randint(1, 3))
    features = {key: rng.choice(choices[key]) for key in unusual}
    exchange = Exchange(seed, rng.choice(["1.1"] * 6 + ["2"] * 3 + ["1.0"]), **features)

    # Leave out what the protocol or curl cannot express.
    kind, size = exchange.request_body
    if exchange.method == "HEAD":
        exchange.request_body = ("none", 0)
    elif kind != "none" and exchange.version == "1.0":
        exchange.request_body = ("length", size)
    if exchange.version == "2" and any(line.startswith(" ") for line in exchange.request_headers):
        exchange.request_headers = ()
    return exchange


def is_malformed(lines):
    return any(re.search(r"^[^:]* |[\x01\x7f]", line) for line in lines)


def needs_encoding(exchange):
    return re.search("[<>`]", exchange.path) or re.search('[<>"]', exchange.query)


# The aspects that a route changes on purpose, each with its reason and the affected exchanges.
DELIBERATE = [
    ("rejected", "ambiguous path", lambda e: e.path in AMBIGUOUS_PATHS),
    ("rejected", "URL is not UTF-8", lambda e: "\udce9" in e.path + e.query),
    ("rejected", "unencoded URL over HTTP/2", lambda e: e.version == "2" and needs_encoding(e)),
    ("rejected", "malformed request header", lambda e: is_malformed(e.request_headers)),
    ("response_headers", "malformed response header", lambda e: is_malformed(e.response_headers)),
    ("interim", "interim response to HTTP/1.0", lambda e: e.version == "1.0"),
    ("trailers", "no TE", lambda e: e.version != "2" and "TE: trailers" not in e.request_headers),
]


def encode(lines):
    return "".join(line + "\r\n" for line in lines).encode("utf-8", "surrogateescape")


def chunks(content, trailers=()):
    parts = [content[start : start + 70_000] for start in range(0, len(content), 70_000)]
    encoded = b"".join(b"%x\r\n%s\r\n" % (len(part), part) for part in parts)
    return encoded + encode(["0", *trailers, ""])


def read_fields(stream):
    fields = []
    while line := stream.readline().rstrip(b"\r\n"):
        name, _, value = line.partition(b":")
        fields.append((name.lower(), value.strip(b" \t")))
    return fields


def read_body(stream, fields, ends_with_connection):
    """Returns a digest of the content, and the trailers."""
    fields, content, trailers = dict(fields), b"", []
    if b"transfer-encoding" in fields:
        while size := int(stream.readline(), 16):
            content += stream.read(size + 2)[:-2]
        trailers = read_fields(stream)
    elif b"content-length" in fields:
        content = stream.read(int(fields[b"content-length"]))
    elif ends_with_connection:
        content = stream.read()
    return hashlib.sha256(content).hexdigest()[:8], trailers


def application_headers(fields):
    """Returns the values of each header. Their order matters, but not that of the names."""
    values = collections.defaultdict(list)
    for name, value in fields:
        if COMPARED.fullmatch(name):
            values[name].append(value)
    return dict(values)


def canonical(component):
    """Decodes the escapes that do not change the meaning of a path or a query."""
    significant = re.compile(rb"%(2f|3f|25|26|3d|2b|3b)", re.IGNORECASE)
    protected = significant.sub(lambda match: b"%25" + match[1].upper(), component)
    return urllib.parse.unquote_to_bytes(protected)


# The aspects of the current request, as the task has received it.
received = {}


class Task(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(ConnectionError):
            while (line := self.rfile.readline()) and self.respond(line):
                pass

    def respond(self, line):
        """Serves a request. Returns whether the connection remains open."""
        method, target, _ = line.split(b" ")
        fields = read_fields(self.rfile)
        if dict(fields).get(b"expect"):
            self.wfile.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        body, _ = read_body(self.rfile, fields, False)

        path, _, query = target.partition(b"?")
        received.update(method=method, path=canonical(path), query=canonical(query))
        received.update(request_headers=application_headers(fields), request_body=body)

        exchange = generate(int(dict(fields)[b"seed"]))
        self.wfile.write(write_response(exchange))
        is_last = exchange.response_body[0] in ("close", "1.0")
        return not is_last and dict(fields).get(b"connection") != b"close"


def has_no_body(exchange, status):
    return exchange.method == "HEAD" or status[:3] in ("204", "304")


def write_response(exchange):
    kind, size = exchange.response_body
    content = exchange.content(size)
    length = f"Content-Length: {size}"
    chunked = "Transfer-Encoding: chunked"
    framing, body = {
        "length": ([length], content),
        "two lengths": ([length, length], content),
        "chunks": ([chunked], chunks(content)),
        "trailers": ([chunked, "Trailer: App-Sum"], chunks(content, ["App-Sum: 1"])),
        "close": (["Connection: close"], content),
        "1.0": ([], content),
    }[kind]
    if exchange.status.startswith("204") and kind != "close":
        framing = []

    lines = [f"HTTP/1.1 {interim}\r\n" for interim in exchange.interim if kind != "1.0"]
    lines.append(f"HTTP/{'1.0' if kind == '1.0' else '1.1'} {exchange.status}")
    head = encode([*lines, "From-Task: 1", *framing, *exchange.response_headers, ""])
    return head if has_no_body(exchange, exchange.status) else head + body


class Server(socketserver.ThreadingTCPServer):
    daemon_threads = True


def read_head(stream):
    """Returns the interim responses other than 100, the final status and its headers."""
    interim = []
    while True:
        status, fields = stream.readline().split()[1].decode(), read_fields(stream)
        if not status.startswith("1"):
            return interim, status, fields
        if status != "100":
            interim.append((status, dict(fields).get(b"link")))


def send_http1(exchange, port):
    kind, size = exchange.request_body
    content = exchange.content(size)
    framing, body = {
        "none": ([], b""),
        "length": ([f"Content-Length: {size}"], content),
        "expect": ([f"Content-Length: {size}", "Expect: 100-continue"], content),
        "chunks": (["Transfer-Encoding: chunked"], chunks(content)),
    }[kind]
    start = f"{exchange.method} {exchange.path}{exchange.query} HTTP/{exchange.version}"
    lines = [start, "Host: app.test", f"Seed: {exchange.seed}", *framing, *exchange.request_headers]

    with socket.create_connection(("127.0.0.1", port), TIMEOUT) as connection:
        stream = connection.makefile("rb")
        connection.sendall(encode([*lines, ""]))
        if kind == "expect" and size:
            stream.peek(1)
        connection.sendall(body)

        interim, status, fields = read_head(stream)
        is_empty = has_no_body(exchange, status)
        return interim, status, fields, *read_body(stream, [] if is_empty else fields, not is_empty)


def send_http2(exchange, port):
    kind, size = exchange.request_body
    command = ["curl", "-sS", "--http2-prior-knowledge", "--noproxy", "*", "-m", str(TIMEOUT)]
    command += ["--request-target", exchange.path + exchange.query, f"http://127.0.0.1:{port}"]
    command += ["--head"] if exchange.method == "HEAD" else ["-X", exchange.method]
    command += {"none": [], "chunks": ["-T", "-"]}.get(kind, ["--data-binary", "@-"])

    expectation = "Expect: 100-continue" if kind == "expect" else "Expect:"
    lines = ["Host: app.test", f"Seed: {exchange.seed}", expectation, *exchange.request_headers]
    for line in lines:
        command += ["-H", line]

    with tempfile.NamedTemporaryFile() as head:
        command += ["-D", head.name]
        upload = exchange.content(size)
        curl = subprocess.run(command, input=upload, capture_output=True, check=True)
        content = b"" if exchange.method == "HEAD" else curl.stdout
        return *read_head(head), hashlib.sha256(content).hexdigest()[:8], read_fields(head)


def observe(exchange, pid, port):
    """Returns the aspects of an exchange through a proxy, or the reason why it did not complete."""
    received.clear()
    send = send_http2 if exchange.version == "2" else send_http1
    try:
        with network_of(pid):
            interim, status, fields, body, trailers = send(exchange, port)
    except subprocess.CalledProcessError as error:
        return error.stderr.decode(errors="replace").strip()
    except (OSError, IndexError, ValueError) as error:
        return repr(error)

    if b"from-task" not in dict(fields) or not received:
        return f"status {status}"
    response = {"interim": interim, "status": status, "body": body, "trailers": trailers}
    return received | response | {"response_headers": application_headers(fields)}


def compare(exchange, references, actual):
    """Returns the name of the outcome, and the differences."""
    references = [reference for reference in references if isinstance(reference, dict)]
    if not references:
        return ("only the route forwards" if isinstance(actual, dict) else "all reject"), []

    differences = {"rejected": actual}
    if isinstance(actual, dict):
        expected = {key: [reference[key] for reference in references] for key in actual}
        # Traefik rewrites some queries, and the one that was sent is never wrong.
        expected["query"].append(canonical(os.fsencode(exchange.query[1:])))
        differences = {
            key: f"expected one of {expected[key]!a:.300}, got {value!a:.150}"
            for key, value in actual.items()
            if value not in expected[key]
        }

    outcome = "equal"
    for aspect, reason, applies in DELIBERATE:
        if applies(exchange) and differences.pop(aspect, None):
            outcome = f"deliberate, {reason}"
    lines = [f"{aspect}: {text}" for aspect, text in differences.items()]
    return ("different" if lines else outcome), lines


def nginx_command(program, directory):
    """nginx needs separate ports for HTTP/1.1 and HTTP/2. Its size limits are raised."""
    kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    (directory / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid {directory}/pid; events {{}}
        http {{
            access_log off; {" ".join(f"{kind}_temp_path {directory}/{kind};" for kind in kinds)}
            server {{
                listen {NGINX_PORT}; listen {NGINX_HTTP2_PORT} http2;
                proxy_buffer_size 16k; proxy_buffers 8 16k; proxy_http_version 1.1;
                location / {{ proxy_pass http://127.0.0.1:{TASK_PORT}; }}
            }}
        }}""")
    return [program, "-e", "/dev/null", "-c", directory / "nginx.conf"]


def traefik_command(program, directory):
    (directory / "traefik.toml").write_text(f"""
        http.routers.app = {{rule = 'Host(`app.test`)', service = 'app'}}
        http.services.app.loadBalancer.servers = [{{url = 'http://127.0.0.1:{TASK_PORT}'}}]""")
    routes = f"--providers.file.filename={directory}/traefik.toml"
    return [program, f"--entrypoints.web.address=:{TRAEFIK_PORT}", routes]


def observe_all(exchange, node):
    """Returns the observations for nginx, Traefik and the route."""
    nginx_port = NGINX_HTTP2_PORT if exchange.version == "2" else NGINX_PORT
    proxies = [(os.getpid(), nginx_port), (os.getpid(), TRAEFIK_PORT), (node, 80)]
    return [observe(exchange, pid, port) for pid, port in proxies]


def wait_until_all_forward(node):
    """A reference that rejects everything would hide differences."""
    deadline = time.monotonic() + 120
    for version in ["1.1", "2"]:
        exchange = Exchange(READINESS_SEED, version)
        while any(isinstance(result, str) for result in observe_all(exchange, node)):
            if time.monotonic() > deadline:
                sys.exit(f"not all proxies are ready: {observe_all(exchange, node)}")
            time.sleep(0.5)


def run_exchanges(node, seeds):
    """Prints the differences and a summary. Returns whether there are none."""
    outcomes = collections.Counter()
    for exchange in map(generate, seeds):
        *references, actual = observe_all(exchange, node)
        outcome, differences = compare(exchange, references, actual)
        outcomes[outcome] += 1
        for difference in differences:
            print(f"{exchange}: {difference}", flush=True)

    for outcome, number in sorted(outcomes.items()):
        print(f"{outcome}: {number}")
    return not outcomes["different"]


def main(nginx, traefik, swarmd_socket, task_pid, count, first_seed):
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for pid in [os.getpid(), task_pid]:
        with network_of(pid):
            server = Server(("0.0.0.0", TASK_PORT), Task)
        threading.Thread(target=server.serve_forever, daemon=True).start()

    with contextlib.ExitStack() as stack:
        directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        for command in [nginx_command(nginx, directory), traefik_command(traefik, directory)]:
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
            stack.callback(process.kill)

        node = Engine(swarmd_socket).pid()
        wait_until_all_forward(node)
        return run_exchanges(node, range(int(first_seed), int(first_seed) + int(count)))


sys.exit(not main(*sys.argv[1:]))
