"""Records keyless signatures of cosign 2 and 3 against a minimal private Sigstore instance, and verifies them with cosign.

Usage: unshare --net python3 record.py COSIGN2 COSIGN3 OUTPUT_DIRECTORY
Requires the Python package `cryptography`, docker-registry and curl.
"""

import base64
import datetime
import hashlib
import http.server
import json
import os
import struct
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

ISSUER, EMAIL = "https://login.example.com", "release@example.com"
URL, REPOSITORY = "http://127.0.0.1:8080", "http://127.0.0.1:5000/v2/keyless"
MANIFEST, INDEX = "application/vnd.oci.image.manifest.v1+json", "application/vnd.oci.image.index.v1+json"
PEM, DER = serialization.Encoding.PEM, serialization.Encoding.DER
CA_KEY, CT_KEY, LOG_KEY = (ec.generate_private_key(ec.SECP256R1()) for _ in range(3))
CA_NAME = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Test CA")])
NOW = datetime.datetime.now(datetime.timezone.utc)
ENTRY_ID = "0" * 64
VALIDITY = {"start": "2020-01-01T00:00:00Z"}


def b64(data):
    return base64.b64encode(data).decode()


def sha256(data):
    return hashlib.sha256(data).digest()


def canonical(value):
    return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()


def sign(key, data):
    return key.sign(data, ec.ECDSA(hashes.SHA256()))


def public(key, encoding=DER):
    return key.public_key().public_bytes(encoding, serialization.PublicFormat.SubjectPublicKeyInfo)


def certificate(subject, key, lifetime, is_ca):
    usage = x509.KeyUsage(not is_ca, False, False, False, False, is_ca, is_ca, False, False)
    start = NOW - datetime.timedelta(minutes=1)
    builder = x509.CertificateBuilder(CA_NAME, subject, key, x509.random_serial_number(), start, start + lifetime)
    return builder.add_extension(usage, True)


CA = certificate(CA_NAME, CA_KEY.public_key(), datetime.timedelta(days=3650), True)
CA = CA.add_extension(x509.BasicConstraints(True, None), True).sign(CA_KEY, hashes.SHA256())


def issue(key):
    """Returns the PEM chain of a certificate that is valid for ten minutes and has a certificate transparency timestamp."""
    def raw(oid, value):
        return x509.UnrecognizedExtension(x509.ObjectIdentifier(oid), value)

    def sized(data):
        return struct.pack(">H", len(data)) + data

    builder = certificate(x509.Name([]), key, datetime.timedelta(minutes=10), False)
    builder = builder.add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CODE_SIGNING]), False)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.RFC822Name(EMAIL)]), True)
    builder = builder.add_extension(raw("1.3.6.1.4.1.57264.1.1", ISSUER.encode()), False)
    tbs = builder.sign(CA_KEY, hashes.SHA256()).tbs_certificate_bytes
    millis = struct.pack(">Q", int(time.time() * 1000))
    signed = b"\0\0" + millis + b"\0\1" + sha256(public(CA_KEY)) + b"\0" + sized(tbs) + b"\0\0"
    sct = b"\0" + sha256(public(CT_KEY)) + millis + b"\0\0\4\3" + sized(sign(CT_KEY, signed))
    scts = sized(sized(sct))
    builder = builder.add_extension(raw("1.3.6.1.4.1.11129.2.4.2", bytes([4, len(scts)]) + scts), False)
    return [cert.public_bytes(PEM).decode() for cert in (builder.sign(CA_KEY, hashes.SHA256()), CA)]


def log(entry):
    """Returns the response of a log that contains only this entry."""
    if entry["kind"] == "dsse":
        content = entry["spec"]["proposedContent"]
        envelope = json.loads(content["envelope"])
        entry["spec"] = {
            "envelopeHash": {"algorithm": "sha256", "value": sha256(content["envelope"].encode()).hex()},
            "payloadHash": {"algorithm": "sha256", "value": sha256(base64.b64decode(envelope["payload"])).hex()},
            "signatures": [{"signature": envelope["signatures"][0]["sig"], "verifier": content["verifiers"][0]}],
        }
    log_id, root = sha256(public(LOG_KEY)), sha256(b"\0" + canonical(entry))
    result = {"body": b64(canonical(entry)), "integratedTime": int(time.time()), "logID": log_id.hex(), "logIndex": 0}
    note = f"127.0.0.1 - 1\n1\n{b64(root)}\n"
    checkpoint = f"{note}\n\u2014 127.0.0.1 {b64(log_id[:4] + sign(LOG_KEY, note.encode()))}\n"
    proof = {"logIndex": 0, "treeSize": 1, "hashes": [], "rootHash": root.hex(), "checkpoint": checkpoint}
    result["verification"] = {"signedEntryTimestamp": b64(sign(LOG_KEY, canonical(result))), "inclusionProof": proof}
    return {ENTRY_ID: result}


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if self.path == "/api/v1/signingCert":
            key = base64.b64decode(request["publicKey"]["content"])
            status, body = 201, "".join(issue(serialization.load_pem_public_key(key)))
        elif self.path == "/api/v2/signingCert":
            key = serialization.load_pem_public_key(request["publicKeyRequest"]["publicKey"]["content"].encode())
            status, body = 200, json.dumps({"signedCertificateEmbeddedSct": {"chain": {"certificates": issue(key)}}})
        else:
            status, body = 201, json.dumps(log(request))
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("ETag", ENTRY_ID)
        self.end_headers()
        self.wfile.write(body.encode())


def trusted_root():
    def instance(key):
        key_data = {"rawBytes": b64(public(key)), "keyDetails": "PKIX_ECDSA_P256_SHA_256", "validFor": VALIDITY}
        log_id = {"keyId": b64(sha256(public(key)))}
        return {"baseUrl": URL, "hashAlgorithm": "SHA2_256", "publicKey": key_data, "logId": log_id}

    chain = {"certificates": [{"rawBytes": b64(CA.public_bytes(DER))}]}
    authority = {"subject": {"commonName": "Test CA"}, "uri": URL, "certChain": chain, "validFor": VALIDITY}
    return {
        "mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1",
        "certificateAuthorities": [authority], "tlogs": [instance(LOG_KEY)], "ctlogs": [instance(CT_KEY)],
    }


def request(method, url, data=None, content_type="application/octet-stream"):
    headers = {"Accept": f"{MANIFEST},{INDEX}", "Content-Type": content_type}
    return urllib.request.urlopen(urllib.request.Request(url, data, headers, method=method))


def get(path):
    return request("GET", f"{REPOSITORY}/{path}").read()


def push_image():
    config = b'{"architecture":"amd64","os":"linux","rootfs":{"type":"layers","diff_ids":[]}}'
    digest = f"sha256:{sha256(config).hex()}"
    location = request("POST", f"{REPOSITORY}/blobs/uploads/").headers["Location"]
    request("PUT", f"{location}&digest={digest}", config)
    config = {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest, "size": len(config)}
    manifest = canonical({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": []})
    request("PUT", f"{REPOSITORY}/manifests/1", manifest, MANIFEST)
    return sha256(manifest).hex()


def write(path, content):
    with open(path, "wb") as file:
        file.write(content if isinstance(content, bytes) else json.dumps(content, indent=2).encode() + b"\n")
    return path


def record(cosign2, cosign3, output):
    root = write(f"{output}/trusted_root.json", trusted_root())
    service = [{"url": URL, "majorApiVersion": 1, "validFor": VALIDITY, "operator": "test"}]
    config = write("signing_config.json", {
        "mediaType": "application/vnd.dev.sigstore.signingconfig.v0.2+json",
        "caUrls": service, "rekorTlogUrls": service, "rekorTlogConfig": {"selector": "ANY"},
    })
    claims = {"iss": ISSUER, "sub": EMAIL, "email": EMAIL, "email_verified": True, "exp": int(time.time()) + 600}
    parts = [canonical({"alg": "RS256"}), canonical(claims), b"unchecked"]
    token = ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts)
    digest = push_image()
    image = f"127.0.0.1:5000/keyless@sha256:{digest}"
    identity = ["--certificate-identity", EMAIL, "--certificate-oidc-issuer", ISSUER]
    environment = dict(
        HOME=os.getcwd(), SIGSTORE_ROOT_FILE=write("ca.pem", CA.public_bytes(PEM)),
        SIGSTORE_CT_LOG_PUBLIC_KEY_FILE=write("ct.pem", public(CT_KEY, PEM)),
        SIGSTORE_REKOR_PUBLIC_KEY=write("log.pem", public(LOG_KEY, PEM)),
    )
    for command in [
        [cosign2, "sign", "--yes", "--identity-token", token, "--fulcio-url", URL, "--rekor-url", URL],
        [cosign2, "verify", "--offline", *identity],
        [cosign3, "sign", "--yes", "--identity-token", token, "--signing-config", config, "--trusted-root", root],
        [cosign3, "verify", "--trusted-root", root, *identity],
    ]:
        subprocess.run([*command, image], env=environment, check=True)
    referrer = json.loads(get(f"manifests/sha256-{digest}"))["manifests"][0]["digest"]
    for name, manifest in [("cosign2", f"sha256-{digest}.sig"), ("cosign3", referrer)]:
        layer = json.loads(get(f"manifests/{manifest}"))["layers"][0]
        content = get(f"blobs/{layer['digest']}").decode()
        write(f"{output}/keyless_{name}.json", {"image": image, "layer": layer, "content": content})


def main():
    arguments = [os.path.abspath(argument) for argument in sys.argv[1:]]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 8080), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        config = write("registry.yml", {"version": "0.1", "storage": {"inmemory": {}}, "http": {"addr": "127.0.0.1:5000"}})
        registry = subprocess.Popen(["docker-registry", "serve", config], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        try:
            subprocess.run(["curl", "-s", "--retry", "10", "--retry-connrefused", "127.0.0.1:5000"], check=True)
            record(*arguments)
        finally:
            registry.kill()


main()
